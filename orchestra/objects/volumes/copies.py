"""The record of a volume's copies, and of what is being done with them.

It is one annotation of the PersistentVolume. So it changes in the same write as the volume's node and hold.
"""

import json
from dataclasses import asdict, dataclass, field
from typing import Any, Final, TypeVar

from orchestra.base.errors import BadRequest
from orchestra.objects import volumes
from orchestra.pb import storage

T = TypeVar("T")

COPIES: Final = "orchestra.dev/copies"
REPLICATED_CLASS: Final = "replicated"
# Parameters of a class. The first one makes its volumes replicated.
COPY_SECONDS: Final = "copySeconds"
FAILOVER_SECONDS: Final = "failoverSeconds"
REPLICATED_PARAMETERS: Final = {COPY_SECONDS: "180", FAILOVER_SECONDS: "120"}
# What commands call the copy of a replicated volume, in the place of a snapshot's name.
REPLICA: Final = "replica"
SNAPSHOTS_MAX: Final = 64

# In a volume's HOME, beside its data: the last whole copy of it, a snapshot's copy that is to replace it, and
# the snapshots.
COPY_FOLDER: Final = "copy"
RESTORED_FOLDER: Final = "restored"
SNAPSHOTS_FOLDER: Final = "snapshots"

MOVE, SNAPSHOT, RESTORE, REMOVE, FAILOVER = "move", "snapshot", "restore", "removal", "failover"
ASKED, COPYING, STOPPING, INSTALLING = "asked", "copying", "stopping", "installing"


@dataclass(slots=True)
class Copy:
    """A snapshot or the replica. time: seconds since the epoch. Data that was set aside has no checksum."""

    name: str
    node: str
    folder: str
    time: int
    size: int = 0
    checksum: str = ""


@dataclass(slots=True)
class Task:
    """What is being done. node: where the result will be. name: of the snapshot.

    force: pods without a controller may be deleted. pods: the uids of those that had the volume at the hold.
    problem: why the last try failed. summary: what was copied.
    """

    id: str
    verb: str
    node: str = ""
    name: str = ""
    force: bool = False
    stage: str = ASKED
    cancelled: bool = False
    pods: list[str] = field(default_factory=list)
    problem: str = ""
    summary: str = ""


@dataclass(slots=True)
class Chore:
    """What a node has yet to do: keep its outdated data as `keep`, or remove folders.

    With both, `keep` is what an interrupted install may have set aside. what: for the event.
    """

    node: str
    what: str
    remove: list[str] = field(default_factory=list)
    keep: Copy | None = None


@dataclass(slots=True)
class Ended:
    """How the last task ended."""

    id: str
    failed: bool
    message: str


@dataclass(slots=True)
class Copies:
    """replica_node: where the next replica goes. problem: why the last one failed."""

    task: Task | None = None
    ended: Ended | None = None
    snapshots: list[Copy] = field(default_factory=list)
    replica: Copy | None = None
    replica_node: str = ""
    problem: str = ""
    chores: list[Chore] = field(default_factory=list)

    def all(self) -> list[Copy]:
        """Everything that can be restored."""
        return [self.replica, *self.snapshots] if self.replica else list(self.snapshots)

    def named(self, name: str) -> Copy | None:
        """A snapshot, or the replica."""
        return next((each for each in self.all() if each.name == name), None)

    def nodes(self) -> set[str]:
        """The nodes that may have files of the volume."""
        nodes = {each.node for each in self.all()} | {chore.node for chore in self.chores}
        if self.task and self.task.stage != ASKED:
            nodes.add(self.task.node)
        return (nodes | {self.replica_node}) - {""}


_PARTS: Final[dict[str, type]] = {
    "task": Task, "ended": Ended, "snapshots": Copy, "replica": Copy, "chores": Chore, "keep": Copy,
}  # fmt: skip


def _build(kind: type[T], fields: dict[str, Any]) -> T:
    for name in fields.keys() & _PARTS.keys():
        part, value = _PARTS[name], fields[name]
        if isinstance(value, list):
            fields[name] = [_build(part, each) for each in value]
        elif value is not None:
            fields[name] = _build(part, value)
    return kind(**fields)


def read_copies(volume: storage.PersistentVolume) -> Copies:
    """A record that the caller may change. Raises: BadRequest if it was spoilt by hand."""
    try:
        return _build(Copies, json.loads(volume.metadata.annotations.get(COPIES, "{}")))
    except (ValueError, TypeError, AttributeError, RecursionError) as error:
        name = volume.metadata.name
        raise BadRequest(f'persistentvolume "{name}" has a damaged annotation {COPIES}: {error}') from None


def write_copies(volume: storage.PersistentVolume, copies: Copies) -> None:
    """Also sets what follows from the record: the nodes with copies, and the hold."""
    annotations, was_held = volume.metadata.annotations, _hold(read_copies(volume).task)
    annotations[COPIES] = json.dumps({name: value for name, value in asdict(copies).items() if value})
    values = {volumes.COPY_NODES: ",".join(sorted(copies.nodes() - {volumes.node_of(volume)}))}
    if was_held or _hold(copies.task):
        values[volumes.HOLD] = _hold(copies.task)
    for name, value in values.items():
        if value:
            annotations[name] = value
        else:
            annotations.pop(name, None)


def _hold(task: Task | None) -> str:
    if task is None or task.stage not in (STOPPING, INSTALLING):
        return ""
    return f"it is being restored from {task.name}" if task.verb == RESTORE else f"it moves to {task.node}"


def title(task: Task) -> str:
    """For example `move to n2`."""
    if task.verb in (MOVE, FAILOVER):
        return f"{task.verb} to {task.node}"
    return f"snapshot {task.name}" if task.verb == SNAPSHOT else f"{task.verb} of {task.name}"


def seconds_of(text: str) -> int:
    """The value of COPY_SECONDS or FAILOVER_SECONDS; 0 if it is none."""
    return int(text) if text.isascii() and text.isdigit() and len(text) < 10 else 0
