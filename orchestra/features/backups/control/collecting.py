"""Adds the sources to a backup's file, one after the other, as full copies or as references to restic.

A source that cannot be saved does not fail the backup: its item gets a `problem`. A retry saves only some
sources, and takes over the others' items from the backup before it, so that its file restores everything.
"""

import asyncio
import time
from collections.abc import Callable, Mapping
from contextlib import aclosing, closing
from typing import Final

from orchestra.base.errors import OrchestraError
from orchestra.client import Client
from orchestra.features.backups.control import plan, survey
from orchestra.features.backups.control.backup_file.scratch import NoRoom, check_room
from orchestra.features.backups.control.destinations import BackupDestination
from orchestra.features.backups.control.job import BackupJob
from orchestra.features.backups.control.ledger import entries, turns
from orchestra.features.backups.control.restic import layout
from orchestra.features.backups.control.restic.repository import OnProgress
from orchestra.features.backups.control.restic.saving import ResticBackup
from orchestra.features.backups.model.inventory import INVENTORY_KINDS, data_sources
from orchestra.objects.printers.ages import human_duration
from orchestra.objects.volumes.backups import DataSource, SavedVolume
from orchestra.pb.ledger_v1_pb2 import Activity, Ledger, Source
from orchestra.pb.restic_v1_pb2 import Progress
from orchestra.store.persistence.backup_archive import DataArchive, DataArchiveWriter, snapshot_length
from orchestra.store.persistence.disk import SystemDisk

# A restic that hangs still renews its lock, so fewer uploaded bytes than this are no progress.
_PROGRESS_BYTES: Final = 1 << 20
_CONCURRENT_LOOKS_MAX: Final = 8
_LOOK_SECONDS: Final = 15


