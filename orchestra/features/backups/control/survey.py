"""Checks that the destination is the one that the user meant, and brings the ledger in line with it."""

import os
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager, closing, suppress
from pathlib import Path
from typing import Final

from orchestra.base.errors import OrchestraError
from orchestra.base.system.mount_tables import mount_point_of, read_mounts
from orchestra.features.backups.control import plan
from orchestra.features.backups.control.backup_file.outline import StoredContent, fetch_outline
from orchestra.features.backups.control.backup_file.scratch import check_room
from orchestra.features.backups.control.destinations import BackupDestination, LocalFolder
from orchestra.features.backups.control.job import BackupJob
from orchestra.features.backups.control.ledger import entries, mounts
from orchestra.features.backups.control.ledger.retention import COPIES_MAX
from orchestra.features.backups.control.restic.layout import KEYS_ITEM, VolumeInBackup, volumes_in
from orchestra.images.records import BACKUP_ITEM_PREFIX
from orchestra.objects.problems.problem import abbreviate_names
from orchestra.objects.volumes.backups import SavedVolume, describe
from orchestra.pb.ledger_v1_pb2 import Copy, Destination, Ledger, StoredBackup
from orchestra.store.persistence.backup_archive import DataArchive
from orchestra.store.persistence.disk import SystemDisk
from orchestra.store.persistence.errors import DataArchiveDamaged

_LACKS_MAX: Final = 5
_DISKS_MAX: Final = 16
SHORT_ID_CHARS: Final = 8


def locate(job: BackupJob, ledger: Ledger) -> Destination:
    """Describes the destination. Raises: OrchestraError if its disk is not mounted."""
    found = Destination(location=str(job.location), master=job.master)
    if not isinstance(job.location, Path):
        return found
    # This access also triggers an automounter, so it comes before the mounts are read.
    newest = plan.Backup(ledger.backups[-1].taken if ledger.backups else 0, job.backup.series)
    has_newest = os.path.exists(job.location / newest.name)
    folder = Path(os.path.realpath(job.location))
    mounted = read_mounts()
    mount_point = mount_point_of(folder, mounted)
    found.mount_point = str(mount_point)
    found.file_system = mounted.get(mount_point, "")
    found.shares_disk_with_store = mount_point == mount_point_of(job.file.resolve(), mounted)
    before = ledger.destination
    is_unchanged = (before.location, before.mount_point) == (found.location, found.mount_point)
    found.is_accepted = job.request.accepts_destination or (before.is_accepted and is_unchanged)
    planned = mount_point_of(folder, read_mounts("/etc/fstab"))
    if found.is_accepted:
        return found
    if mount_point in planned.parents:
        missing = f"{planned}, which /etc/fstab lists,"
    elif mounts.has_lost_mount(before, found) and not has_newest:
        missing = f"{before.mount_point}, which has the earlier backups,"
    else:
        return found
    raise OrchestraError(
        f"{missing} is not mounted on master {job.master} (`orchestra backup now --accept-destination` "
        "uses the disk beneath it)"
    )


def expects_backups(job: BackupJob) -> bool:
    """Whether the destination has to have some of the cluster's earlier backups."""
    is_same = job.ledger.destination.location == str(job.location)
    return is_same and bool(job.ledger.backups) and not job.request.accepts_destination


async def require_backups(job: BackupJob, destination: BackupDestination) -> None:
    """Raises OrchestraError if they are all gone. An empty folder may be a mount point without its disk."""
    if not expects_backups(job):
        return
    with suppress(FileNotFoundError):
        if any(each.series == job.backup.series for each in plan.backups_among(await destination.sizes())):
            return
    # A listing may lag behind.
    if await destination.size(plan.Backup(job.ledger.backups[-1].taken, job.backup.series).name) is None:
        where = f" on master {job.master}" if isinstance(job.location, Path) else ""
        raise OrchestraError(
            f"{entries.ALL_ARE_GONE}{where} (bring them back, or begin there afresh with "
            f"`orchestra backup now --accept-destination`): {job.location}"
        )


async def catch_up(
    job: BackupJob, ledger: Ledger, destination: BackupDestination, place: Destination
) -> list[plan.Backup]:
    """Enters unknown backups in the ledger, and removes those that are gone. Returns the usable backups."""
    now = job.backup.taken
    if ledger.destination.location != place.location:
        ledger.ClearField("destination")
        entries.forget_backups(ledger, {each.taken for each in ledger.backups})
    horizon = forget_future(ledger, now)
    listed = plan.backups_among(await destination.sizes())
    stored = [each for each in listed if each.series == job.backup.series and each.taken <= horizon]
    known = {each.taken for each in ledger.backups}
    unreadable = {}
    for backup in stored if job.keep else stored[-COPIES_MAX:]:
        if backup.taken in known:
            continue
        try:
            volumes, lacks = await stored_items(destination, backup, job.file.with_name("earlier"))
        except (OrchestraError, OSError) as error:
            # Outside the ledger, neither the file nor its restic snapshots expire.
            unreadable[backup.name] = _read_failure(error)
        else:
            adopt(ledger, backup, volumes, lacks, now)
    if unreadable:
        cause = entries.shortened(next(iter(unreadable.values())))
        place.unreadable = f"{abbreviate_names(list(unreadable))} ({cause})"
    sizes = {each.taken: each.size for each in stored}
    vanished = {each.taken for each in ledger.backups if sizes.get(each.taken) != each.size}
    if loss := _loss(ledger, vanished, place):
        entries.note_loss(ledger, loss, now)
    entries.forget_backups(ledger, vanished)
    if not job.request.accepts_destination:
        place.loss = ledger.destination.loss
        place.loss_time = ledger.destination.loss_time
    ledger.destination.CopyFrom(place)
    return [each for each in stored if each.name not in unreadable]


