"""Keeps the parts that backups need in the destination, and deletes the others.

The destination's listing is the only record of which parts exist, so an interrupted upload continues by
itself. A deposed leader's job may still be running, so each job first writes its name to the *owner file*.
It deletes a part only while it is the owner. Its own backup counts only if it was still the owner after
storing the backup's file, since any later owner then sees that file.

The methods raise OrchestraError and OSError.
"""

import secrets
import zlib
from collections.abc import Callable, Collection, Iterable, Mapping
from contextlib import closing
from typing import Final

from orchestra.base.errors import OrchestraError
from orchestra.features.backups.control import plan
from orchestra.features.backups.control.backup_file import encryption
from orchestra.features.backups.control.backup_file.outline import StoredContent, fetch_outline
from orchestra.features.backups.control.destinations import BackupDestination, LocalFolder, write_verified
from orchestra.features.backups.control.job import BackupJob, Traffic
from orchestra.features.backups.control.ledger import entries
from orchestra.features.backups.control.parts import image_layout, store_layout
from orchestra.features.backups.control.restic.scrubbing import CYCLE_SECONDS, SHARE_BYTES_MAX
from orchestra.pb.ledger_v1_pb2 import Ledger
from orchestra.store.persistence.backup_archive import DataArchive
from orchestra.store.persistence.disk import SystemDisk
from orchestra.store.persistence.errors import DataArchiveDamaged

_NOT_OWNER: Final = "another master has begun a backup, or the destination was replaced"


def due_for_check(names: Collection[str], since: int, now: int) -> list[str]:
    """Returns the parts to read again. Each has its own moment in the cycle, which follows from its name."""
    due = [name for name in names if (zlib.crc32(name.encode()) - since) % CYCLE_SECONDS < now - since]
    return due[: SHARE_BYTES_MAX // image_layout.PART_BYTES]


class Custody:
    """The parts of one series, during one job. Call `claim` first."""

    def __init__(
        self, job: BackupJob, ledger: Ledger, destination: BackupDestination, traffic: Traffic
    ) -> None:
        self._job = job
        self.ledger = ledger
        self.destination = destination
        self._traffic = traffic
        self._store_folder = store_layout.store_folder(job.backup.series)
        self._owner_file = f"{self._store_folder}/owner"
        self._name = f"{job.master} {secrets.token_hex(8)}".encode()
        # The names of this backup's parts, by their folder.
        self._needed: dict[str, set[str]] = {}

    async def claim(self) -> None:
        await self.destination.write(self._owner_file, self._name)
        if isinstance(self.destination, LocalFolder):
            self.destination.anchor = self._owner_file

    async def _is_owner(self) -> bool:
        return await self.destination.read(self._owner_file) == self._name

    async def require_ownership(self) -> None:
        if not await self._is_owner():
            raise OrchestraError(_NOT_OWNER)

    async def missing(
        self,
        folder: str,
        sizes: Mapping[str, int],
        *,
        is_intact: Callable[[str, bytes], bool],
        checks_all: bool = False,
    ) -> dict[str, int]:
        """Returns the parts that are absent, or damaged as far as this backup's share of checking shows."""
        stored = await self.destination.sizes_below(folder)
        present = {name for name, size in sizes.items() if stored.get(name) == size}
        now = self._job.backup.taken
        since = self._job.ledger.backups[-1].taken if self._job.ledger.backups else now
        for name in sorted(present) if checks_all else due_for_check(sorted(present), since, now):
            content = await self.destination.read(f"{folder}/{name}") or b""
            self._traffic.scrubbed += len(content)
            if not is_intact(name, content):
                present.remove(name)
        return {name: size for name, size in sizes.items() if name not in present}

    async def write(self, folder: str, name: str, stored: bytes) -> None:
        read_back_bytes = await write_verified(self.destination, f"{folder}/{name}", stored)
        self._traffic.to_destination += len(stored)
        self._traffic.from_destination += read_back_bytes

    def rely_on(self, folder: str, names: Iterable[str]) -> None:
        self._needed[folder] = set(names)

    async def confirm(self) -> None:
        """Deletes the backup's file, which was just stored, unless its parts are safe."""
        if problem := await self._doubt():
            await self.destination.delete(self._job.backup.name)
            raise OrchestraError(problem)

    async def _doubt(self) -> str:
        # An earlier owner's last deletion may have arrived late.
        for folder, names in self._needed.items():
            for name in names - (await self.destination.sizes_below(folder)).keys():
                if await self.destination.size(f"{folder}/{name}") is None:
                    return f"{folder}/{name} was deleted during the backup"
        return "" if await self._is_owner() else _NOT_OWNER

    async def prune(self) -> None:
        """Deletes the parts that no backup needs. An unreadable backup prevents that."""
        series = self._job.backup.series
        folders = self._store_folder, image_layout.images_folder(series)
        stored = {folder: await self.destination.sizes_below(folder) for folder in folders}
        # A listing may lag behind, and the ledger lacks the backups of interrupted attempts.
        all_listed = plan.backups_among(await self.destination.sizes())
        listed = (each for each in all_listed if each.series == series)
        known = (plan.Backup(each.taken, series, each.size) for each in self.ledger.backups)
        needed = {""}
        for backup in sorted({*known, *listed}):
            of_store, of_images = await self._ids_in(backup)
            needed |= of_store | of_images
            for name in of_store - stored[self._store_folder].keys():
                if await self.destination.size(f"{self._store_folder}/{name}") is None:
                    loss = f"has lost a part of {backup.name}, which no longer restores: delete that file"
                    entries.note_loss(self.ledger, loss, self._job.backup.taken)
                    break
        for folder, names in stored.items():
            for name in names:
                if image_layout.id_of_part(name) not in needed:
                    await self.require_ownership()
                    await self.destination.delete(f"{folder}/{name}")

    async def _ids_in(self, backup: plan.Backup) -> tuple[set[str], set[str]]:
        """Returns the IDs of the store's parts and of the images' pieces."""
        file = self._job.file.with_name("earlier")
        content = StoredContent(backup.name, backup.size)
        damaged = OrchestraError(f"no parts are deleted while {backup.name} is damaged: delete that file")
        try:
            await fetch_outline(self.destination, content, file, with_store=False)
            with closing(DataArchive(SystemDisk(), file)) as archive:
                # An encrypted file always has items, unless its end is missing.
                if encryption.is_encrypted(file) and not archive.items():
                    raise damaged
                parts = store_layout.part_list_in(archive)
                return set(parts.ids if parts else ()), image_layout.ids_in(archive)
        except DataArchiveDamaged as error:
            # Its message names the scratch file.
            raise damaged from error
