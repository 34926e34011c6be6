"""The steps of a scheduled backup that use restic: saving the keys and the volumes, and deleting old data.

`worker.py` calls them in a master's child process. A volume that cannot be saved does not fail the backup.
Instead its item in the backup's annex gets a `problem` (see `layout.py`), and no old backup is deleted.
"""

import asyncio
import json
from collections.abc import Collection
from contextlib import closing
from typing import Final

from orchestra.base.errors import ApiError, OrchestraError
from orchestra.base.restic.locating import require_restic
from orchestra.client import Client
from orchestra.master.backups import plan
from orchestra.master.backups.credentials import load_password
from orchestra.master.backups.destinations import BackupDestination
from orchestra.master.backups.job import BackupJob, ResticJob, Traffic
from orchestra.master.backups.restic import layout
from orchestra.master.backups.restic.repository import Repository
from orchestra.objects.kinds import PERSISTENT_VOLUME
from orchestra.objects.volumes.backups import SavedVolume, backup_entry_for
from orchestra.pb import trust_v1_pb2 as trust
from orchestra.pb.restic_v1_pb2 import ResticTask
from orchestra.security.access.keyring.key_file import encode_keys, load_keys
from orchestra.security.access.keyring.trust import export_keyring
from orchestra.store.persistence.backup_archive import AnnexWriter

# The pauses before the further attempts for a volume whose node is reconnecting after a change of leader, or
# is copying the volume for another purpose.
_RETRY_SECONDS: Final = (1, 2, 4, 8, 15)
# The words of a node's error in the second case.
_BUSY: Final = "another copy uses"
# The limit for one volume, so that a node that hangs leaves time for the others. restic builds on the data
# that an interrupted backup has uploaded, so a volume that needs longer is completed by later backups.
_VOLUME_HOURS: Final = 8


class ResticBackup:
    """The repositories of one cluster, during one backup. The methods raise OrchestraError and OSError."""

    def __init__(self, job: BackupJob, settings: ResticJob, destination: BackupDestination) -> None:
        self._job = job
        self._settings = settings
        self._destination = destination
        self.traffic = Traffic()

    def _repository(self, path: str) -> Repository:
        program = require_restic("the leading master")
        password = load_password(self._settings.password_file)
        self._settings.cache.mkdir(mode=0o700, exist_ok=True)
        return Repository(self._destination, path, program, password, self.traffic, self._settings.cache)

    async def save(self) -> None:
        """Saves the keys and the volumes, and appends the items that refer to them to the backup's file."""
        series = self._job.backup.series
        with closing(AnnexWriter(self._job.file, keeps_items=True)) as annex:
            keys = load_keys(self._job.key_file)
            # A cluster without authentication has no keys.
            if keys is not None and keys.keyring.version:
                path = layout.keys_repository(series)
                try:
                    await self._save_keys(self._repository(path), keys)
                    annex.write(layout.KEYS_ITEM, path.encode())
                except (OrchestraError, OSError) as error:
                    annex.write(layout.KEYS_ITEM, path.encode(), problem=str(error))
            if self._settings.volumes:
                await self._save_volumes(annex)

    async def _save_keys(self, repository: Repository, keys: trust.MasterKeys) -> None:
        """Adds a snapshot if the keys have changed. The newest keys also decrypt all older backups."""
        content = encode_keys(trust.MasterKeys(keyring=export_keyring(keys.trust, keys.keyring)))
        read_newest = ["dump", "latest", layout.KEYS_FILE]
        await repository.create_if_missing()
        has_snapshots = await self._destination.sizes_below(f"{repository.path}/snapshots")
        if has_snapshots and await repository.read(read_newest) == content:
            return
        await repository.run(
            ["backup", "--quiet", "--stdin", f"--stdin-filename={layout.KEYS_FILE}"], content
        )
        if has_snapshots and await repository.read(read_newest) != content:
            raise OrchestraError(f"{repository.path} has a snapshot from the future: `restic forget` it")

    async def _save_volumes(self, annex: AnnexWriter) -> None:
        async with Client(self._settings.server, credentials=self._settings.credentials) as client:
            for volume in (await client.list(PERSISTENT_VOLUME)).items:
                # This is None if Orchestra does not store the volume's data, or is about to erase it.
                saved = backup_entry_for(volume)
                if saved is None:
                    continue
                item = layout.reference_item(saved)
                try:
                    async with asyncio.timeout(_VOLUME_HOURS * 3600):
                        reference = await self._save_volume(client, saved)
                except (OrchestraError, OSError) as error:
                    # Only the TimeoutError has no message.
                    annex.write(item, b"", problem=str(error) or f"it took more than {_VOLUME_HOURS} h")
                else:
                    annex.write(item, layout.encode_reference(reference))

    async def _save_volume(self, client: Client, saved: SavedVolume) -> layout.SnapshotReference:
        backup = self._job.backup
        repository = self._repository(layout.volume_repository(backup.series, saved))
        await repository.create_if_missing()
        # The host is not the node's name, so that `restic snapshots` groups by claim.
        task = ResticTask(host=f"{saved.claim}.{saved.namespace}", tag=backup.name, time=backup.taken)
        pauses = list(_RETRY_SECONDS)
        while True:
            try:
                snapshot, size = await repository.back_up_on_node(client, saved.volume, task)
                break
            except ApiError as error:
                if not pauses or not (error.not_done or _BUSY in error.message):
                    raise
            await asyncio.sleep(pauses.pop(0))
        # This verifies that the repository has every part of every snapshot. The gateway has read back the
        # content of each new file.
        await repository.read(["check", "--quiet", "--with-cache"])
        return layout.SnapshotReference(repository.path, snapshot, size)

    async def prune(self, kept: Collection[plan.Backup]) -> None:
        """Deletes the data that only expired backups, or attempts that have failed, refer to.

        A failure in one repository does not stop the work on the others.
        """
        folder = layout.volumes_folder(self._job.backup.series)
        problems = []
        # This includes the repositories of claims that no longer exist.
        for namespace in await self._destination.folders(folder):
            for claim in await self._destination.folders(f"{folder}/{namespace}"):
                try:
                    await self._prune(self._repository(f"{folder}/{namespace}/{claim}"), kept)
                except OrchestraError as error:
                    problems.append(f"the data of claim {namespace}/{claim}: {error}")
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
            await repository.run(["forget", "--quiet", "--prune", *unneeded])
