"""The record of a volume's snapshots and replica, and of the operation that is running on the volume.

A replicated volume has a *replica*: a periodic copy on another node, to which the volume fails over if its
node is lost.

The command line requests an operation by writing a `Task` into the record, and the controller carries it out.
During the last stages of a task the volume is on hold.

The record is one JSON annotation of the PersistentVolume, so it changes atomically with the volume's node and
its hold. The field names of the dataclasses here are the keys of that JSON.
"""

import json
from collections.abc import Callable, Collection
from dataclasses import asdict, dataclass, field
from typing import Any, Final, TypeVar

from orchestra.base.errors import BadRequest
from orchestra.objects import volumes
from orchestra.pb import storage

T = TypeVar("T")

COPIES: Final = "orchestra.dev/copies"
# The copies that their nodes do not find on their disks, as NODE/FOLDER, separated by commas. They stay in
# the record, because a replaced disk looks like one that is not mounted.
MISSING_COPIES: Final = "orchestra.dev/missing-copies"
# The name of the built-in StorageClass with replicated volumes. It has REPLICATED_PARAMETERS.
REPLICATED_CLASS: Final = "replicated"
# Parameters of a StorageClass: the interval between copies to the replica, and how long the volume's node
# must be lost before a failover. A class with COPY_SECONDS has replicated volumes.
COPY_SECONDS: Final = "copySeconds"
FAILOVER_SECONDS: Final = "failoverSeconds"
REPLICATED_PARAMETERS: Final = {COPY_SECONDS: "180", FAILOVER_SECONDS: "120"}
# The name by which commands refer to the replica, in place of a snapshot's name.
REPLICA: Final = "replica"
# After the cluster is restored from a backup, a node may have data of a volume that the restored objects
# place on another node. That data is not deleted, but kept as a snapshot whose name has this prefix.
SET_ASIDE: Final = "set-aside-"
# The prefix of the snapshot that a conversion makes of the volume's plain folder.
BEFORE_CONVERSION: Final = "before-conversion-"
SNAPSHOTS_MAX: Final = 64
# The controller recognizes by this text in an agent's error that the node lacks the disk space for a copy.
NO_ROOM: Final = "the copy does not fit"

# Subfolders of a volume's home folder, beside its data. COPY_FOLDER receives the data for a replica or a
# move. RESTORED_FOLDER receives the copy of a snapshot that is being restored.
COPY_FOLDER: Final = "copy"
RESTORED_FOLDER: Final = "restored"
SNAPSHOTS_FOLDER: Final = "snapshots"
# Begins the folder of a snapshot that holds data from a backup. Its restore moves it, and so needs no room
# for a second copy. No user's snapshot has an underscore.
SINGLE_USE_PREFIX: Final = f"{SNAPSHOTS_FOLDER}/_"
# restic's work folder.
STAGING_FOLDER: Final = "backup"
# Where restic restores a backup, before that becomes a snapshot.
RECOVERY_FOLDER: Final = "recovery"

# The values of Task.verb. REMOVE deletes a snapshot. CONVERT makes the volume a mirrored one.
MOVE = "move"
SNAPSHOT = "snapshot"
RESTORE = "restore"
REMOVE = "removal"
FAILOVER = "failover"
CONVERT = "conversion"
# The request for a move to the class `Task.name`. It becomes a MOVE when it is admitted.
RECLASS = "change of class"

# The values of Task.stage, in order. A task skips the stages that it does not need.
# The task has been requested, but has not begun.
ASKED = "asked"
# Data is being copied while pods still run.
COPYING = "copying"
# The volume is on hold, and its pods are being stopped.
STOPPING = "stopping"
# The volume is on hold, and the copy replaces its data.
INSTALLING = "installing"


@dataclass(slots=True)
class Copy:
    """One copy of a volume's data on a node: a snapshot, or the replica."""

    name: str
    node: str
    # The path of the copy, relative to the volume's home folder.
    folder: str
    # When the copy was made, in seconds since the epoch.
    time: int
    # In bytes.
    size: int = 0
    # This is empty if none was computed, as when the volume's former data was only renamed to `folder`.
    checksum: str = ""


