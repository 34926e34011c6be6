"""Takes backups on the leader: on schedule, on request, and to retry the sources that the last one lacks.

An attempt writes the store to a scratch file, without a password also the images, and a child process does
the rest. Only this loop writes the ledger.
"""

import asyncio
import secrets
import shutil
from collections import Counter
from collections.abc import Awaitable, Callable, Sequence
from contextlib import aclosing, suppress
from dataclasses import asdict, replace
from pathlib import Path
from typing import Final

from orchestra.aio.backoff import Backoff
from orchestra.aio.prometheus import Metrics
from orchestra.aio.waiting import first_of, in_thread
from orchestra.apiserver.recorder import EventType, Recorder
from orchestra.base.clock import Clock
from orchestra.base.errors import ApiError, NotFound, OrchestraError
from orchestra.base.log import get_logger
from orchestra.base.system.disk_space import format_mebibytes
from orchestra.base.units import NS_PER_SECOND
from orchestra.client.credentials import Credentials
from orchestra.features.backups.api.service import BackupsService
from orchestra.features.backups.control import plan, progress
from orchestra.features.backups.control.backup_file.scratch import append_chunk, check_room, make_empty
from orchestra.features.backups.control.job import (
    BackupJob,
    BackupOutcome,
    MasterAccess,
    ResticJob,
    Traffic,
    run_in_child,
)
from orchestra.features.backups.control.ledger import entries, turns
from orchestra.features.backups.control.ledger.problems import find_problems
from orchestra.features.backups.control.progress import BackupProgress
from orchestra.features.backups.control.settings import BackupSettings
from orchestra.features.backups.model.inventory import data_sources
from orchestra.objects.kinds import CONFIG_MAP, NODE
from orchestra.objects.volumes.backups import LACKS_DATA
from orchestra.objects.volumes.folder_records import RECORDS
from orchestra.pb import coordination
from orchestra.pb.backups_v1_pb2 import ItemPart
from orchestra.pb.ledger_v1_pb2 import Activity, BackUpRequest, Ledger, Source
from orchestra.security.access.keyring.master_keys import MasterKeys
from orchestra.security.pki.encryption import KEY_BYTES
from orchestra.store.kv.contract import Store, StoreUnavailable
from orchestra.store.mvcc.model import Compare
from orchestra.store.persistence.backup_archive import DataArchiveWriter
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
# Progress is published this often. Each time is a write to the store.
_ACTIVITY_SECONDS = 3
_LOOK_SECONDS: Final = 5


