"""The input (`Seen`) and the output (`Step`) of the plans for a volume's copies.

Times named *_ns are monotonic.
"""

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import field
from typing import Any, Final, Literal, NamedTuple

from orchestra.base.records import dataclass
from orchestra.base.units import NS_PER_SECOND
from orchestra.control.controllers.node.plans.lifecycle import tolerates
from orchestra.objects import volumes
from orchestra.objects.pods.fencing import safe_after_ns
from orchestra.objects.pods.placement import selects_node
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
from orchestra.objects.volumes.versions import advance
from orchestra.pb import core, storage
from orchestra.pb.copies_v1_pb2 import CopyCommand, CopyResult

_RETRY_S_MAX: Final = 180
# After a change of leader, the agents need this long to connect to the new one.
ARRIVAL_NS: Final = 10 * NS_PER_SECOND
# Taints with this prefix show a passing state of the node.
_PASSING: Final = "node.kubernetes.io/"

# One command for a node, or two for nodes that talk to each other.
Commands = Sequence[tuple[str, CopyCommand]]


class Trouble(NamedTuple):
    """The consecutive failures of one job. They decide when it is retried, and when it is given up."""

    # The message of the last failure.
    message: str
    # The time of the last failure.
    at_ns: int
    tries: int
    # How many of the failures a node has reported itself, as opposed to lost connections.
    refusals: int

    @property
    def retry_ns(self) -> int:
        """When to try again."""
        return self.at_ns + min(NS_PER_SECOND // 4 << min(self.tries, 20), _RETRY_S_MAX * NS_PER_SECOND)


class Event(NamedTuple):
    """An event about the volume and its claim."""

    type: Literal["Normal", "Warning"]
    reason: str
    message: str


@dataclass(frozen=True, slots=True)
class Wait:
    """A step that does nothing until `until_ns`, or until something changes."""

    until_ns: int | None = None


@dataclass(frozen=True, slots=True)
class Write:
    """A step that stores a new record of the copies, unless the stored one has changed since the plan."""

    copies: Copies
    events: Sequence[Event] = ()
    # The volume's new node, or "" if the volume stays where it is.
    node: str = ""
    # Whether a task has installed other data.
    new_data: bool = False

    def apply(self, volume: storage.PersistentVolume) -> None:
        """Writes the record and the new node into the volume, in place."""
        if self.node:
            volumes.set_node(volume, self.node)
        write_copies(volume, self.copies)
        advance(volume, new_data=self.new_data)


@dataclass(frozen=True, slots=True)
class Stop:
    """A step that deletes pods, so that they stop using the volume."""

    pods: Sequence[core.Pod]


@dataclass(frozen=True, slots=True)
class Run:
    """A step that has agents run commands, and then stores the outcome."""

    # The key under which `Seen.troubles` holds the failures of this run.
    job: str
    # The commands, which run one after the other.
    commands: Sequence[Commands]
    # Turns the result of the last command into the write that records it.
    then: Callable[[CopyResult], Write]
    # The pods to delete before the commands run.
    pods: Sequence[core.Pod] = ()

    @property
    def nodes(self) -> list[str]:
        """The nodes that run one of the commands."""
        return [node for commands in self.commands for node, _ in commands]


Step = Wait | Write | Stop | Run


@dataclass(frozen=True, slots=True)
class Company:
    """The pods and volumes that must share a node with a volume, because claims tie them together."""

    pods: Sequence[core.Pod]
    # The other volumes that Orchestra has made, and those that move with this one.
    others: Sequence["Seen"] = ()
    # The volumes that a user has declared.
    declared: Sequence[storage.PersistentVolume] = ()


@dataclass(frozen=True, slots=True)
class Seen:
    """Everything that the plans know about one volume and the cluster at one moment."""

    volume: storage.PersistentVolume
    # The unfinished pods that use the volume's claim.
    pods: Sequence[core.Pod]
    nodes: Callable[[], Sequence[core.Node]]
    # Returns the time since which a node has been lost, or None if it is connected.
    lost_ns: Callable[[str], int | None]
    # The parameters of the volume's StorageClass.
    parameters: Mapping[str, str]
    now_ns: int
    # The wall clock, in seconds since the epoch.
    time: int
    lease_ns: int
    troubles: Mapping[str, Trouble] = field(default_factory=dict)
    # When this leader last made a replica of the volume.
    copied_ns: int | None = None
    # Whether so many other replicas are being copied that this one has to wait.
    is_busy: bool = False
    # When the last replica that this leader has made began, and when it last saw a pod of the volume end.
    begun_ns: int | None = None
    ended_ns: int | None = None
    # The nodes that have had no room for the replica.
    full: Collection[str] = ()
    # Tells whether a node's agent has said that it stops, or that its machine does.
    is_leaving: Callable[[str], bool] = lambda node: False
    # Whether the volume's node has not been seen since all masters were stopped in good order.
    is_unaccounted: bool = False
    # Finds the volume's company. Without it the volume and its pods are alone.
    find_company: Callable[[], Company] | None = None
    # Returns the scheduler's reason for not putting these pods on a node, or "".
    why_unplaced: Callable[[Sequence[core.Pod], core.Node], str] = lambda pods, node: ""

    @property
    def company(self) -> Company:
        """What has to be on one node with the volume."""
        return self.find_company() if self.find_company else Company(self.pods)

    @property
    def claim(self) -> str:
        """Names the volume's claim for messages."""
        return f'claim "{self.volume.spec.claimRef.name}"'

    @property
    def is_replicated(self) -> bool:
        """Whether the volume's class asks for a replica."""
        return COPY_SECONDS in self.parameters

    def parameter_ns(self, name: str) -> int:
        """A time that the volume's class gives, or its default."""
        return (seconds_of(self.parameters.get(name, "")) or int(REPLICATED_PARAMETERS[name])) * NS_PER_SECOND

    def dead_ns(self, lost_ns: int) -> int:
        """The time at which a lost node is given up, which is never before its lease has surely ended."""
        return lost_ns + max(self.parameter_ns(FAILOVER_SECONDS), safe_after_ns(self.lease_ns))

    @property
    def node(self) -> str:
        """The node that has the volume's data."""
        return volumes.node_of(self.volume)

    def copies(self) -> Copies:
        """Returns a fresh copy of the volume's record, which the caller may change."""
        return read_copies(self.volume)

    def is_up(self, *nodes: str) -> bool:
        """Whether the agents of all these nodes are connected."""
        return all(self.lost_ns(node) is None for node in nodes)

    def on(self, node: str, verb: CopyCommand.Verb.ValueType, **fields: Any) -> Commands:
        """Builds a command about this volume for one node."""
        metadata = self.volume.metadata
        fields.update(volume=metadata.name, uid=metadata.uid, revision=int(metadata.resourceVersion))
        return [(node, CopyCommand(verb=verb, **fields))]

    def copying(self, sender: str, source: str, receiver: str, target: str) -> Commands:
        """The commands that copy a folder. Without a target the copy is a draft."""
        if sender == receiver:
            return self.on(sender, CopyCommand.COPY, source=source, target=target)
        sending = self.on(sender, CopyCommand.SEND, source=source, target=target)
        return [*sending, *self.on(receiver, CopyCommand.RECEIVE, target=target)]

    def when_due(self, run: Run) -> Step:
        """Returns the run if its nodes are connected and its back-off is over, and otherwise a Wait."""
        if not self.is_up(*run.nodes):
            return Wait()
        trouble = self.troubles.get(run.job)
        return Wait(trouble.retry_ns) if trouble and trouble.retry_ns > self.now_ns else run

    def snapshot(self, name: str, node: str, task: str) -> Copy:
        """Describes a new snapshot.

        Its folder has a unique name, so that it cannot overwrite a snapshot that a store restored from a
        backup does not know.
        """
        return Copy(name, node, f"{SNAPSHOTS_FOLDER}/{name.removesuffix(f'-{task}')}-{task}", self.time)

    def why_unfit(self, node: core.Node) -> str:
        """Why the volume's pods could not follow it to a node now; "" if they could."""
        if not self.is_up(node.metadata.name):
            return "is not connected"
        if node.spec.unschedulable:
            return "is cordoned"
        return self.why_ruled_out(node, passing=True) or self.why_crowded(node)

    def why_crowded(self, node: core.Node) -> str:
        """Why the scheduler would not put all pods of the volume's company on a node; "" if it would."""
        why = self.why_unplaced(self.company.pods, node)
        return why and f"cannot take {why}"

    def why_ruled_out(self, node: core.Node, *, passing: bool = False) -> str:
        """Why a node is none for the volume's company; "" if it is. `passing` also counts passing states."""
        company = self.company
        for pod in company.pods:
            if not _selects(pod, node):
                return f'does not match the node selector or affinity of pod "{pod.metadata.name}"'
            for taint in node.spec.taints:
                is_tolerated = any(tolerates(each, taint) for each in pod.spec.tolerations)
                counts = taint.effect != "PreferNoSchedule" and (
                    passing or not taint.key.startswith(_PASSING)
                )
                if counts and not is_tolerated:
                    return f'has the taint {taint.key}, which pod "{pod.metadata.name}" does not tolerate'
        for volume in company.declared:
            if not is_reachable(volume, node.metadata):
                return f'does not reach claim "{volume.spec.claimRef.name}", which its pods need too'
        return ""


def _selects(pod: core.Pod, node: core.Node) -> bool:
    """Whether the pod's node selector and affinity allow the node.

    The pod's nodeName is ignored, because the question is where a replacement of the pod could run.
    """
    return selects_node(core.PodSpec(nodeSelector=pod.spec.nodeSelector, affinity=pod.spec.affinity), node)
