"""Takes backups on a schedule, while this master is the elected leader of the control plane.

`embedded_backend.py` starts it for each term, which is one period of leadership. An attempt writes a snapshot
of the store to a scratch file. If the settings ask for them, it appends the "items": the images in the
cluster's built-in registry, and the data of volumes. A child process (`job.py`) then stores the file,
restores it as a test (the trial restore), and deletes old backups. With a password, that process saves the
volumes, in restic repositories. Results are reported as Events and metrics.

A "series" is the set of backups of one cluster. It has a random name, which is part of each backup's file
name. `BackupProgress` is the stored record of the series and of its last good backup, whose time is `taken`.
"""

import asyncio
import shutil
from collections import Counter
from collections.abc import Callable, Sequence
from contextlib import aclosing
from dataclasses import asdict, replace
from pathlib import Path

from orchestra.aio.backoff import Backoff
from orchestra.aio.prometheus import Metrics
from orchestra.aio.waiting import in_thread
from orchestra.api.grpc.backups import BackupItems
from orchestra.base.clock import Clock
from orchestra.base.errors import OrchestraError
from orchestra.base.log import get_logger
from orchestra.base.system.disk_space import DiskBudget, format_mebibytes
from orchestra.base.units import NS_PER_SECOND
from orchestra.client.credentials import Credentials
from orchestra.master.backups import plan
from orchestra.master.backups.job import BackupJob, BackupOutcome, ResticJob, Traffic, run_in_child
from orchestra.master.backups.progress import BackupProgress, load_progress, save_progress
from orchestra.master.backups.settings import BackupSettings
from orchestra.pb import coordination
from orchestra.pb.backups_v1_pb2 import ItemPart
from orchestra.security.access.keyring.master_keys import MasterKeys
from orchestra.store.events import EventType, Recorder
from orchestra.store.mvcc.model import Compare
from orchestra.store.persistence.backup_archive import AnnexWriter
from orchestra.store.replication.member import Member

log = get_logger("backups")

# The timeout of one attempt.
_ATTEMPT_HOURS = 1
# The timeout with images or volumes, which may have to be read over slow disks and networks.
_LARGE_ATTEMPT_HOURS = 20
# The first and the longest back-off after a failure.
_RETRY_BACKOFF_MS = (2_000, 900_000)
# The time is checked this often, because the wall clock may jump, for example when NTP sets it after a boot.
_SLEEP_SECONDS_MAX = 60
# The trial restore runs on the store's disk, and must leave at least this much of it free.
_SPARE_BYTES = 128 << 20


