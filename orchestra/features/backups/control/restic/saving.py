"""The steps of a scheduled backup that use restic: saving the keys and a source, and deleting old data."""

import asyncio
import json
import time
from collections.abc import AsyncGenerator, Collection
from contextlib import aclosing, closing
from dataclasses import replace
from functools import cached_property
from typing import Final

from orchestra.base.errors import ApiError, OrchestraError
from orchestra.client import Client
from orchestra.features.backups.control import plan
from orchestra.features.backups.control.destinations import BackupDestination
from orchestra.features.backups.control.job import BackupJob, ResticJob, Traffic
from orchestra.features.backups.control.ledger import entries
from orchestra.features.backups.control.restic import layout, scrubbing
from orchestra.features.backups.control.restic.browsing import read_newest_keys
from orchestra.features.backups.control.restic.repository import OnProgress, Repository, volume_repositories
from orchestra.features.backups.control.survey import SHORT_ID_CHARS
from orchestra.features.backups.restic.keys import Password
from orchestra.features.backups.restic.locating import require_restic
from orchestra.features.backups.restic.running import ResticFailed
from orchestra.objects.kinds import NODE
from orchestra.objects.pods.readiness import is_ready
from orchestra.objects.volumes.backups import DataSource
from orchestra.pb import trust_v1_pb2 as trust
from orchestra.pb.backups_v1_pb2 import VolumeInput
from orchestra.pb.copies_v1_pb2 import CopyResult
from orchestra.pb.ledger_v1_pb2 import Ledger, Source
from orchestra.pb.restic_v1_pb2 import Progress, ResticTask
from orchestra.security.access.keyring.key_file import encode_keys, load_keys
from orchestra.security.access.keyring.trust import export_keyring
from orchestra.store.persistence.backup_archive import DataArchiveWriter

# The time for reviewing the repositories of deleted data, in one backup.
_REVIEW_SECONDS: Final = 30 * 60
# The pauses before the further attempts for a volume whose node is reconnecting after a change of leader, or
# is copying the volume for another purpose.
_RETRY_SECONDS: Final = (1, 2, 4, 8, 15)
# The words of a node's error in the second case.
_BUSY: Final = "another copy uses"
_PROGRESS_BYTES: Final = 4 << 20


