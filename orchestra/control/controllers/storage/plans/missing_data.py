"""Decides which claims lack their data and which records of folders to forget, and words all remedies."""

from collections.abc import Callable, Collection, Iterable, Sequence
from datetime import UTC, datetime
from typing import Final

from orchestra.base.errors import BadRequest
from orchestra.objects import volumes
from orchestra.objects.problems import missing_data
from orchestra.objects.problems.missing_data import GoodBackup
from orchestra.objects.volumes import matching
from orchestra.objects.volumes.copies import read_copies, why_missing
from orchestra.objects.volumes.folder_records import FolderRecord
from orchestra.objects.volumes.folder_uses import COMPOSE_PREFIX
from orchestra.objects.volumes.host_paths import is_within
from orchestra.objects.volumes.versions import BEFORE_PLACE_IN_USE, FAILURE, NO_CLASS_FOLDER, advance
from orchestra.pb import storage

# How many records without a workload a namespace keeps. Those of Compose projects that are down count apart.
UNUSED_RECORDS_MAX: Final = 200
_DOWN_RECORDS_MAX: Final = 1_000


def _time_text(seconds: int) -> str:
    return f"{datetime.fromtimestamp(seconds, UTC):%Y-%m-%d %H:%M} UTC"


def _backup_time(claim: str, backups: Iterable[GoodBackup]) -> str:
    taken = max((each.taken for each in backups if each.title == claim), default=0)
    return _time_text(taken) if taken else ""


def lacks_data(volume: storage.PersistentVolume, *, has_node: bool) -> bool:
    """Whether a provisioned volume's folder or node is gone. A mirrored volume has its own rules."""
    is_plain = volumes.node_of(volume) and not volumes.is_mirrored(volume)
    has_had_folder = volumes.PROVIDED in volume.metadata.annotations
    return bool(is_plain) and has_had_folder and (not has_node or missing_data.lacks_folder(volume))


def lost_volume_text(
    volume: storage.PersistentVolume, backups: Iterable[GoodBackup], node_exists: Callable[[str], bool]
) -> str:
    """Returns the claim's annotation DATA_MISSING for a volume that `lacks_data`."""
    claim = volume.spec.claimRef
    node = volumes.node_of(volume)
    has_node = node_exists(node)
    if has_node:
        why = f"{volume.metadata.annotations[FAILURE].partition(': ')[0]} on node {node}"
        step = "mount its disk or put the folder back, and restart any pod that still runs with it"
        if place := volume.metadata.annotations[FAILURE].partition(BEFORE_PLACE_IN_USE)[2]:
            why += BEFORE_PLACE_IN_USE + place
            step = missing_data.in_use_remedy(place) or step
    else:
        why = f"it was on node {node}, which no longer exists"
        step = f"let node {node} join again"
    try:
        copies = [
            each
            for each in read_copies(volume).all()
            if each.node != node and not why_missing(volume, each, node_exists)
        ]
    except BadRequest:
        # The volume's own problem reports the damaged record.
        copies = []
    kept = ""
    if newest := max(copies, key=lambda each: each.time, default=None):
        target = "" if has_node else f" --to {newest.node}"
        command = f"orchestra volume restore {claim.name} {newest.name} -n {claim.namespace}{target}"
        kept = f"restore its copy of {_time_text(newest.time)} on node {newest.node} with `{command}`"
    remedy = missing_data.remedy(claim.namespace, claim.name, [step, kept], _backup_time(claim.name, backups))
    if has_node and NO_CLASS_FOLDER in volume.metadata.annotations[FAILURE]:
        folder = volumes.home_of(volume).rpartition("/")[0]
        why += f", and {NO_CLASS_FOLDER} {folder}"
        remedy += (
            f". Before you restore it or start empty, create {folder} on node {node}, on a new disk. A "
            "restore can also go `--to` another node that has this folder"
        )
    return f"claim {claim.namespace}/{claim.name} lacks its data: {why}\n{remedy}"