class ScheduledBackups:
    """Takes the scheduled backups of one master. One instance serves all its terms of leadership.

    `member` is the master's member of the Raft group. `keys.keyring` holds the cluster's private and secret
    keys, which a restore needs in addition to the backup. `own_address` returns the address at which this
    machine reaches the master's API.
    """

    def __init__(
        self,
        settings: BackupSettings,
        member: Member,
        keys: MasterKeys,
        data_dir: Path,
        clock: Clock,
        own_address: Callable[[], str],
    ) -> None:
        self._own_address = own_address
        self._restic_cache = data_dir.absolute() / "backup-cache"
        self._settings = settings
        self._member = member
        self._keys = keys
        self._scratch = data_dir / "backup-trial"
        assert keys.path is not None
        self._key_file = keys.path
        self._clock = clock
        self._items: BackupItems | None = None
        self._timeout_hours = _LARGE_ATTEMPT_HOURS if settings.images or settings.volumes else _ATTEMPT_HOURS
        self._attempts = {"success": 0, "failure": 0}
        # The bytes that this master's successful backups have transferred for restic, by direction.
        self._traffic = Counter(asdict(Traffic()))
        # How many parts the last backup of this term lacks, or None before the first.
        self._missing: int | None = None
        # None while another master leads.
        self._progress: BackupProgress | None = None

    async def run(self, recorder: Recorder, items: BackupItems | None = None) -> None:
        """Takes backups as they become due, until it is cancelled at the end of the term.

        `items` supplies the images and the data of volumes. Without it, a backup has only the snapshot.
        """
        self._items = items
        term = await self._member.election.won()
        # Preconditions for transactions, which make a write fail once this master no longer leads.
        guards = term.guards
        keys = self._keys
        # If the cluster requires authentication (`is_secure`), wait until its keyring has been created. An
        # earlier backup would be restored as a cluster without authentication.
        await keys.wait_until(lambda: keys.has_keyring or not keys.is_secure)
        backoff = Backoff(*_RETRY_BACKOFF_MS)
        try:
            while True:
                try:
                    await self._take_next(recorder, guards)
                    backoff.reset()
                except (OrchestraError, OSError) as error:
                    self._attempts["failure"] += 1
                    # Only the TimeoutError of the attempt has no message.
                    why = str(error) or f"it took more than {self._timeout_hours} h"
                    _report(
                        recorder, "Warning", "BackupFailed", f"the backup failed, and is tried again: {why}"
                    )
                    await asyncio.sleep(backoff.next_ms() / 1000)
        finally:
            self._progress = None
            self._missing = None

    async def _take_next(self, recorder: Recorder, guards: Sequence[Compare]) -> None:
        """Waits until a backup is due, takes it, and records it."""
        store = self._member.store
        before = self._progress = await load_progress(store, self._member.cluster_id, guards)
        due = await self._wait_until_due(before.taken)
        async with asyncio.timeout(self._timeout_hours * 3600):
            outcome = await self._attempt(before.series, due)
        backup = outcome.backup
        # The keyring's version changes with the cluster's keys. An Event below then asks to export them.
        version = self._keys.keyring.version
        after = replace(before, taken=backup.taken, size=backup.size, keyring_version=version)
        await save_progress(store, after, guards)
        self._progress = after
        self._attempts["success"] += 1
        self._traffic.update(asdict(outcome.traffic))
        self._missing = outcome.missing
        where = f"{self._settings.location}/{backup.name}"
        # `left_out` names the data that the settings exclude, such as "2 volumes (--backup-volumes)".
        without = f"; it is without {outcome.left_out}" if outcome.left_out else ""
        message = f"saved {where}, and restored it on trial{self._volumes_text(outcome)}{without}"
        _report(recorder, "Normal", "BackupSaved", message)
        # `warning` is why old backups were not deleted, or "".
        if outcome.warning:
            _report(recorder, "Warning", "BackupsNotPruned", f"older backups stay: {outcome.warning}")
        if version != before.keyring_version and not outcome.has_keys:
            which = "new keys" if before.keyring_version else "keys"
            advice = f"a restore needs the cluster's {which}: save them with `orchestra snapshot keys FILE`"
            _report(recorder, "Warning" if before.keyring_version else "Normal", "BackupNeedsKeys", advice)

    def _volumes_text(self, outcome: BackupOutcome) -> str:
        """Returns the part of the Event's message about the volumes."""
        if not outcome.volumes:
            return ""
        volumes = "1 volume" if outcome.volumes == 1 else f"{outcome.volumes} volumes"
        if self._settings.password_file:
            return f"; it has {volumes}, and uploaded {format_mebibytes(outcome.traffic.to_destination)}"
        return f"; it has a full, unencrypted copy of {volumes}: --backup-password-file saves only changes"

    def _restic_job(self) -> ResticJob | None:
        settings = self._settings
        if not settings.password_file:
            return None
        server = self._own_address()
        # This has the master's own certificate. It is None in a cluster without authentication.
        tls = self._keys.dial_tls(server)
        credentials = Credentials(tls.authorities, tls.certificate, tls.key) if tls else Credentials()
        return ResticJob(settings.password_file, self._restic_cache, settings.volumes, server, credentials)

    def _now(self) -> int:
        return self._clock.wall_ns() // NS_PER_SECOND

    async def _wait_until_due(self, last_taken: int) -> int:
        """Waits until a backup is due, and returns its scheduled time. All times are in Unix seconds."""
        schedule = self._settings.schedule
        while True:
            now = self._now()
            due = plan.due_time(schedule, last_taken, now)
            if due is not None:
                return due
            coming = schedule.next_after(now)
            await asyncio.sleep(min(coming - now, _SLEEP_SECONDS_MAX) if coming else _SLEEP_SECONDS_MAX)

    async def _attempt(self, series: str, due: int) -> BackupOutcome:
        settings = self._settings
        file = self._scratch / "backup"
        taken = self._now()
        size = 0
        try:
            # Unlike with `asyncio.to_thread`, a cancellation waits for the thread, so the clean-up is safe.
            await in_thread(_make_empty, self._scratch)
            async for part in self._member.snapshot_chunks():
                size += len(part)
                await in_thread(_append, file, part, size)
            await self._append_items(file, size)
            size = file.stat().st_size
            # The trial restore reads the keyring from this master's key file, so bring that file up to date.
            await self._keys.save()
            backup = plan.Backup(taken, series, size)
            # An interrupted attempt may already have stored a backup for the scheduled time `due`. The child
            # process then tests that backup, and does not store this file.
            # `location` is a local folder or an S3 bucket, and `keep` is the number of backups to keep there.
            return await run_in_child(
                BackupJob(
                    file, backup, due, settings.location, settings.keep, self._key_file, self._restic_job()
                )
            )
        finally:
            # If something cannot be removed, the next attempt fails in `_make_empty` and reports the error.
            await asyncio.to_thread(shutil.rmtree, self._scratch, ignore_errors=True)

    async def _append_items(self, file: Path, store_bytes: int) -> None:
        """Appends images and volumes to the file, as an archive (the "annex") after the store's snapshot.

        `store_bytes` is the size of that snapshot.
        """
        if self._items is None:
            return
        settings = self._settings
        archive = AnnexWriter(file)

        def write(part: ItemPart) -> None:
            # The trial restore needs room for a second copy of the snapshot.
            _check_room(file, len(part.data) + store_bytes)
            # `item` identifies the data's image or volume. `problem` is why it could not be read, or "".
            archive.write(part.item, part.data, part.problem)

        # With a password, the child process saves the volumes with restic instead.
        volumes = settings.volumes and not settings.password_file
        try:
            async with aclosing(self._items.parts(images=settings.images, volumes=volumes)) as parts:
                async for part in parts:
                    await in_thread(write, part)
        finally:
            await in_thread(archive.close)

    def add_metrics(self, metrics: Metrics) -> None:
        """Reports this master's attempts and, while it leads, the cluster's last good backup."""
        for result, count in self._attempts.items():
            metrics.counter("orchestra_backups_total", "Attempted backups.", count, result=result)
        for direction, count in self._traffic.items():
            text = "Bytes that restic has transferred for successful backups."
            metrics.counter("orchestra_backup_transferred_bytes_total", text, count, direction=direction)
        if self._missing is not None:
            text = "The volumes, images and keys that the last backup should have, but lacks."
            metrics.gauge("orchestra_backup_missing_items", text, self._missing)
        if (last := self._progress) is not None:
            name = "orchestra_backup_last_success_timestamp_seconds"
            metrics.gauge(name, "Unix time of the last successful backup, or 0.", last.taken)
            metrics.gauge("orchestra_backup_size_bytes", "The size of the last successful backup.", last.size)


