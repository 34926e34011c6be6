"""Words what pods wait for when their data is gone or lies elsewhere, and how to get it back."""

import shlex
from collections.abc import Awaitable, Callable, Sequence
from typing import Final, NamedTuple

from orchestra.objects.problems.problem import Problem, Severity
from orchestra.objects.volumes.folder_records import FolderRecord
from orchestra.objects.volumes.matching import CONFIRMING_PATCH
from orchestra.objects.volumes.versions import FAILURE, FOLDER_IS_MISSING, NO_CLASS_FOLDER
from orchestra.pb import storage

# The leader keeps this annotation on a claim whose provisioned volume lacks its data: a cause and a remedy,
# on two lines.
DATA_MISSING: Final = "orchestra.dev/data-missing"
# With the claim's uid as its value, this annotation ends that wait. The leader then removes it.
START_EMPTY: Final = "orchestra.dev/start-empty"
# Begins the message of a container or a pod that waits.
WAITS: Final = "waiting for data, because "
# Part of a remedy until the leader has written its own.
BACKUP_UNKNOWN: Final = "the master has yet to name its last good backup"
IN_KEPT_VOLUME: Final = "its data is in the kept volume"
# `FolderRecord.missing` for a node that was deleted. The leader sets it.
NODE_IS_GONE: Final = "is gone with that node"
# `FolderRecord.missing` while a running container has another directory than the one at the path.
_IN_USE: Final = "is not the folder that its running pod uses, which"
IN_USE_MOVED: Final = f"{_IN_USE} has moved to"
IN_USE_COVERED: Final = f"{_IN_USE} lies hidden beneath a later mount"
IN_USE_UNMOUNTED: Final = f"{_IN_USE} is on a disk that is no longer mounted there"
IN_USE_DELETED: Final = f"{_IN_USE} was deleted"
IN_USE_BY_READER: Final = "is not the folder that a running pod reads"
# The same after the container has ended.
WAS_MOVED_IN_USE: Final = "was moved while its pod ran, to"
_RESTART: Final = "restart the pod, so that it gets the folder that is there now"
_IN_USE_REMEDIES: Final = {
    WAS_MOVED_IN_USE: "move it back, because it has the newest data",
    IN_USE_MOVED: "the pod's newest data is in the moved folder: move that back, which needs no "
    "restart, or stop the pod, copy the files to the path, and start it",
    IN_USE_COVERED: "stop the pod, unmount the disk, and move the hidden files aside. Then mount the disk, "
    "copy to it what it lacks, and start the pod",
    IN_USE_UNMOUNTED: "mount the disk again, which needs no restart",
    IN_USE_DELETED: _RESTART,
    IN_USE_BY_READER: _RESTART,
}


class GoodBackup(NamedTuple):
    """The last good backup of a claim or a folder."""

    # The claim's name, or a path such as `./data`.
    title: str
    # In seconds since the epoch.
    taken: int


# Returns the last good backups of a namespace's data.
GoodBackups = Callable[[str], Awaitable[Sequence[GoodBackup]]]


def lacks_folder(volume: storage.PersistentVolume) -> bool:
    """Whether the node of a provisioned volume has reported that its folder is gone."""
    # An agent of 0.7.0 gives other advice after the comma.
    return FOLDER_IS_MISSING.partition(",")[0] in volume.metadata.annotations.get(FAILURE, "")


def of_claim(claim: storage.PersistentVolumeClaim) -> Problem | None:
    """Returns the problem of a claim that waits for the data of a provisioned volume."""
    cause, _, remedy = claim.metadata.annotations.get(DATA_MISSING, "").partition("\n")
    name = f"data/{claim.metadata.namespace}/{claim.metadata.name}"
    return Problem(name, Severity.PROBLEM, cause, remedy) if cause else None


def lacks_class_folder(claim: storage.PersistentVolumeClaim) -> bool:
    """Whether a claim's node has no place for its data, so that it cannot start empty there."""
    return NO_CLASS_FOLDER in claim.metadata.annotations.get(DATA_MISSING, "")


