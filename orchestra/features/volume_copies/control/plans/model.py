"""The input (`VolumeObserved`) and the output (`CopyStep`) of the plans that copy a volume between nodes.

See docs/how-to/volume-copies.md. The plans use these terms:

- The *record* (`Copies`) is an annotation of the PersistentVolume. It lists the snapshots, the replica, the
  pending clean-up, and the current *task*: a move, a snapshot, a restore or a failover.
- The *replica* is a periodic copy on a second node, for a volume whose StorageClass asks for that.
- A node is *lost* while its agent is disconnected. For a replicated volume, it is also lost while the disk
  that has, or would have, this volume's files there has failed.

Times named *_ns are monotonic.
"""

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final, Literal, NamedTuple

from orchestra.base.units import NS_PER_SECOND
from orchestra.control.controllers.plans.failover import tolerates
from orchestra.objects import volumes
from orchestra.objects.names import HOME_LABEL
from orchestra.objects.pods.fencing import safe_after_ns
from orchestra.objects.pods.placement import selects_node, successor_on
from orchestra.objects.volumes.copies import (
    COPY_SECONDS,
    FAILOVER_SECONDS,
    REPLICATED_PARAMETERS,
    SNAPSHOTS_FOLDER,
    Copies,
    Copy,
    read_copies,
    seconds_of,
    write_copies,
)
from orchestra.objects.volumes.matching import is_reachable
from orchestra.objects.volumes.versions import FOUND, advance
from orchestra.pb import batch, core, storage
from orchestra.pb.copies_v1_pb2 import CopyCommand, CopyResult

if TYPE_CHECKING:
    from orchestra.objects.volumes.drbd import Mirror
    from orchestra.pb.mirrors_v1_pb2 import MirrorReport

_RETRY_SECONDS_MAX: Final = 180
# How long agents may need to connect to a new leading master.
RECONNECT_GRACE_NS: Final = 10 * NS_PER_SECOND
# Taints with this prefix, such as not-ready or disk-pressure, reflect a temporary state of the node.
_TRANSIENT_TAINT_PREFIX: Final = "node.kubernetes.io/"

# Commands that run at the same time, each with its node's name: a single one, or a sender's and a receiver's.
Commands = Sequence[tuple[str, CopyCommand]]