def _make_empty(folder: Path) -> None:
    if folder.exists():
        shutil.rmtree(folder)
    folder.mkdir(mode=0o700)


def _append(file: Path, part: bytes, size: int) -> None:
    """Appends a chunk of the snapshot to the file, if the disk has room for it and for the trial restore.

    `size` is the file's size with this chunk. The trial restore needs as much again.
    """
    _check_room(file, len(part) + size)
    with file.open("ab") as writer:
        writer.write(part)


def _check_room(file: Path, needed: int) -> None:
    """Raises OrchestraError unless `needed` bytes can be written, and enough of the disk stays free."""
    free = shutil.disk_usage(file.parent).free
    # `DiskBudget` keeps a part of the disk in reserve, and returns the free bytes and inodes beyond it.
    usable_bytes, _ = DiskBudget(file.parent).remaining()
    spare = max(_SPARE_BYTES, free - usable_bytes)
    if free < needed + spare:
        raise OrchestraError(
            f"{file.parent}: a trial needs room for the backup, the store again, and {spare >> 20} MiB"
        )


def _report(recorder: Recorder, type_: EventType, reason: str, message: str) -> None:
    """Logs a message, and records it as an Event."""
    if type_ == "Normal":
        log.info(message)
    else:
        log.warning(message)
    # An Event needs an involvedObject. This Lease is only a placeholder for that, and is never stored.
    subject = coordination.Lease()
    subject.metadata.name = "backups"
    subject.metadata.namespace = "default"
    recorder.record(subject, type_, reason, message)