class Collector:
    """Saves the sources of one job, and records the attempts in the ledger."""

    def __init__(
        self,
        job: BackupJob,
        ledger: Ledger,
        destination: BackupDestination,
        restic: ResticBackup | None,
        client: Client,
        on_activity: Callable[[Activity], None],
    ) -> None:
        self._job = job
        self._ledger = ledger
        self._destination = destination
        self._restic = restic
        self._client = client
        self._on_activity = on_activity
        self._archive = DataArchiveWriter(job.file, keeps_items=True)
        # The trial restore needs this much room.
        self._store_bytes = snapshot_length(SystemDisk(), job.file) or job.file.stat().st_size
        self._earlier_file = job.file.with_name("earlier")
        self._deadline = time.monotonic() + turns.JOB_SECONDS
        self._failed: list[Source] = []

    async def collect(self) -> bool:
        """Returns False for a retry that has saved nothing. Raises: OrchestraError, OSError."""
        job = self._job
        all_data = await self._all_data()
        inventory = {data.saved: data for data in all_data if not data.left_out}
        sources = entries.enroll(self._ledger, inventory)
        stopped = {data.saved for data in all_data if entries.is_stopped(data)}
        entries.mark_gone(self._ledger, inventory, job.backup.taken, stopped)
        for saved, data in inventory.items():
            source = sources[saved]
            source.description = entries.shortened(data.description)
            source.node = data.node
            source.is_unclaimed = data.is_unclaimed
            source.title = entries.shortened(data.title)
        taken_over = {}
        if job.retried and self._ledger.backups:
            earlier, _ = await survey.stored_items(self._destination, self._previous, self._earlier_file)
            taken_over = {
                saved: data
                for saved, data in earlier.items()
                if saved in inventory and saved not in job.retried
            }
        chosen = sorted(
            (saved for saved in inventory if saved not in taken_over),
            key=lambda saved: turns.order(sources[saved]),
        )
        has_saved = False
        with closing(self._archive):
            for number, saved in enumerate(chosen, 1):
                if await self._take_turn(inventory[saved], sources[saved], f"{number} of {len(chosen)}"):
                    has_saved = True
                else:
                    self._write_problem(saved, sources[saved].error)
            if has_saved:
                await self._take_over(taken_over)
        return has_saved or not job.retried

    @property
    def _previous(self) -> plan.Backup:
        newest = self._ledger.backups[-1]
        return plan.Backup(newest.taken, self._job.backup.series, newest.size)

    async def _all_data(self) -> list[DataSource]:
        objects = {kind.resource: (await self._client.list(kind)).items for kind in INVENTORY_KINDS}
        inventory = data_sources(objects)
        folders = [each for each in inventory if each.folder and each.folder.nodes and not each.left_out]
        turns_to_look = asyncio.Semaphore(_CONCURRENT_LOOKS_MAX)
        answers = await asyncio.gather(*(self._why_no_data(each, turns_to_look) for each in folders))
        self._ledger.ClearField("absences")
        for data, why in zip(folders, answers, strict=True):
            if why:
                self._ledger.absences[entries.absence_key(data)] = why
        return entries.with_absences(inventory, self._ledger)

    async def _why_no_data(self, data: DataSource, turn: asyncio.Semaphore) -> str:
        assert data.folder is not None
        try:
            async with turn, asyncio.timeout(_LOOK_SECONDS):
                return (await self._client.has_folder(data.folder)).why_no_data
        except (OrchestraError, TimeoutError):
            # If the folder was there last time, saving it reports the error.
            return self._ledger.absences.get(entries.absence_key(data), "")

    async def _take_turn(self, data: DataSource, source: Source, position: str) -> bool:
        """Returns whether the source was saved. Otherwise `source.error` has the reason."""
        job = self._job
        if source.is_unfinished and not job.retried:
            return False
        began = time.monotonic()
        if why := turns.foreseen_failure(source, self._failed):
            entries.note_failure(source, why, int(time.time()))
            return False
        if began >= self._deadline:
            entries.note_failure(source, "the other data has used up the backup's time", int(time.time()))
            return False
        until_next_round = job.next_round - int(time.time()) if job.retried else None
        seconds = turns.turn_seconds(
            source, can_resume=self._restic is not None, until_next_round=until_next_round
        )

        def on_progress(progress: Progress) -> None:
            step = f"saving {data.description} ({position})"
            done = progress.done_bytes
            total = progress.total_bytes
            self._on_activity(
                Activity(step=step, source=entries.name_of(source), done_bytes=done, total_bytes=total)
            )

        on_progress(Progress())
        uploaded = self._uploaded
        limit = asyncio.timeout(min(seconds, self._deadline - began))
        try:
            async with limit:
                await self._save(data, source, on_progress)
        except NoRoom:
            raise
        except (OrchestraError, OSError) as error:
            entries.note_failure(source, str(error) or "no answer in time", int(time.time()))
            self._failed.append(source)
            if limit.expired():
                source.timeouts += 1
                source.is_unfinished = self._uploaded > uploaded + _PROGRESS_BYTES
                too_long = f"it took more than {human_duration(int(time.monotonic() - began))}"
                source.error = "its upload takes longer, and goes on" if source.is_unfinished else too_long
            return False
        source.seconds = int(time.monotonic() - began)
        return True

    @property
    def _uploaded(self) -> int:
        return self._restic.traffic.to_destination if self._restic else 0

    async def _save(self, data: DataSource, source: Source, on_progress: OnProgress) -> None:
        if self._restic is not None:
            reference = await self._restic.save(self._client, data, source, on_progress)
            self._write(layout.reference_item(data.saved), layout.encode_reference(reference))
            return
        progress = Progress()
        is_found = False
        async with aclosing(
            self._client.backup_items(images=False, volumes=True, only=data.saved.item)
        ) as parts:
            async for part in parts:
                if part.problem:
                    raise OrchestraError(part.problem)
                is_found = True
                self._write(part.item, part.data)
                progress.done_bytes += len(part.data)
                on_progress(progress)
        if not is_found:
            raise OrchestraError("it was deleted during the backup")

    def _write(self, item: str, content: bytes) -> None:
        check_room(self._job.file, len(content) + self._store_bytes)
        self._archive.write(item, content)

    def _write_problem(self, saved: SavedVolume, problem: str) -> None:
        self._archive.write(layout.reference_item(saved) if self._restic else saved.item, b"", problem)

    async def _take_over(self, volumes: Mapping[SavedVolume, layout.VolumeInBackup]) -> None:
        full_copies: set[str] = set()
        for saved, data in volumes.items():
            if data.problem:
                self._write_problem(saved, data.problem)
            elif data.reference:
                self._write(layout.reference_item(saved), layout.encode_reference(data.reference))
            else:
                full_copies.update((saved.item, saved.result_item))
        if not full_copies:
            return
        async with survey.fetched(self._destination, self._previous, self._earlier_file) as file:
            with closing(DataArchive(SystemDisk(), file)) as earlier:
                for name in (item.name for item in earlier.items() if item.name in full_copies):
                    self._write(name, b"")
                    for chunk in earlier.chunks(name):
                        self._write(name, chunk)