class ConsecutiveFailures(NamedTuple):
    """The consecutive failures of one step. They decide when it is retried, and when it is given up."""

    # The message of the last failure.
    message: str
    # The time of the last failure.
    at_ns: int
    tries: int
    # How many of the failures an agent has reported itself, as opposed to lost connections.
    agent_errors: int

    @property
    def retry_at_ns(self) -> int:
        """The time of the next attempt, after a back-off that starts at half a second and doubles."""
        backoff_ns = (NS_PER_SECOND // 4) << min(self.tries, 20)
        return self.at_ns + min(backoff_ns, _RETRY_SECONDS_MAX * NS_PER_SECOND)


class VolumeEvent(NamedTuple):
    """A Kubernetes event to record on the volume's claim, or on the volume if it has no claim."""

    type: Literal["Normal", "Warning"]
    reason: str
    message: str


@dataclass(frozen=True, slots=True)
class Wait:
    """A step that does nothing until `until_ns`, or until something changes."""

    until_ns: int | None = None


@dataclass(frozen=True, slots=True)
class Write:
    """A step that stores a new record. It fails if the stored record has changed since it was planned."""

    copies: Copies
    events: Sequence[VolumeEvent] = ()
    # The volume's new node, or "" if the volume stays where it is.
    node: str = ""
    # Whether the volume's data has been replaced, or moved to another node.
    new_data: bool = False
    # The new record of the volume's mirror, or whether to remove that record. Either makes the write fail if
    # that record has changed too.
    mirror: "Mirror | None" = None
    drops_mirror: bool = False
    # The volume's new class and the folder of its new home, or "" for no change.
    storage_class: str = ""
    folder: str = ""
    # What `status` shows until the owner has checked the data, or "".
    notice: str = ""

    @property
    def changes_mirror(self) -> bool:
        """Whether it writes or removes the record of the volume's mirror."""
        return self.mirror is not None or self.drops_mirror

    def apply(self, volume: storage.PersistentVolume) -> None:
        """Writes the record and the new node into the volume, in place."""
        if self.node:
            volumes.set_node(volume, self.node)
        if self.folder:
            volumes.move_home(volume, self.folder)
        if self.storage_class:
            volumes.change_class(volume, self.storage_class)
        if self.notice:
            volume.metadata.annotations[FOUND] = self.notice
        write_copies(volume, self.copies)
        if self.changes_mirror:
            from orchestra.objects.volumes import drbd

            # The controller of mirrored volumes describes the new record in a moment.
            for name in (volumes.MIRROR, volumes.MIRROR_NODES, drbd.DEGRADED, drbd.OVERWRITTEN_ON):
                volume.metadata.annotations.pop(name, None)
            if self.mirror is not None:
                drbd.write_mirror(volume, self.mirror)
        # Increments the version counter in the volume's annotations. Nodes save a copy of this object. After
        # the cluster is restored from a backup, the counter shows whether a node's copy is newer.
        advance(volume, new_data=self.new_data)


@dataclass(frozen=True, slots=True)
class DeletePods:
    """A step that deletes pods, so that they stop using the volume."""

    pods: Sequence[core.Pod]
    # Whether the volume's disk has failed. The pods then have nothing to save, and get no time for it.
    has_disk_failed: bool = False


@dataclass(frozen=True, slots=True)
class RunCopyCommands:
    """A step that has agents run commands, and then stores the outcome."""

    # The key under which `VolumeObserved.failures` has these commands' failures, such as "task/ID".
    failure_key: str
    # The groups of commands, which run one after the other.
    commands: Sequence[Commands]
    # Turns the result of the last command into the write that records it.
    on_success: Callable[[CopyResult], Write]
    # The pods to delete before the commands run.
    pods: Sequence[core.Pod] = ()

    @property
    def nodes(self) -> list[str]:
        """The nodes that run one of the commands."""
        return [node for commands in self.commands for node, _ in commands]


CopyStep = Wait | Write | DeletePods | RunCopyCommands


@dataclass(frozen=True, slots=True)
class ColocationGroup:
    """The pods and volumes that must share a node with a volume, because one pod may mount several claims."""

    pods: Sequence[core.Pod]
    # The group's other volumes that Orchestra has provisioned. During a move, the pods that link the volumes
    # may have been deleted. So this also includes all volumes whose records have the id of that move task.
    others: Sequence["VolumeObserved"] = ()
    # The volumes of these pods that a user has created. They cannot be moved.
    user_volumes: Sequence[storage.PersistentVolume] = ()


@dataclass(frozen=True, slots=True)
class VolumeObserved:
    """Everything that the plans know about one volume and the cluster at one moment."""

    volume: storage.PersistentVolume
    # The unfinished pods that use the volume's claim.
    pods: Sequence[core.Pod]
    # Returns all nodes of the cluster.
    nodes: Callable[[], Sequence[core.Node]]
    # Returns the time since which a node's agent has been disconnected, or None if it is connected.
    disconnected_since_ns: Callable[[str], int | None]
    # The parameters of the volume's StorageClass.
    parameters: Mapping[str, str]
    now_ns: int
    # The wall clock, in seconds since the epoch.
    wall_seconds: int
    # The fencing timeout: how long an agent may keep running pods annotated orchestra.dev/at-most-one: "true"
    # without contact to a master. It then stops them, so that they can be replaced.
    lease_ns: int
    # The consecutive failures, by `RunCopyCommands.failure_key`.
    failures: Mapping[str, ConsecutiveFailures] = field(default_factory=dict)
    # When the last replication under this leading master finished. None if there has been none.
    replicated_ns: int | None = None
    # Whether so many other volumes are being replicated that this one has to wait.
    is_replication_limit_reached: bool = False
    # When the replication that finished at `replicated_ns` began.
    replication_begun_ns: int | None = None
    # After a long pause, running pods are not paused for another replication before this time.
    next_pause_ns: int = 0
    # When a pod that uses the volume last ended, or the volume's data was last replaced. The replica may lack
    # data unless a replication has begun since. None if this leading master has seen neither happen.
    pod_ended_ns: int | None = None
    # The nodes that had no disk space for the replica.
    full_nodes: Collection[str] = ()
    # Returns the time since which a node's disk for this volume has taken no writes, or None if it works.
    disk_failed_since_ns: Callable[[str], int | None] = lambda node: None
    # Returns whether a node's agent has announced that it or its machine is stopping.
    is_leaving: Callable[[str], bool] = lambda node: False
    # Returns for how long a node that was lost at the given time may renew its own lease, because its site
    # may be cut off.
    self_renewal_ns: Callable[[str, int], int] = lambda node, lost_since_ns: 0
    # Whether the whole control plane was shut down gracefully, and the volume's node has not connected since
    # it restarted. The node was then probably switched off on purpose too, and has not crashed.
    is_absent_after_planned_stop: bool = False
    # Computes `group`. If this is None, the group consists of this volume and its pods only.
    find_group: Callable[[], ColocationGroup] | None = None
    # Returns "" if the scheduler would fit all these pods on the node. Otherwise: 'pod "NAME" (REASON)'.
    why_unplaced: Callable[[Sequence[core.Pod], core.Node], str] = lambda pods, node: ""
    # Returns whether the data of these pods, which the first node has, stays at home and off the second node.
    refuses_copy: Callable[[Sequence[core.Pod], str, str], bool] = lambda pods, holder, node: False
    # Returns whether the allowedTopologies of the volume's class include a node.
    is_in_topology: Callable[[core.Node], bool] = lambda node: True
    # Returns which deleted claim would be erased if these pods stopped, or "".
    why_pods_must_stay: Callable[[Sequence[core.Pod]], str] = lambda pods: ""
    storage_class: Callable[[str], storage.StorageClass | None] = lambda name: None
    job_of: Callable[[core.Pod], batch.Job | None] = lambda pod: None
    # Returns a connected node's latest report about its copy of this mirrored volume, or None.
    mirror_report: "Callable[[str], MirrorReport | None]" = lambda node: None

    @property
    def group(self) -> ColocationGroup:
        """The pods and the other volumes that must be on the same node as this volume."""
        return self.find_group() if self.find_group else ColocationGroup(self.pods)

    @property
    def claim(self) -> str:
        """The volume's claim as messages name it."""
        return f'claim "{self.volume.spec.claimRef.name}"'

    @property
    def is_replicated(self) -> bool:
        """Whether the volume's class asks for a replica. A volume that was converted to a mirror has none."""
        return COPY_SECONDS in self.parameters and not volumes.is_mirrored(self.volume)

    def parameter_ns(self, name: str) -> int:
        """Returns a duration from the StorageClass's parameters, or its default if it is unset or invalid."""
        return (seconds_of(self.parameters.get(name, "")) or int(REPLICATED_PARAMETERS[name])) * NS_PER_SECOND

    def dead_at_ns(self, node: str, lost_since_ns: int) -> int:
        """Returns when a lost node counts as *dead*: it has been lost for long enough to allow a failover."""
        dead_ns = lost_since_ns + self.parameter_ns(FAILOVER_SECONDS)
        disconnected_ns = self.disconnected_since_ns(node)
        if disconnected_ns is None:
            # No lease has to expire, because the agent reports when its pods have stopped.
            return dead_ns
        lease_ns = self.lease_ns + self.self_renewal_ns(node, disconnected_ns)
        return max(dead_ns, disconnected_ns + safe_after_ns(lease_ns))

    def has_failed_disk(self, node: str) -> bool:
        """Whether a node is lost because of its disk."""
        return self.disk_failed_since_ns(node) is not None and self.is_replicated

    def lost_since_ns(self, node: str) -> int | None:
        """Returns the time since which a node has been lost, or None."""
        times_ns = [self.disconnected_since_ns(node)]
        if self.has_failed_disk(node):
            times_ns.append(self.disk_failed_since_ns(node))
        return min((each for each in times_ns if each is not None), default=None)

    def how_lost(self, node: str) -> str:
        """Returns the end of a sentence about a lost node."""
        return "has a failed disk" if self.has_failed_disk(node) else "is not connected"

    @property
    def node(self) -> str:
        """The node that has the volume's data."""
        return volumes.node_of(self.volume)

    def copies(self) -> Copies:
        """Parses the volume's record again on each call, so the caller may change the result."""
        return read_copies(self.volume)

    def is_connected(self, *nodes: str) -> bool:
        """Whether none of these nodes is lost."""
        return all(self.lost_since_ns(node) is None for node in nodes)

    def command(
        self,
        node: str,
        verb: CopyCommand.Verb.ValueType,
        *,
        source: str = "",
        target: str = "",
        folders: Sequence[str] = (),
        task: str = "",
        home_folder: str = "",
    ) -> Commands:
        """Builds a command about this volume for one node. copies_v1.proto explains the verbs and fields."""
        metadata = self.volume.metadata
        command = CopyCommand(
            verb=verb,
            volume=metadata.name,
            uid=metadata.uid,
            revision=int(metadata.resourceVersion),
            source=source,
            target=target,
            folders=folders,
            task=task,
            home_folder=home_folder,
        )
        return [(node, command)]

    def copy_commands(self, sender: str, source: str, receiver: str, target: str) -> Commands:
        """Builds the commands that copy the folder `source` on `sender` to the folder `target` on `receiver`.

        If `target` is "", the receiver keeps the files as a draft, so that the next copy sends only changes.
        """
        if sender == receiver:
            return self.command(sender, CopyCommand.COPY, source=source, target=target)
        sending = self.command(sender, CopyCommand.SEND, source=source, target=target)
        return [*sending, *self.command(receiver, CopyCommand.RECEIVE, target=target)]

    def run_or_wait(self, run: RunCopyCommands) -> CopyStep:
        """Returns `run` if its nodes are connected and its back-off is over, and otherwise a Wait."""
        if not self.is_connected(*run.nodes):
            return Wait()
        failures = self.failures.get(run.failure_key)
        return Wait(failures.retry_at_ns) if failures and failures.retry_at_ns > self.now_ns else run

    def new_snapshot(self, name: str, node: str, task: str) -> Copy:
        """Returns the record entry of a new snapshot. `task` is the id of the task that creates it.

        The folder's name ends with that id, so that the snapshot never overwrites an older one of the same
        name. Such a folder can exist without a record entry after the cluster was restored from a backup.
        """
        folder = f"{SNAPSHOTS_FOLDER}/{name.removesuffix(f'-{task}')}-{task}"
        return Copy(name=name, node=node, folder=folder, time=self.wall_seconds)

    def why_unfit(self, node: core.Node) -> str:
        """Returns why the volume's pods could not follow it to a node now, or "" if they could."""
        if not self.is_connected(node.metadata.name):
            return self.how_lost(node.metadata.name)
        if node.spec.unschedulable:
            return "is cordoned"
        return self.why_ruled_out(node, include_transient_taints=True) or self.why_unschedulable(node)

    def _successors_on(self, node: core.Node, pods: Sequence[core.Pod]) -> Sequence[core.Pod]:
        """A pod's pin to a deleted node rules out no other node, since that would strand its data too."""
        if not any(pod.spec.nodeSelector or pod.spec.affinity.HasField("nodeAffinity") for pod in pods):
            return pods
        existing = {each.metadata.name for each in self.nodes()}
        return [successor_on(node, pod, existing) for pod in pods]

    def why_unschedulable(self, node: core.Node) -> str:
        """Returns why the scheduler would not place all pods of the group on a node, or "" if it would."""
        pod_and_reason = self.why_unplaced(self._successors_on(node, self.group.pods), node)
        return f"cannot take {pod_and_reason}" if pod_and_reason else ""

    def stays_off(self, node: core.Node) -> bool:
        """Whether the data stays at home, and a public node neither has it nor was chosen for it."""
        name = node.metadata.name
        if not self.refuses_copy(self.group.pods, self.node, name):
            return False
        copies = self.copies()
        holders = [copies.replica.node] if copies.replica else []
        if copies.task:
            holders.append(copies.task.node)
        if volumes.is_mirrored(self.volume):
            from orchestra.objects.volumes.drbd import read_mirror

            holders.append(read_mirror(self.volume).peer)
        return name not in holders

    def why_ruled_out(self, node: core.Node, *, include_transient_taints: bool = False) -> str:
        """Returns the selector, taint or unreachable volume that excludes a node for the group, or ""."""
        if self.stays_off(node):
            return f"is a public node, and {self.claim} stays at home (or label the node {HOME_LABEL}=true)"
        group = self.group
        for pod in self._successors_on(node, group.pods):
            if not _selects(pod, node):
                return f'does not match the node selector or affinity of pod "{pod.metadata.name}"'
            for taint in node.spec.taints:
                is_tolerated = any(tolerates(each, taint) for each in pod.spec.tolerations)
                is_blocking = taint.effect != "PreferNoSchedule" and (
                    include_transient_taints or not taint.key.startswith(_TRANSIENT_TAINT_PREFIX)
                )
                if is_blocking and not is_tolerated:
                    return f'has the taint {taint.key}, which pod "{pod.metadata.name}" does not tolerate'
        for volume in group.user_volumes:
            if not is_reachable(volume, node.metadata):
                return f'does not reach claim "{volume.spec.claimRef.name}", which its pods need too'
        return ""


def _selects(pod: core.Pod, node: core.Node) -> bool:
    """Whether the pod's node selector and affinity allow the node.

    The pod's nodeName is ignored, because the question is where a replacement of the pod could run.
    """
    return selects_node(core.PodSpec(nodeSelector=pod.spec.nodeSelector, affinity=pod.spec.affinity), node)