class ScheduledBackups:
    """Takes the scheduled backups of one master. One instance serves all its terms of leadership.

    `own_address` returns the address at which this machine reaches the master's API.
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
        self._items: BackupsService | None = None
        self._timeout_hours = _LARGE_ATTEMPT_HOURS if settings.images or settings.volumes else _ATTEMPT_HOURS
        self._attempts = {"success": 0, "failure": 0}
        # The bytes that this master's successful backups have transferred for restic, by direction.
        self._traffic = Counter(asdict(Traffic()))
        # None while another master leads.
        self._progress: BackupProgress | None = None
        self._ledger = Ledger()
        self._guards: Sequence[Compare] = ()
        self._activity = Activity()
        self._backoff = Backoff(*_RETRY_BACKOFF_MS)
        # Whether this attempt has begun to save sources, and how many such attempts failed in a row.
        self._has_paused_pods = False
        self._costly_failures = 0
        # Is called once the old passwords open nothing.
        self.on_password_changed: Callable[[], Awaitable[None]] | None = None

    async def run(self, recorder: Recorder, items: BackupsService | None = None) -> None:
        """Takes backups until it is cancelled at the end of the term. `items` supplies the images."""
        self._items = items
        self._guards = (await self._member.election.won()).guards
        keys = self._keys
        # A backup from before the keyring's creation would be restored as a cluster without authentication.
        await keys.wait_until(lambda: keys.has_keyring or not keys.is_secure)
        try:
            while True:
                try:
                    await self._take_next(recorder)
                except OrchestraError as error:
                    # The store has refused a record. The destination still has any backup that was taken.
                    self._report_failure(recorder, str(error))
                    await asyncio.sleep(self._backoff.next_ms() / 1000)
        finally:
            self._progress = None

    async def _take_next(self, recorder: Recorder) -> None:
        """Waits until an attempt is due, makes it, and records it."""
        store = self._member.store
        before = await progress.load_progress(store, self._member.cluster_id, self._guards)
        self._ledger = await progress.read_ledger(store, self._member.cluster_id)
        self._progress = before
        if not self._ledger.image_key:
            # It is stored before its first use, so that an interrupted upload can continue.
            self._ledger.image_key = secrets.token_bytes(KEY_BYTES)
            await progress.save_result(store, before, self._ledger, self._guards)
        if self._items is not None:
            self._items.series = before.series
        if await progress.read_activity(store) is not None:
            await progress.save_activity(store, None, self._guards)
        job, ticket = await self._wait_for_job(before)
        try:
            outcome = await self._run_job(job)
        except (OrchestraError, OSError) as error:
            self._ledger.answered_ticket = ticket
            # Only the TimeoutError of the attempt has no message.
            await self._fail(
                recorder, job, before, str(error) or f"it took more than {self._timeout_hours} h"
            )
            return
        if outcome is None:
            return
        after = before
        if outcome.is_stored:
            # A retry does not count for the schedule.
            taken = before.taken if job.retried else outcome.backup.taken
            after = replace(
                before, taken=taken, size=outcome.backup.size, keyring_version=self._keys.keyring.version
            )
        ledger = outcome.ledger
        if job.password_change and not ledger.password_failure and self.on_password_changed:
            await self.on_password_changed()
            self._settings = replace(self._settings, password_change=None)
        ledger.synced = after.taken
        ledger.answered_ticket = ticket
        ledger.failure = ""
        ledger.last_was_retry = bool(job.retried)
        await progress.save_result(store, after, ledger, self._guards)
        self._progress = after
        self._ledger = ledger
        self._backoff.reset()
        self._costly_failures = 0
        self._traffic.update(asdict(outcome.traffic))
        if outcome.is_stored:
            self._report_saved(recorder, outcome, before)
        self._report_changes(recorder, job)

    async def _wait_for_job(self, last: BackupProgress) -> tuple[BackupJob, int]:
        """Returns the next job once it is due, and the ticket of the last request before it."""
        while True:
            ticket, request = await progress.read_request(self._member.store, self._ledger)
            await self._notice_returned_nodes()
            if self._items is not None and await _note_returned(self._ledger, self._items):
                await progress.save_result(self._member.store, last, self._ledger, self._guards)
            now = self._now()
            if job := self._due_job(last, request, now):
                return job, ticket
            times = [turns.retry_time(each, now) for each in self._ledger.sources if each.error]
            latest = now + _SLEEP_SECONDS_MAX
            await self._sleep(min(latest, self._settings.schedule.next_after(now) or latest, *times) - now)

    async def _notice_returned_nodes(self) -> None:
        if self._items is not None:
            for name in {each.node for each in self._ledger.sources if each.node and each.failures > 1}:
                with suppress(NotFound):
                    node = await self._items.objects.get(NODE, "", name)
                    turns.end_backoff(self._ledger, node, self._now())

    async def _sleep(self, seconds: float) -> None:
        """Sleeps, unless a user asks for a backup or restores a folder that the last one lacks."""
        store = self._member.store
        request = progress.wait_for_request(store, self._ledger)
        await first_of(asyncio.sleep(seconds), request, _wait_for_records(self._ledger, store))

    def _due_job(self, last: BackupProgress, request: BackUpRequest | None, now: int) -> BackupJob | None:
        ledger = self._ledger
        schedule = self._settings.schedule
        newest = ledger.backups[-1].taken if ledger.backups else last.taken
        job = self._job(plan.Backup(plan.time_for_next(newest, now), last.series))
        due = plan.due_time(schedule, last.taken, now)
        if request is not None:
            return replace(job, request=request, is_by_hand=not due)
        if ledger.failure:
            return replace(job, due=last.taken + 1 if due is None else due, is_by_hand=due is None)
        if ledger.synced != last.taken:
            return replace(job, is_survey=True)
        if due is None and (not ledger.backups or ledger.destination.location != str(job.location)):
            return job
        if retried := turns.to_retry(ledger, now, is_round_due=due is not None):
            next_round = due or schedule.next_after(now) or now
            return replace(job, retried=frozenset(map(entries.saved_as, retried)), next_round=next_round)
        return None if due is None else replace(job, due=due)

    async def _run_job(self, job: BackupJob) -> BackupOutcome | None:
        """Returns None if a user's request has interrupted a retry, which might have taken hours."""
        outcome = None

        async def attempt() -> None:
            nonlocal outcome
            async with asyncio.timeout(self._timeout_hours * 3600):
                outcome = await self._attempt(job)

        self._has_paused_pods = False
        self._activity = Activity(step="saving the store")
        requests = [progress.wait_for_request(self._member.store, self._ledger)] if job.retried else []
        await first_of(attempt(), self._publish_activity(), *requests)
        return outcome

    def _on_activity(self, activity: Activity) -> None:
        self._activity = activity
        self._has_paused_pods |= bool(activity.source)

    async def _publish_activity(self) -> None:
        published = None
        while True:
            current = self._activity
            if current != published:
                stamped = Activity(changed=self._now())
                stamped.MergeFrom(current)
                # A store that is full or overloaded must still be backed up.
                with suppress(StoreUnavailable):
                    await progress.save_activity(self._member.store, stamped, self._guards)
                    published = current
            await asyncio.sleep(_ACTIVITY_SECONDS)

    async def _fail(self, recorder: Recorder, job: BackupJob, last: BackupProgress, why: str) -> None:
        """Records an attempt that has stored nothing, and waits out the back-off."""
        self._report_failure(recorder, why)
        ledger = self._ledger
        for source in ledger.sources:
            if entries.saved_as(source) in job.retried:
                entries.note_failure(source, why, self._now())
        if not job.retried:
            ledger.failure = entries.shortened(why)
        await progress.save_result(self._member.store, last, ledger, self._guards)
        seconds = self._backoff.next_ms() / 1000
        if self._has_paused_pods and not job.retried:
            self._costly_failures += 1
            seconds = turns.retry_delay(self._costly_failures)
        now = self._now()
        coming = self._settings.schedule.next_after(now)
        await self._sleep(min(seconds, coming - now) if coming else seconds)

    def _report_failure(self, recorder: Recorder, why: str) -> None:
        self._attempts["failure"] += 1
        _report(recorder, "Warning", "BackupFailed", f"the backup failed, and is tried again: {why}")

    def _report_saved(self, recorder: Recorder, outcome: BackupOutcome, before: BackupProgress) -> None:
        self._attempts["success"] += 1
        where = f"{self._settings.location}/{outcome.backup.name}"
        without = f"; it is without {outcome.left_out}" if outcome.left_out else ""
        message = f"saved {where}, and restored it on trial{self._volumes_text(outcome)}{without}"
        _report(recorder, "Normal", "BackupSaved", message)
        if outcome.warning:
            _report(recorder, "Warning", "BackupsNotPruned", f"older backups stay: {outcome.warning}")
        if self._keys.keyring.version != before.keyring_version and not outcome.has_keys:
            which = "new keys" if before.keyring_version else "keys"
            advice = f"a restore needs the cluster's {which}: save them with `orchestra snapshot keys FILE`"
            _report(recorder, "Warning" if before.keyring_version else "Normal", "BackupNeedsKeys", advice)

    def _report_changes(self, recorder: Recorder, job: BackupJob) -> None:
        """Logs the problems that a job has found, and the repositories that it has repaired."""
        schedule = self._settings.schedule
        now = self._now()
        known = {each.id for each in find_problems(job.ledger, None, schedule, now)}
        for problem in find_problems(self._ledger, None, schedule, now):
            if problem.id not in known:
                log.warning(problem.text)
        for source in self._ledger.sources:
            if source.repaired == job.backup.taken:
                message = f"the backups of {source.description} were damaged, and are sound again"
                _report(recorder, "Warning", "BackupRepaired", message)

    def _volumes_text(self, outcome: BackupOutcome) -> str:
        """Returns the part of the Event's message about the volumes."""
        if not outcome.volumes:
            return ""
        volumes = "1 volume" if outcome.volumes == 1 else f"{outcome.volumes} volumes"
        if self._settings.has_password:
            return f"; it has {volumes}, and uploaded {format_mebibytes(outcome.traffic.to_destination)}"
        return f"; it has a full, unencrypted copy of {volumes}: --backup-password-file saves only changes"

    def _job(self, backup: plan.Backup) -> BackupJob:
        """Returns the job for a new round that no stored backup can stand in for."""
        settings = self._settings
        server = self._own_address()
        # This has the master's own certificate. It is None in a cluster without authentication.
        tls = self._keys.dial_tls(server)
        credentials = Credentials(tls.authorities, tls.certificate, tls.key) if tls else Credentials()
        restic = None
        if settings.has_password:
            restic = ResticJob(
                settings.password_file,
                self._restic_cache,
                settings.volumes,
                server,
                credentials,
                settings.password,
                settings.images,
            )
        return BackupJob(
            self._scratch / "backup",
            backup,
            due=backup.taken,
            location=settings.location,
            keep=settings.keep,
            key_file=self._key_file,
            restic=restic,
            full_copies=MasterAccess(server, credentials) if settings.volumes and not restic else None,
            ledger=self._ledger,
            keep_deleted_seconds=settings.keep_deleted_seconds,
            keep_periods=settings.keep_periods,
            master=self._member.name,
            password_change=settings.password_change,
        )

    def _now(self) -> int:
        return self._clock.wall_ns() // NS_PER_SECOND

    async def _attempt(self, job: BackupJob) -> BackupOutcome:
        try:
            # Unlike with `asyncio.to_thread`, a cancellation waits for the thread, so the clean-up is safe.
            await in_thread(make_empty, self._scratch)
            if not job.is_survey:
                size = 0
                async for part in self._member.snapshot_chunks():
                    size += len(part)
                    await in_thread(append_chunk, job.file, part, size)
                await self._append_images(job.file, size)
                # The trial restore reads the keyring from this master's key file.
                await self._keys.save()
            return await run_in_child(job, self._on_activity)
        finally:
            # If something cannot be removed, the next attempt fails in `make_empty` and reports the error.
            await asyncio.to_thread(shutil.rmtree, self._scratch, ignore_errors=True)

    async def _append_images(self, file: Path, store_bytes: int) -> None:
        if self._items is None or self._settings.has_password:
            return
        archive = DataArchiveWriter(file)

        def write(part: ItemPart) -> None:
            # The trial restore needs room for a second copy of the snapshot.
            check_room(file, len(part.data) + store_bytes)
            archive.write(part.item, part.data, part.problem)

        try:
            async with aclosing(self._items.parts(images=self._settings.images, volumes=False)) as parts:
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
        ledger = self._ledger
        if self._progress is not None and ledger.backups:
            missing = len(ledger.backups[-1].lacks) + sum(bool(source.error) for source in ledger.sources)
            text = "The volumes, images and keys that the last backup should have, but lacks."
            metrics.gauge("orchestra_backup_missing_items", text, missing)
        if (last := self._progress) is not None:
            name = "orchestra_backup_last_success_timestamp_seconds"
            metrics.gauge(name, "Unix time of the last successful backup, or 0.", last.taken)
            metrics.gauge("orchestra_backup_size_bytes", "The size of the last backup's file.", last.size)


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


