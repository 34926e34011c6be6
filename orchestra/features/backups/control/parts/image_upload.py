"""Uploads the parts of images that the destination lacks. Everything raises OrchestraError and OSError."""

from collections.abc import AsyncGenerator, Callable, Collection
from contextlib import aclosing, closing
from dataclasses import replace
from typing import Final

from orchestra.aio.waiting import in_thread
from orchestra.base.errors import NotFound, OrchestraError
from orchestra.client import Client
from orchestra.features.backups.control.errors import DestinationUnavailable
from orchestra.features.backups.control.job import BackupJob
from orchestra.features.backups.control.parts import image_layout as layout
from orchestra.features.backups.control.parts.custody import Custody
from orchestra.features.backups.control.registry_images import image_records_in
from orchestra.images.records import BACKUP_ITEM_PREFIX
from orchestra.pb.ledger_v1_pb2 import Activity
from orchestra.store.persistence.backup_archive import DataArchiveWriter
from orchestra.store.replication.backups.backup import store_in_backup

_STEP: Final = "saving the pushed images"


class ImageUpload:
    """Saves the pieces that the store in a job's file lists."""

    def __init__(
        self, job: BackupJob, custody: Custody, client: Client, on_activity: Callable[[Activity], None]
    ) -> None:
        self._job = job
        self._custody = custody
        self._client = client
        self._on_activity = on_activity
        self._activity = Activity(step=_STEP)
        sizes = {record.digest: record.size for record in image_records_in(store_in_backup(job.file))}
        self._images = layout.SavedImages(job.backup.series, custody.ledger.image_key, sizes)

    async def run(self) -> None:
        """Adds the items to the job's file. A piece that cannot be saved gets one with a `problem`."""
        images = self._images
        if not images.sizes:
            return
        self._on_activity(self._activity)
        parts = {digest: images.parts_of(digest) for digest in images.sizes}
        missing = await self._custody.missing(
            images.folder,
            {name: size for each in parts.values() for name, size in each.items()},
            is_intact=lambda name, stored: images.decrypt(name, stored) is not None,
        )
        self._activity.total_bytes = sum(missing.values())
        held = dict(images.sizes)
        with closing(DataArchiveWriter(self._job.file, keeps_items=True)) as archive:
            for digest in (digest for digest, names in parts.items() if names.keys() & missing.keys()):
                try:
                    await self._upload(digest, missing)
                except DestinationUnavailable:
                    raise
                except NotFound:
                    # It was deleted after the store was saved.
                    del held[digest]
                except (OrchestraError, OSError) as error:
                    del held[digest]
                    archive.write(BACKUP_ITEM_PREFIX + digest, b"", str(error))
            archive.write(layout.SAVED_ITEM, replace(images, sizes=held).encode())
            # The next backup continues the pieces that have failed.
            archive.write(layout.IDS_ITEM, "\n".join(map(images.id_of, images.sizes)).encode())
        self._custody.rely_on(images.folder, (name for digest in held for name in parts[digest]))

    async def _upload(self, digest: str, missing: Collection[str]) -> None:
        images = self._images
        names = iter(images.parts_of(digest))
        if images.sizes[digest] >= layout.PART_BYTES:
            # Damage on the master's disk shows only at a piece's end, and a part that is stored stays.
            async for _ in self._contents(digest):
                pass
        async with aclosing(self._contents(digest)) as contents:
            async for content in contents:
                if (name := next(names, "")) in missing:
                    stored = await in_thread(images.encrypt, name, content)
                    await self._custody.write(images.folder, name, stored)
                    self._activity.done_bytes += len(stored)
                    self._on_activity(self._activity)

    async def _contents(self, digest: str) -> AsyncGenerator[bytes, None]:
        """Yields the content of each part of a piece. Raises: NotFound if the registry no longer has it."""
        item = BACKUP_ITEM_PREFIX + digest
        pending = bytearray()
        is_found = False
        async with aclosing(self._client.backup_items(images=True, volumes=False, only=item)) as chunks:
            async for chunk in chunks:
                if chunk.problem:
                    raise OrchestraError(chunk.problem)
                is_found = True
                pending += chunk.data
                while len(pending) >= layout.PART_BYTES:
                    yield bytes(pending[: layout.PART_BYTES])
                    del pending[: layout.PART_BYTES]
        if not is_found:
            raise NotFound(f"the registry has no {digest}")
        if pending:
            yield bytes(pending)
