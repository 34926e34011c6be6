"""Brings a backup's pushed images into the data directory of a new master. It raises OrchestraError."""

from collections.abc import AsyncGenerator
from contextlib import aclosing, closing
from pathlib import Path

from orchestra.aio.waiting import in_thread
from orchestra.base.errors import OrchestraError
from orchestra.features.backups.control.destinations import BackupDestination, open_destination
from orchestra.features.backups.control.parts.image_layout import PART_BYTES, saved_images_in
from orchestra.features.backups.control.registry_images import image_records_in
from orchestra.features.backups.control.restoring.files import LocalBackup
from orchestra.features.registry.api.disk import FOLDER, RegistryDisk
from orchestra.features.registry.api.errors import RegistryApiError
from orchestra.images.records import BACKUP_ITEM_PREFIX
from orchestra.objects.problems.problem import abbreviate_names
from orchestra.store.persistence.backup_archive import DataArchive
from orchestra.store.persistence.disk import SystemDisk
from orchestra.store.persistence.errors import StorageError
from orchestra.store.replication.backups.backup import store_in_backup


class BackupImages:
    """The pieces of an opened backup, whether they are in its file or beside it."""

    def __init__(self, backup: LocalBackup) -> None:
        self._backup = backup
        with closing(DataArchive(SystemDisk(), backup.file)) as archive:
            self._saved = saved_images_in(archive)
            places = archive.places()
            self._in_file = {
                item.name.removeprefix(BACKUP_ITEM_PREFIX): places[item.name]
                for item in archive.items(BACKUP_ITEM_PREFIX)
                if not item.problem
            }

    async def survey(self) -> tuple[dict[str, int], set[str]]:
        """Returns the sizes of the needed files beside the backup by path, and the pieces that lack some."""
        saved = self._saved
        if saved is None:
            return {}, set()
        async with open_destination(self._backup.location) as destination:
            stored = await destination.sizes_below(saved.folder)
        files = {}
        lost = set()
        for digest in saved.sizes:
            parts = saved.parts_of(digest)
            if parts.items() <= stored.items():
                files.update({f"{saved.folder}/{name}": size for name, size in parts.items()})
            else:
                lost.add(digest)
        return files, lost

    def describe_loss(self, digests: set[str]) -> str:
        records = image_records_in(store_in_backup(self._backup.file))
        names = sorted({record.repository for record in records if record.digest in digests})
        place = f"{self._backup.location}/{self._saved.folder}" if self._saved else self._backup.address
        return f"the images {abbreviate_names(names)} are missing or damaged in {place}"

    async def restore(self, data_dir: Path) -> set[str]:
        """Fetches what `data_dir` does not have yet. Returns the pieces that are missing or damaged."""
        disk = RegistryDisk(data_dir / FOLDER)
        lost = set()
        async with open_destination(self._backup.location) as destination:
            digests = list(self._in_file)
            if self._saved:
                digests.extend(self._saved.sizes)
            for digest in digests:
                if disk.size(digest) is None and not await self._restore_piece(destination, disk, digest):
                    lost.add(digest)
        return lost

    async def _restore_piece(self, destination: BackupDestination, disk: RegistryDisk, digest: str) -> bool:
        draft = await in_thread(disk.lasting_draft, digest)
        # After a power cut, the draft may have wrong content. A second attempt then starts over.
        is_continued = draft.size > 0
        try:
            async with aclosing(self._chunks(destination, digest, draft.size)) as chunks:
                async for chunk in chunks:
                    await in_thread(draft.append, chunk)
            await in_thread(disk.commit, draft, digest)
        except (RegistryApiError, StorageError):
            draft.discard()
            return is_continued and await self._restore_piece(destination, disk, digest)
        except OSError as error:
            raise OrchestraError(f"{draft.path.parent}: {error.strerror}") from error
        return True

    async def _chunks(
        self, destination: BackupDestination, digest: str, start: int
    ) -> AsyncGenerator[bytes, None]:
        """Yields a piece from `start` on. It ends early at a part that is missing or damaged."""
        if place := self._in_file.get(digest):
            async for chunk in self._backup.content.chunks(
                destination, place.data.start + start, place.data.stop
            ):
                yield chunk
            return
        saved = self._saved
        assert saved is not None
        first, skipped = divmod(start, PART_BYTES)
        for name in list(saved.parts_of(digest))[first:]:
            stored = await destination.read(f"{saved.folder}/{name}")
            content = await in_thread(saved.decrypt, name, stored or b"")
            if content is None:
                return
            yield content[skipped:]
            skipped = 0
