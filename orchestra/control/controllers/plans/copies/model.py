"""What the plans for a volume's copies see, and their steps. Times named *_ns are monotonic."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final, Literal, NamedTuple

from orchestra.control.controllers.plans.nodes import tolerates
from orchestra.objects import volumes
from orchestra.objects.pods.placement import selects_node
from orchestra.objects.times import NS_PER_SECOND
from orchestra.objects.volume_copies import SNAPSHOTS_FOLDER, Copies, Copy, read_copies, write_copies
from orchestra.pb import core, storage
from orchestra.pb.copies_v1_pb2 import CopyCommand, CopyResult

_RETRY_S_MAX: Final = 180

# One command for a node, or two for nodes that talk to each other.
Commands = Sequence[tuple[str, CopyCommand]]


class Trouble(NamedTuple):
    """Failures in a row. refusals: those that a node has reported itself, unlike lost connections."""

    message: str
    at_ns: int
    tries: int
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
    """Nothing to do before this time or a change."""

    until_ns: int | None = None


@dataclass(frozen=True, slots=True)
class Write:
    """Stores a record, if the stored one is that which was seen. node: the volume's new one."""

    copies: Copies
    events: Sequence[Event] = ()
    node: str = ""

    def apply(self, volume: storage.PersistentVolume) -> None:
        """Changes the volume."""
        if self.node:
            volumes.set_node(volume, self.node)
        write_copies(volume, self.copies)


@dataclass(frozen=True, slots=True)
class Stop:
    """Deletes pods."""

    pods: Sequence[core.Pod]


@dataclass(frozen=True, slots=True)
class Run:
    """Deletes `pods`, runs commands in turn, and writes what `then` makes of the last result.

    job: the key of its failures in Seen.troubles.
    """

    job: str
    commands: Sequence[Commands]
    then: Callable[[CopyResult], Write]
    pods: Sequence[core.Pod] = ()

    @property
    def nodes(self) -> list[str]:
        """Those that take part."""
        return [node for commands in self.commands for node, _ in commands]


Step = Wait | Write | Stop | Run


@dataclass(frozen=True, slots=True)
class Seen:
    """pods: the claim's unfinished ones. lost_ns: since when a node is lost; None if it is not.

    parameters: of the volume's class. copied_ns: when this leader last made a replica. time: the wall clock's
    seconds. is_busy: so many replicas are under way that this one waits.
    """

    volume: storage.PersistentVolume
    pods: Sequence[core.Pod]
    nodes: Callable[[], Sequence[core.Node]]
    lost_ns: Callable[[str], int | None]
    parameters: Mapping[str, str]
    now_ns: int
    time: int
    lease_ns: int
    troubles: Mapping[str, Trouble] = field(default_factory=dict)
    copied_ns: int | None = None
    is_busy: bool = False

    @property
    def node(self) -> str:
        """Where the data is."""
        return volumes.node_of(self.volume)

    def copies(self) -> Copies:
        """The record, for the caller to change."""
        return read_copies(self.volume)

    def is_up(self, *nodes: str) -> bool:
        """Whether all their agents are connected."""
        return all(self.lost_ns(node) is None for node in nodes)

    def on(self, node: str, verb: CopyCommand.Verb.ValueType, **fields: Any) -> Commands:
        """A command for one node."""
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
        """The run, once its nodes are connected and its last failure is long enough ago."""
        if not self.is_up(*run.nodes):
            return Wait()
        trouble = self.troubles.get(run.job)
        return Wait(trouble.retry_ns) if trouble and trouble.retry_ns > self.now_ns else run

    def snapshot(self, name: str, node: str, task: str) -> Copy:
        """A new one. Its folder is unique, so that it replaces none that a restored store has forgotten."""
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
    """Whether its replacement, which has no node yet, would."""
    return selects_node(core.PodSpec(nodeSelector=pod.spec.nodeSelector, affinity=pod.spec.affinity), node)