def kept_volume_text(claim: storage.PersistentVolumeClaim, kept: storage.PersistentVolume) -> str:
    """Returns the annotation DATA_MISSING of a claim that does not get the volume which was kept for it."""
    namespace = claim.metadata.namespace
    name = claim.metadata.name
    place = f"{missing_data.IN_KEPT_VOLUME} {kept.metadata.name} on node {volumes.node_of(kept)}"
    if claim.spec.volumeName:
        why = f"{place}, which has appeared after the claim got a new volume"
        step = "delete the claim, which erases the new volume, and create it again"
    elif kept.spec.claimRef.uid:
        why = f"{place}, which is from an earlier cluster"
        step = f"let an administrator run {missing_data.confirm_command(kept)}"
    else:
        size = kept.spec.capacity["storage"].string
        why = f"{place}, which {matching.mismatch(claim, kept)}"
        step = f"create the claim again with the size {size} and the modes {','.join(kept.spec.accessModes)}"
    remedy = f"{step}. {missing_data.start_empty_advice(namespace, name)}"
    return f"claim {namespace}/{name} lacks its data: {why}\n{remedy}"


def has_deleted_volume(claim: storage.PersistentVolumeClaim) -> bool:
    """Whether the volume that Orchestra had provisioned for a claim is gone, if there is none of its name."""
    provisioner = claim.metadata.annotations.get(volumes.PROVISIONER_ANNOTATIONS[0], volumes.PROVISIONER)
    is_own = provisioner == volumes.PROVISIONER and claim.spec.volumeName == volumes.name_for(claim)
    return is_own and claim.status.phase == "Lost"


def deleted_volume_text(claim: storage.PersistentVolumeClaim, backups: Iterable[GoodBackup]) -> str:
    """Returns the annotation DATA_MISSING of a claim that `has_deleted_volume`."""
    namespace = claim.metadata.namespace
    name = claim.metadata.name
    taken = _backup_time(name, backups)
    backup = f"its last good backup, of {taken}," if taken else "a backup, if it has one,"
    why = f"its PersistentVolume was deleted, which leaves the folder {claim.spec.volumeName} on its node"
    restore = f"delete the claim and restore {backup} with {missing_data.restore_command(namespace, name)}"
    remedy = f"create that volume again, or {restore}. To go on without the data, create the claim again"
    return f"claim {namespace}/{name} lacks its data: {why}\n{remedy}"


def absent_claim_advice(
    namespace: str, name: str, kept: Iterable[storage.PersistentVolume], backups: Iterable[GoodBackup]
) -> str:
    """Returns how a claim that no longer exists gets its data back, or "" if no data is known.

    kept: the volumes whose claimRef names the claim.
    """
    create = "create the claim again, as with `orchestra compose up` or `orchestra apply`"
    for volume in kept:
        title = f"the volume {volume.metadata.name} keeps its data"
        if not volume.spec.claimRef.uid:
            return f"{title}: {create}"
        if volume.spec.persistentVolumeReclaimPolicy == "Retain":
            return f"{title}: run {missing_data.confirm_command(volume)}, and then {create}"
    if taken := _backup_time(name, backups):
        command = missing_data.restore_command(namespace, name)
        return f"restore its last good backup, of {taken}, with {command}. A new claim would start empty"
    return ""


def provide_again(volume: storage.PersistentVolume, node: str) -> None:
    """Makes a node create a volume's folder, unless it exists after all."""
    volume.metadata.annotations.pop(volumes.PROVIDED, None)
    volume.metadata.annotations.pop(FAILURE, None)
    volumes.set_node(volume, node)
    advance(volume, new_data=True)


def forgotten_records(
    records: Iterable[FolderRecord], places: Collection[tuple[str, str]], wanted: Collection[str]
) -> list[FolderRecord]:
    """Returns the oldest of the records that no workload needs, if there are too many.

    places: the nodes and paths that pods have.
    wanted: the host paths of pods and pod templates, and the identities of existing claims.
    """
    down = []
    unused = []
    # Those with files come first, and then the newest.
    for record in sorted(records, key=lambda each: (each.file_count > 0, each.serial), reverse=True):
        is_wanted = any(use in wanted or record.path in wanted for use in record.uses)
        if is_wanted or (record.node, record.path) in places:
            continue
        if record.file_count and any(use.startswith(COMPOSE_PREFIX) for use in record.uses):
            down.append(record)
        else:
            unused.append(record)
    return down[_DOWN_RECORDS_MAX:] + unused[UNUSED_RECORDS_MAX:]


def folder_remedy(namespace: str, record: FolderRecord, backups: Sequence[GoodBackup]) -> str:
    title = record.title
    # A backup has a nested folder only as a part of the outer one.
    having = [each for each in backups if is_within(title, each.title)]
    backup = max(having, key=lambda each: each.taken, default=None)
    steps = missing_data.folder_steps(record)
    if backup is None:
        return missing_data.remedy(namespace, title, steps, "")
    return missing_data.remedy(namespace, title, steps, _time_text(backup.taken), saved_as=backup.title)