def _lacking(ledger: Ledger) -> list[Source]:
    return [each for each in ledger.sources if each.type == "folder" and LACKS_DATA in each.error]


async def _note_returned(ledger: Ledger, items: BackupsService) -> bool:
    """Rewords the errors of such folders, and makes their retries due. Returns whether there are any.

    Until the next attempt, which may be hours away, `status` would otherwise advise a restore over good data.
    """
    lacking = {entries.saved_as(each): each for each in _lacking(ledger)}
    if not lacking:
        return False
    has_changed = False
    for data in await asyncio.to_thread(data_sources, await items.inventory_objects()):
        if source := lacking.get(data.saved):
            # The next attempt reports a node that does not answer.
            with suppress(ApiError, TimeoutError):
                async with asyncio.timeout(_LOOK_SECONDS):
                    if not (await items.look(data)).missing:
                        source.error = "its data was missing then"
                        source.tried = 0
                        has_changed = True
    return has_changed


async def _wait_for_records(ledger: Ledger, store: Store) -> None:
    """Returns when the records of a folder that lacks its data may have changed, as in a restore."""

    async def wait(namespace: str) -> None:
        with store.watch(CONFIG_MAP.key(namespace, RECORDS).encode()) as watch:
            await anext(watch)

    await first_of(asyncio.Event().wait(), *map(wait, {each.namespace for each in _lacking(ledger)}))