@dataclass(slots=True)
class Task:
    """The move, snapshot, restore, removal, failover or conversion that is under way on a volume."""

    id: str
    verb: str
    # The node on which the result will be.
    node: str = ""
    # The name of the snapshot that is taken, restored or removed, or the class to which the volume moves.
    name: str = ""
    # Whether the task may delete pods that are not replaced, and restore a snapshot whose files no longer
    # match its checksum.
    force: bool = False
    stage: str = ASKED
    cancelled: bool = False
    # The uids of the pods that were using the volume when the hold began.
    pods: list[str] = field(default_factory=list)
    # Why the last attempt failed.
    problem: str = ""
    # A description of the copied data, which becomes part of the message in the TaskOutcome.
    summary: str = ""
    # Volumes of the same pod move together, and enter each stage together. This is set to `stage` when this
    # volume's copy for that stage is done, and it waits for the others. Otherwise it is "".
    ready: str = ""
    # For a mirrored volume, which can fail over during a task: the volume's node when the task began.
    origin: str = ""
    # For a move to a class with another folder: that folder, and the copies that have arrived in it.
    folder: str = ""
    carried: list[str] = field(default_factory=list)
    # Whether a move has read from a failed file system. The copy may lack files, so the old data is kept.
    is_rescue: bool = False


@dataclass(slots=True)
class Cleanup:
    """Work that a node still has to do after a task, or when its replica is no longer needed.

    - With only `remove`, the node deletes those folders.
    - With only `keep`, the node has outdated data of the volume, for example after a move. It renames that
      data to `keep.folder`, and the controller then records `keep` as a snapshot or as the replica.
    - With both, a task has failed in the stage INSTALLING. The node deletes the folders in `remove`. If the
      task had already renamed the old data to `keep.folder`, the controller records `keep` as a snapshot.
    """

    node: str
    # A description of the data for the Event, such as "snapshot daily".
    what: str
    # Folders to delete, relative to the volume's home folder.
    remove: list[str] = field(default_factory=list)
    keep: Copy | None = None
    # If set, `remove` refers to the volume's former or abandoned home in this folder.
    home: str = ""


@dataclass(slots=True)
class TaskOutcome:
    """The outcome of the last task."""

    id: str
    failed: bool
    message: str


@dataclass(slots=True)
class Copies:
    """The whole record of one volume: its copies, its current task, and its nodes' pending clean-ups."""

    task: Task | None = None
    ended: TaskOutcome | None = None
    snapshots: list[Copy] = field(default_factory=list)
    replica: Copy | None = None
    # The node that gets the next copy for the replica. `replica.node` is the node that has the last copy.
    replica_node: str = ""
    # Why the last attempt to update the replica failed, or "".
    problem: str = ""
    # The clean-ups that nodes have yet to do.
    chores: list[Cleanup] = field(default_factory=list)

    def all(self) -> list[Copy]:
        """Returns the replica and the snapshots, also the missing ones."""
        return [self.replica, *self.snapshots] if self.replica else list(self.snapshots)

    def named(self, name: str) -> Copy | None:
        """Returns the snapshot with this name, the replica for the name REPLICA, or None."""
        return next((each for each in self.all() if each.name == name), None)

    def drop_snapshot(self, name: str) -> None:
        """Removes the snapshot with this name from the record, and adds a clean-up that deletes its files."""
        for snapshot in [each for each in self.snapshots if each.name == name]:
            self.snapshots.remove(snapshot)
            self.chores.append(Cleanup(snapshot.node, f"snapshot {name}", [snapshot.folder]))

    def other_home_folders(self) -> set[str]:
        """Returns the folders with homes that a move to another class is filling, or has left behind."""
        folders = {chore.home for chore in self.chores}
        if self.task and self.task.carried:
            folders.add(self.task.folder)
        return folders - {""}

    def nodes(self) -> set[str]:
        """Returns the nodes that may have files of the volume."""
        nodes = {each.node for each in self.all()} | {chore.node for chore in self.chores}
        if self.task and self.task.stage != ASKED:
            nodes.add(self.task.node)
        return (nodes | {self.replica_node}) - {""}


# The dataclass of each field that holds a nested object, or a list of them.
_NESTED_CLASSES: Final[dict[str, type]] = {
    "task": Task, "ended": TaskOutcome, "snapshots": Copy, "replica": Copy, "chores": Cleanup, "keep": Copy,
}  # fmt: skip