class ResticBackup:
    """The repositories of one cluster, during one backup. The methods raise OrchestraError and OSError."""

    def __init__(
        self, job: BackupJob, settings: ResticJob, destination: BackupDestination, ledger: Ledger
    ) -> None:
        self._ledger = ledger
        self._job = job
        self._settings = settings
        self._destination = destination
        self.traffic = Traffic()

    @cached_property
    def _password(self) -> Password:
        return Password(self._settings.read_password())

    @cached_property
    def _restic_problem(self) -> str:
        """Why this master has no restic, or "". A job tries only once to download it."""
        try:
            require_restic(f"master {self._job.master}" if self._job.master else "the leading master")
        except OrchestraError as error:
            return str(error)
        return ""

    def _repository(self, path: str) -> Repository:
        if self._restic_problem:
            raise OrchestraError(self._restic_problem)
        self._settings.cache.mkdir(mode=0o700, exist_ok=True)
        return Repository(self._destination, path, self._password, self.traffic, self._settings.cache)

    def _path_of(self, source: Source) -> str:
        return layout.volume_repository(self._job.backup.series, entries.saved_as(source))

    async def save_keys(self) -> None:
        """Saves the keys, and appends the item that refers to them to the backup's file."""
        keys = load_keys(self._job.key_file)
        # A cluster without authentication has no keys.
        if keys is None or not keys.keyring.version:
            return
        path = layout.keys_repository(self._job.backup.series)
        problem = ""
        try:
            # Without a cache, reading the keys proves that the destination has all that this takes.
            await self._save_keys(replace(self._repository(path), cache=None), keys)
        except (OrchestraError, OSError) as error:
            problem = str(error)
        with closing(DataArchiveWriter(self._job.file, keeps_items=True)) as archive:
            archive.write(layout.KEYS_ITEM, path.encode(), problem)

    async def _save_keys(self, repository: Repository, keys: trust.MasterKeys) -> None:
        """Adds a snapshot if the keys have changed. The newest keys also decrypt all older backups."""
        content = encode_keys(trust.MasterKeys(keyring=export_keyring(keys.trust, keys.keyring)))
        await repository.create_if_missing()
        has_snapshots = await self._destination.sizes_below(f"{repository.path}/snapshots")
        if has_snapshots and await read_newest_keys(repository) == content:
            return
        await repository.run(
            ["backup", "--quiet", "--stdin", f"--stdin-filename={layout.KEYS_FILE}"], content
        )
        if has_snapshots and await read_newest_keys(repository) != content:
            raise OrchestraError(f"{repository.path} has a snapshot from the future: `restic forget` it")

    async def save(
        self, client: Client, data: DataSource, source: Source, on_progress: OnProgress
    ) -> layout.SnapshotReference:
        """Adds a snapshot of a source. Damage to its repository is recorded in `source`, and healed."""
        backup = self._job.backup
        repository = self._repository(self._path_of(source))
        if not self._job.retried or source.failures == 1:
            await self._review(repository, source)
        await repository.create_if_missing()
        # An emptied source cannot supply the data again, so its damaged files are better than none.
        is_healing = source.HasField("damage") and not (source.damage.files and entries.is_emptied(source))
        if is_healing:
            # Most of a damaged file still restores, which matters most when the node is lost.
            if data.node and not is_ready(await client.get(NODE, "", data.node)):
                raise OrchestraError("its node is not ready")
            await scrubbing.set_damaged_files_aside(repository, source)
        await repository.repair_index(only_if_interrupted=not is_healing)
        snapshot, result = await save_source(repository, client, data, backup, on_progress)
        if is_healing and result.unreadable:
            # restic reports the files that it had to store again like those that it could not read.
            snapshot, result = await save_source(repository, client, data, backup, on_progress)
        # After healing, the index lists only data that exists. So a fault is then in an older snapshot.
        if not await self._check(repository, source) and not is_healing:
            raise OrchestraError(source.damage.text)
        return layout.reference_to(repository.path, snapshot, result)

    async def _review(self, repository: Repository, source: Source) -> None:
        """Forgets the copies whose snapshots have vanished, and reads a share of the others."""
        now = self._job.backup.taken
        listed = await self._destination.sizes_below(f"{repository.path}/snapshots")
        present = {"", *(name[:SHORT_ID_CHARS] for name in listed)}
        good = entries.last_good(source)
        if good and good.snapshot not in present:
            entries.note_loss(self._ledger, f"has lost the last good backup of {source.description}", now)
        entries.remove_where(source.copies, lambda copy: copy.snapshot not in present)
        if listed:
            await scrubbing.scrub(repository, source, now)
        elif not await repository.exists():
            source.ClearField("damage")

    async def _check(self, repository: Repository, source: Source) -> bool:
        """Returns whether the repository has every part of every snapshot."""
        try:
            await repository.read(["check", "--quiet", "--with-cache"])
        except ResticFailed as error:
            if not source.HasField("damage"):
                scrubbing.note_damage(source, entries.shortened(str(error)))
            return False
        if source.HasField("damage") and not source.damage.files:
            source.ClearField("damage")
            source.repaired = self._job.backup.taken
        return True

    async def review_unsaved(self) -> None:
        """Verifies the repositories of the sources that backups no longer include."""
        deadline = time.monotonic() + _REVIEW_SECONDS
        for source in sorted(self._ledger.sources, key=lambda each: each.scrubbed):
            is_unsaved = source.gone_since or not self._settings.volumes
            if is_unsaved and any(copy.snapshot for copy in source.copies) and time.monotonic() < deadline:
                repository = self._repository(self._path_of(source))
                await self._review(repository, source)
                if any(copy.snapshot for copy in source.copies):
                    await self._check(repository, source)

    async def delete_abandoned(self) -> None:
        """Deletes the repositories whose first upload has not ended, and will not be continued."""
        # One that has lost its snapshots looks the same, and `restic recover` may still save its data.
        if self._job.backup.taken < self._ledger.destination.loss_time + self._job.keep_deleted_seconds:
            return
        needed = {
            self._path_of(source)
            for source in self._ledger.sources
            if source.copies or (self._settings.volumes and not source.gone_since)
        }
        for path in (await volume_repositories(self._destination, self._job.backup.series)).values():
            if path not in needed and not await self._destination.sizes_below(f"{path}/snapshots"):
                repository = self._repository(path)
                if await repository.exists():
                    await repository.delete()

    async def prune(self, kept: Collection[plan.Backup]) -> None:
        """Deletes the data that only expired backups, or attempts that have failed, refer to.

        A failure in one repository does not stop the work on the others.
        """
        problems = []
        # Pruning would discard what an interrupted attempt has uploaded.
        unfinished = {self._path_of(source) for source in self._ledger.sources if source.error}
        for name, path in (await volume_repositories(self._destination, self._job.backup.series)).items():
            if path in unfinished:
                continue
            try:
                await self._prune(self._repository(path), kept)
            except OrchestraError as error:
                problems.append(f"the data of {name}: {error}")
        if problems:
            raise OrchestraError("; ".join(problems[:5]))

    async def _prune(self, repository: Repository, kept: Collection[plan.Backup]) -> None:
        if not await repository.exists():
            return
        try:
            listed = json.loads(await repository.read(["snapshots", "--json"]))
            tags_by_snapshot = {each["id"]: each.get("tags") or [] for each in listed or []}
        except (ValueError, KeyError, TypeError) as error:
            raise OrchestraError("restic's list of snapshots cannot be read") from error
        unneeded = plan.unneeded_snapshots(self._job.backup, kept, tags_by_snapshot)
        if unneeded and len(unneeded) == len(
            await self._destination.sizes_below(f"{repository.path}/snapshots")
        ):
            await repository.delete()
        elif unneeded:
            # restic refuses to prune while a snapshot lacks data.
            damaged = (self._path_of(each) for each in self._ledger.sources if each.HasField("damage"))
            prune = () if repository.path in damaged else ("--prune",)
            await repository.run(["forget", "--quiet", *prune, *unneeded])


