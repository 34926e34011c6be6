"""The record of a volume's copies, and of what is being done with them.

It is one annotation of the PersistentVolume. So it changes in the same write as the volume's node and hold.
"""

import json
from dataclasses import asdict, field
from typing import Any, Final, TypeVar

from orchestra.base.errors import BadRequest
from orchestra.base.records import dataclass
from orchestra.objects import volumes
from orchestra.pb import storage

T = TypeVar("T")

COPIES: Final = "orchestra.dev/copies"
REPLICATED_CLASS: Final = "replicated"
# These are parameters of a StorageClass. A class with COPY_SECONDS has replicated volumes.
COPY_SECONDS: Final = "copySeconds"
FAILOVER_SECONDS: Final = "failoverSeconds"
REPLICATED_PARAMETERS: Final = {COPY_SECONDS: "180", FAILOVER_SECONDS: "120"}
# What commands call the copy of a replicated volume, in the place of a snapshot's name.
REPLICA: Final = "replica"
# This begins the name of a snapshot that keeps the data of a node that a restored store was wrong about.
SET_ASIDE: Final = "set-aside-"
SNAPSHOTS_MAX: Final = 64
# A node that lacks the room for a copy says this.
NO_ROOM: Final = "the copy does not fit"

# These folders lie in a volume's HOME, beside its data. They hold the last whole copy of the data, the copy
# of a snapshot that is being restored, and the snapshots.
COPY_FOLDER: Final = "copy"
RESTORED_FOLDER: Final = "restored"
SNAPSHOTS_FOLDER: Final = "snapshots"

MOVE = "move"
SNAPSHOT = "snapshot"
RESTORE = "restore"
REMOVE = "removal"
FAILOVER = "failover"
ASKED = "asked"
COPYING = "copying"
STOPPING = "stopping"
INSTALLING = "installing"


@dataclass(slots=True)
class Copy:
    """One copy of a volume's data on a node: a snapshot, or the replica."""

    name: str
    node: str
    folder: str
    # When the copy was made, in seconds since the epoch.
    time: int
    size: int = 0
    # This is empty for data that was set aside and not copied.
    checksum: str = ""


@dataclass(slots=True)
class Task:
    """The move, snapshot, restore, removal or failover that is under way on a volume."""

    id: str
    verb: str
    # The node on which the result will be.
    node: str = ""
    # The name of the snapshot that is taken, restored or removed.
    name: str = ""
    # Whether the task may delete pods that have no controller, and restore a snapshot whose files have
    # changed.
    force: bool = False
    stage: str = ASKED
    cancelled: bool = False
    # The uids of the pods that had the volume when the hold began.
    pods: list[str] = field(default_factory=list)
    # Why the last attempt failed.
    problem: str = ""
    # What was copied, for the message at the end.
    summary: str = ""
    # The stage whose copy is done, while a move waits for the other claims of its pods.
    ready: str = ""


@dataclass(slots=True)
class Chore:
    """The clean-up that a node has yet to do: keep its outdated data as `keep`, or remove folders.

    If a chore has both, `keep` is the data that an interrupted install may have set aside.
    """

    node: str
    # Describes the data, for the event.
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
    """The whole record of one volume: its copies, its present task, and the chores of its nodes."""

    task: Task | None = None
    ended: Ended | None = None
    snapshots: list[Copy] = field(default_factory=list)
    replica: Copy | None = None
    # The node to which the next replica is copied.
    replica_node: str = ""
    # Why the last replica failed.
    problem: str = ""
    chores: list[Chore] = field(default_factory=list)

    def all(self) -> list[Copy]:
        """Everything that can be restored."""
        return [self.replica, *self.snapshots] if self.replica else list(self.snapshots)

    def named(self, name: str) -> Copy | None:
        """A snapshot, or the replica."""
        return next((each for each in self.all() if each.name == name), None)

    def drop_snapshot(self, name: str) -> None:
        """Forgets a snapshot, if there is one of this name, and has its node delete it."""
        for doomed in [each for each in self.snapshots if each.name == name]:
            self.snapshots.remove(doomed)
            self.chores.append(Chore(doomed.node, f"snapshot {name}", [doomed.folder]))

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
        part = _PARTS[name]
        value = fields[name]
        if isinstance(value, list):
            fields[name] = [_build(part, each) for each in value]
        elif value is not None:
            fields[name] = _build(part, value)
    return kind(**fields)


def read_copies(volume: storage.PersistentVolume) -> Copies:
    """Returns the volume's record, which the caller may change. Raises: BadRequest if it is damaged."""
    try:
        return _build(Copies, json.loads(volume.metadata.annotations.get(COPIES, "{}")))
    except (ValueError, TypeError, AttributeError, RecursionError) as error:
        name = volume.metadata.name
        raise BadRequest(f'persistentvolume "{name}" has a damaged annotation {COPIES}: {error}') from None


def write_copies(volume: storage.PersistentVolume, copies: Copies) -> None:
    """Stores the record in the volume, and derives from it the hold and the list of nodes with copies."""
    annotations = volume.metadata.annotations
    was_held = _hold(read_copies(volume).task)
    fields = {name: value for name, value in asdict(copies).items() if value}
    if copies.task and not copies.task.ready:
        # Programs of 0.4.0 refuse a field that they do not know.
        del fields["task"]["ready"]
    annotations[COPIES] = json.dumps(fields)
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
    """Names a task for messages, as in `move to n2`."""
    if task.verb in (MOVE, FAILOVER):
        return f"{task.verb} to {task.node}"
    return f"snapshot {task.name}" if task.verb == SNAPSHOT else f"{task.verb} of {task.name}"


def seconds_of(text: str) -> int:
    """Parses the value of COPY_SECONDS or FAILOVER_SECONDS. An invalid one gives 0."""
    return int(text) if text.isascii() and text.isdigit() and len(text) < 10 else 0