def _from_json(kind: type[T], fields: dict[str, Any]) -> T:
    """Builds a dataclass and those nested in it from parsed JSON. It modifies `fields`."""
    for name in fields.keys() & _NESTED_CLASSES.keys():
        part = _NESTED_CLASSES[name]
        value = fields[name]
        if isinstance(value, list):
            fields[name] = [_from_json(part, each) for each in value]
        elif value is not None:
            fields[name] = _from_json(part, value)
    return kind(**fields)


def read_copies(volume: storage.PersistentVolume) -> Copies:
    """Returns the volume's record, which the caller may change. Raises: BadRequest if it is damaged."""
    try:
        return _from_json(Copies, json.loads(volume.metadata.annotations.get(COPIES, "{}")))
    except (ValueError, TypeError, AttributeError, RecursionError) as error:
        name = volume.metadata.name
        raise BadRequest(f'persistentvolume "{name}" has a damaged annotation {COPIES}: {error}') from None


def write_copies(volume: storage.PersistentVolume, copies: Copies) -> None:
    """Stores the record in the volume, and updates the annotations HOLD and COPY_NODES to match it."""
    annotations = volume.metadata.annotations
    was_held = _hold_reason(read_copies(volume).task)
    fields = {name: value for name, value in asdict(copies).items() if value}
    # 0.7.0 lacks these fields, and rejects a record with an unknown field.
    for name in ("folder", "carried", "is_rescue"):
        if copies.task and not fields["task"][name]:
            del fields["task"][name]
    for chore in fields.get("chores", ()):
        if not chore["home"]:
            del chore["home"]
    annotations[COPIES] = json.dumps(fields)
    values = {volumes.COPY_NODES: ",".join(sorted(copies.nodes() - {volumes.node_of(volume)}))}
    # Other code may set HOLD too, so it is changed only if the old or the new task puts the volume on hold.
    if was_held or _hold_reason(copies.task):
        values[volumes.HOLD] = _hold_reason(copies.task)
    for name, value in values.items():
        if value:
            annotations[name] = value
        else:
            annotations.pop(name, None)


def missing_folders(volume: storage.PersistentVolume, node: str) -> set[str]:
    """Returns the folders of the copies that a node has last reported as missing."""
    entries = volume.metadata.annotations.get(MISSING_COPIES, "").split(",")
    return {each.removeprefix(f"{node}/") for each in entries if each.startswith(f"{node}/")}


def set_missing_folders(volume: storage.PersistentVolume, node: str, folders: Collection[str]) -> None:
    """Replaces a node's report, and drops the entries of removed copies. Raises: BadRequest."""
    entries = [
        f"{each.node}/{each.folder}"
        for each in read_copies(volume).all()
        if each.folder in (folders if each.node == node else missing_folders(volume, each.node))
    ]
    volume.metadata.annotations.pop(MISSING_COPIES, None)
    if entries:
        volume.metadata.annotations[MISSING_COPIES] = ",".join(entries)


def why_missing(volume: storage.PersistentVolume, copy: Copy, has_node: Callable[[str], bool]) -> str:
    """Returns "" for a copy that is not known to be missing, such as one on a node that is off."""
    if not has_node(copy.node):
        return "its node was deleted"
    return "not on its node's disk" if copy.folder in missing_folders(volume, copy.node) else ""


def _hold_reason(task: Task | None) -> str:
    """Returns the reason for which the task puts the volume on hold, or "" if it does not."""
    if task is None or task.stage not in (STOPPING, INSTALLING):
        return ""
    if task.verb == CONVERT:
        return "it is being converted to a mirrored volume"
    return f"it is being restored from {task.name}" if task.verb == RESTORE else f"it moves to {task.node}"


def title(task: Task) -> str:
    """Names a task for messages, as in `move to n2`."""
    if task.verb in (MOVE, RECLASS) and task.name:
        return f"move to class {task.name}"
    if task.verb in (MOVE, FAILOVER):
        return f"{task.verb} to {task.node}"
    if task.verb == CONVERT:
        return "conversion to a mirrored volume"
    return f"snapshot {task.name}" if task.verb == SNAPSHOT else f"{task.verb} of {task.name}"


def seconds_of(text: str) -> int:
    """Parses the value of COPY_SECONDS or FAILOVER_SECONDS. An invalid one gives 0."""
    return int(text) if text.isascii() and text.isdigit() and len(text) < 10 else 0