def _read_failure(error: OrchestraError | OSError) -> str:
    if isinstance(error, DataArchiveDamaged):
        return "the file is damaged"
    return error.strerror if isinstance(error, OSError) and error.strerror else str(error)


def forget_future(ledger: Ledger, now: int) -> int:
    """Returns the time after which backups neither count nor expire yet, and removes those."""
    horizon = now + plan.SKEW_SECONDS
    entries.forget_backups(ledger, {each.taken for each in ledger.backups if each.taken > horizon})
    return horizon


def _loss(ledger: Ledger, vanished: set[int], place: Destination) -> str:
    """Describes the needed backups among those that have vanished. Users may delete the others."""
    before = ledger.destination
    if ledger.backups and ledger.backups[-1].taken in vanished:
        if before.master != place.master and mounts.is_local(place):
            return f"is not shared: on master {place.master} it lacks the backups of master {before.master}"
        return f"has lost {len(vanished)} of {len(ledger.backups)} earlier backups"
    for source in ledger.sources:
        good = entries.last_good(source)
        if good and good.taken in vanished and not source.gone_since:
            return f"has lost the last good backup of {source.description}"
    return ""


def adopt(
    ledger: Ledger,
    backup: plan.Backup,
    volumes: Mapping[SavedVolume, VolumeInBackup],
    lacks: list[str],
    now: int,
) -> None:
    """Enters a backup of an older release or an interrupted attempt, or one that was out of reach."""
    entry = StoredBackup(taken=backup.taken, round=backup.taken, size=backup.size, lacks=lacks)
    # A retry refers to snapshots of its round.
    round_of = {each.taken: each.round for each in ledger.backups}
    for saved, source in entries.match(ledger, volumes).items():
        snapshot = _short_id(volumes[saved])
        for copy in source.copies:
            if snapshot and copy.snapshot == snapshot:
                entry.round = round_of[copy.taken]
    _insert(ledger, entry, volumes)
    # The holds may have begun by a clock that was behind.
    entries.restart_holds(ledger, now)


def enter_backup(ledger: Ledger, backup: StoredBackup, volumes: Mapping[SavedVolume, VolumeInBackup]) -> None:
    """Enters the backup that was just taken."""
    _insert(ledger, backup, volumes)
    for source in ledger.sources:
        if any(copy.taken == backup.taken and entries.is_clean(copy) for copy in source.copies):
            source.last_saved = backup.taken


def _insert(ledger: Ledger, backup: StoredBackup, volumes: Mapping[SavedVolume, VolumeInBackup]) -> None:
    """Enters a stored backup, with the copies that its round did not have yet."""
    same_round = {each.taken for each in ledger.backups if each.round == backup.round}
    position = sum(each.taken < backup.taken for each in ledger.backups)
    is_newest = position == len(ledger.backups)
    ledger.backups.insert(position, backup)
    for saved, source in entries.enroll(ledger, volumes).items():
        data = volumes[saved]
        if data.folder and source.title == saved.claim:
            source.title = entries.shortened(data.folder.title)
            source.description = entries.shortened(describe(saved, data.folder))
        if data.problem:
            if is_newest and not source.error:
                entries.note_failure(source, data.problem, backup.taken)
            continue
        if is_newest:
            entries.clear_failure(source)
        volume = " ".join([saved.volume, *sorted(data.folder.origins if data.folder else ())])
        if not any(copy.taken in same_round and copy.volume == volume for copy in source.copies):
            flaw = entries.shortened(", and ".join(data.flaws))
            copy = Copy(
                taken=backup.taken,
                size=data.size,
                volume=volume,
                snapshot=_short_id(data),
                flaw=flaw,
                is_unclaimed=source.is_unclaimed,
                disks=map(entries.shortened, data.folder.inner_mounts[:_DISKS_MAX] if data.folder else ()),
            )
            entries.add_copy(source, copy)


def _short_id(data: VolumeInBackup) -> str:
    return data.reference.snapshot[:SHORT_ID_CHARS] if data.reference else ""


def items_of(file: Path) -> tuple[dict[SavedVolume, VolumeInBackup], list[str]]:
    """Returns a backup's sources, and the images and keys that it lacks. Raises: OrchestraError."""
    with closing(DataArchive(SystemDisk(), file)) as archive:
        lacks = {
            f"{what}: {entries.shortened(item.problem)}": None
            for prefix, what in ((KEYS_ITEM, "the cluster's keys"), (BACKUP_ITEM_PREFIX, "a pushed image"))
            for item in archive.items(prefix)
            if item.problem
        }
        return volumes_in(archive), list(lacks)[:_LACKS_MAX]


async def stored_items(
    destination: BackupDestination, backup: plan.Backup, scratch: Path
) -> tuple[dict[SavedVolume, VolumeInBackup], list[str]]:
    """Like `items_of`, for a file in the destination. It downloads neither the store nor bulk data."""
    try:
        await fetch_outline(destination, StoredContent(backup.name, backup.size), scratch, with_store=False)
        return items_of(scratch)
    finally:
        scratch.unlink(missing_ok=True)


@asynccontextmanager
async def fetched(destination: BackupDestination, backup: plan.Backup, scratch: Path) -> AsyncIterator[Path]:
    """Yields the path of a stored backup's file, which for a bucket is a temporary copy."""
    if isinstance(destination, LocalFolder):
        yield destination.path_of(backup.name)
        return
    check_room(scratch, backup.size)
    try:
        await destination.get(backup.name, scratch)
        yield scratch
    finally:
        scratch.unlink(missing_ok=True)
