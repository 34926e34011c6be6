"""The input (`Seen`) and the output (`Step`) of the plans for a volume's copies.

Times named *_ns are monotonic.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final, Literal, NamedTuple

from orchestra.base.units import NS_PER_SECOND
from orchestra.control.controllers.plans.nodes import tolerates
from orchestra.objects import volumes
from orchestra.objects.pods.placement import selects_node
from orchestra.objects.volumes.copies import SNAPSHOTS_FOLDER, Copies, Copy, read_copies, write_copies
from orchestra.pb import core, storage
from orchestra.pb.copies_v1_pb2 import CopyCommand, CopyResult

_RETRY_S_MAX: Final = 180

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

    def apply(self, volume: storage.PersistentVolume) -> None:
        """Writes the record and the new node into the volume, in place."""
        if self.node:
            volumes.set_node(volume, self.node)
        write_copies(volume, self.copies)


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
        """Why the volume's pods could not follow it to a node; "" if nothing lasting speaks against it."""
        if not self.is_up(node.metadata.name):
            return "is not connected"
        if node.spec.unschedulable:
            return "is cordoned"
        for pod in self.pods:
            if not _selects(pod, node):
                return f'does not match the node selector or affinity of pod "{pod.metadata.name}"'
            for taint in node.spec.taints:
                is_tolerated = any(tolerates(each, taint) for each in pod.spec.tolerations)
                if taint.effect != "PreferNoSchedule" and not is_tolerated:
                    return f'has the taint {taint.key}, which pod "{pod.metadata.name}" does not tolerate'
        return ""


def _selects(pod: core.Pod, node: core.Node) -> bool:
    """Whether the pod's node selector and affinity allow the node.

    The pod's nodeName is ignored, because the question is where a replacement of the pod could run.
    """
    return selects_node(core.PodSpec(nodeSelector=pod.spec.nodeSelector, affinity=pod.spec.affinity), node)