async def save_source(
    repository: Repository,
    client: Client,
    source: DataSource,
    backup: plan.Backup,
    on_progress: OnProgress | None = None,
) -> tuple[str, CopyResult]:
    """Adds a restic snapshot. Returns its ID, and the node's result. Raises: OrchestraError, OSError."""
    saved = source.saved
    # The host is not the node's name, so that `restic snapshots` groups by claim.
    task = ResticTask(host=f"{saved.claim}.{saved.namespace}", tag=backup.name, time=backup.taken)
    pauses = list(_RETRY_SECONDS)
    while True:
        try:
            if source.type == "dump":
                return await _save_dump(repository, client, saved.item, task, on_progress)
            target = VolumeInput(volume=saved.volume, host_folder=source.folder)
            return await repository.back_up_on_node(client, target, task, on_progress)
        except ApiError as error:
            if not pauses or not (error.not_done or _BUSY in error.message):
                raise
        await asyncio.sleep(pauses.pop(0))


async def _save_dump(
    repository: Repository, client: Client, item: str, task: ResticTask, on_progress: OnProgress | None
) -> tuple[str, CopyResult]:
    result = CopyResult()

    async def chunks() -> AsyncGenerator[bytes, None]:
        reported = 0
        async with aclosing(client.backup_items(images=False, volumes=True, only=item)) as parts:
            async for part in parts:
                if part.item != item:
                    break
                if part.problem:
                    raise OrchestraError(part.problem)
                result.size += len(part.data)
                repository.traffic.from_nodes += len(part.data)
                if on_progress and result.size >= reported + _PROGRESS_BYTES:
                    reported = result.size
                    on_progress(Progress(done_bytes=reported))
                yield part.data
        if not result.size:
            raise OrchestraError("its workload has no dump command any more")

    async with aclosing(chunks()) as output:
        return await repository.back_up_dump(output, task), result
