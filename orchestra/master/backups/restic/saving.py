"""The steps of a scheduled backup that use restic: saving the keys and the volumes, and deleting old data.

`worker.py` calls them in a master's child process. A volume that cannot be saved does not fail the backup.
Instead its item in the backup's annex gets a `problem` (see `layout.py`), and no old backup is deleted.
"""

import asyncio
import json
from collections.abc import Collection
from contextlib import closing
from typing import Final

from orchestra.base.errors import OrchestraError
from orchestra.base.restic.locating import require_restic
from orchestra.client import Client
from orchestra.master.backups import plan
from orchestra.master.backups.credentials import load_password
from orchestra.master.backups.destinations import BackupDestination
from orchestra.master.backups.job import BackupJob, ResticJob, Traffic
from orchestra.master.backups.restic import layout
from orchestra.master.backups.restic.repository import Repository
from orchestra.master.backups.restic.sources import save_source
from orchestra.objects.volumes.inventory import INVENTORY_KINDS, DataSource, data_sources
from orchestra.pb import trust_v1_pb2 as trust
from orchestra.security.access.keyring.key_file import encode_keys, load_keys
from orchestra.security.access.keyring.trust import export_keyring
from orchestra.store.persistence.backup_archive import AnnexWriter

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
            objects = {kind.resource: (await client.list(kind)).items for kind in INVENTORY_KINDS}
            for source in data_sources(objects):
                if source.left_out:
                    continue
                item = layout.reference_item(source.saved)
                try:
                    async with asyncio.timeout(_VOLUME_HOURS * 3600):
                        reference = await self._save_volume(client, source)
                except (OrchestraError, OSError) as error:
                    # Only the TimeoutError has no message.
                    annex.write(item, b"", problem=str(error) or f"it took more than {_VOLUME_HOURS} h")
                else:
                    annex.write(item, layout.encode_reference(reference))

    async def _save_volume(self, client: Client, source: DataSource) -> layout.SnapshotReference:
        backup = self._job.backup
        repository = self._repository(layout.volume_repository(backup.series, source.saved))
        await repository.create_if_missing()
        snapshot, result = await save_source(repository, client, source, backup)
        # This verifies that the repository has every part of every snapshot. The gateway has read back the
        # content of each new file.
        await repository.read(["check", "--quiet", "--with-cache"])
        return layout.reference_to(repository.path, snapshot, result)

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