def waits_for_kept_volume(claim: storage.PersistentVolumeClaim) -> bool:
    """Whether a claim's data is in another volume, so that filling its own does not end the wait."""
    return IN_KEPT_VOLUME in claim.metadata.annotations.get(DATA_MISSING, "")


def of_folder(namespace: str, record: FolderRecord) -> Problem:
    """Returns the problem of a record whose data is `missing`."""
    place = f"{record.path} on node {record.node} {record.missing}"
    if record.former_node:
        place += f", and the data was last in {record.former_path} on node {record.former_node}"
    if record.claim:
        cause = f"claim {namespace}/{record.claim} lacks its data: {place}"
    else:
        cause = f"the path {record.title or record.path} in namespace {namespace} lacks its data: {place}"
    fallback = remedy(namespace, record.claim or record.path, folder_steps(record), None)
    advice = in_use_remedy(record.missing) or record.remedy or fallback
    return Problem(f"data/{namespace}/{record.key}", Severity.PROBLEM, cause, advice)


def in_use_remedy(text: str) -> str:
    """Returns "" unless a text says that a running pod has another folder. No backup is as new as that."""
    return next((advice for why, advice in _IN_USE_REMEDIES.items() if why in text), "")


def left_behind_notice(failure: str) -> str:
    """Returns what remains to be said once a volume's failure has ended, or "".

    A pod that restarts gets the folder at the path, which ends the failure but may lack its newest data.
    """
    places = (IN_USE_MOVED, IN_USE_COVERED, IN_USE_UNMOUNTED)
    # No pod starts while the folder is missing.
    if FOLDER_IS_MISSING in failure or not any(each in failure for each in places):
        return ""
    return f"Its newest data may be elsewhere, because its node has reported: {failure}"


def waiting_message(problem: Problem) -> str:
    return f"{WAITS}{problem}"


def folder_steps(record: FolderRecord) -> list[str]:
    """Returns the steps that help if a folder's files still exist somewhere."""
    if record.missing == NODE_IS_GONE:
        step = f"let node {record.node} join again"
    elif not record.former_node:
        step = "mount its disk or put the files back"
    elif record.former_node == record.node:
        step = f"move the files from {record.former_path}"
    else:
        step = f"let node {record.former_node} run the pod again or copy the files from there"
    return [step, f"move its kept copy {record.set_aside} back" if record.set_aside else ""]


def remedy(
    namespace: str, name: str, steps: Sequence[str], backup_time: str | None, *, saved_as: str = ""
) -> str:
    """Joins the ways to get data back. Starting without it comes last.

    backup_time: when the last good backup was taken, "" if there is none, or None if that is not known.
    saved_as: the data's name in that backup, if it differs.
    """
    restore = restore_command(namespace, saved_as or name)
    text = ", or ".join(filter(None, steps))
    if backup_time is None:
        text += f", or restore it with {restore} ({BACKUP_UNKNOWN})"
    elif backup_time:
        text += f", or restore its last good backup, of {backup_time}, with {restore}"
    else:
        text += f". The cluster knows of no backup of it: if there is one, use {restore}"
    return f"{text}. {start_empty_advice(namespace, name)}"


def restore_command(namespace: str, name: str) -> str:
    """`name` is a claim or a folder. An application or a namespace may have a claim's name too."""
    name = name if name.startswith((".", "/")) else f"volume/{name}"
    return f"`orchestra backup restore {shlex.quote(name)} -n {namespace}`"


def confirm_command(volume: storage.PersistentVolume) -> str:
    """Returns the command that gives a kept volume to the claim of its name."""
    return f"`orchestra patch pv {volume.metadata.name} -p '{CONFIRMING_PATCH}'`"


def start_empty_advice(namespace: str, name: str) -> str:
    return f"To go on without the data, run `orchestra volume start-empty {shlex.quote(name)} -n {namespace}`"
