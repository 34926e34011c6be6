"""Uploads the parts of images that the destination lacks, and deletes those that no backup needs.

The destination's listing is the only record of what is saved, so an interrupted upload continues by itself.
Everything raises OrchestraError and OSError.
"""

import zlib
from collections.abc import AsyncGenerator, Callable, Collection, Mapping
from contextlib import aclosing, closing
from dataclasses import replace
from typing import Final

from orchestra.aio.waiting import in_thread
from orchestra.base.errors import NotFound, OrchestraError
from orchestra.client import Client
from orchestra.images.registry.backups import image_records_in
from orchestra.master.backups import encryption, plan
from orchestra.master.backups.destinations import BackupDestination, write_verified
from orchestra.master.backups.errors import DestinationUnavailable
from orchestra.master.backups.images import layout
from orchestra.master.backups.job import BackupJob, Traffic
from orchestra.master.backups.outline import StoredContent, fetch_outline
from orchestra.master.backups.restic.scrubbing import CYCLE_SECONDS, SHARE_BYTES_MAX
from orchestra.pb.ledger_v1_pb2 import Activity
from orchestra.store.image_records import BACKUP_ITEM_PREFIX
from orchestra.store.persistence.backup_archive import DataArchive, DataArchiveWriter
from orchestra.store.persistence.disk import SystemDisk
from orchestra.store.replication.backups.backup import store_in_backup

_STEP: Final = "saving the pushed images"


def due_for_check(names: Collection[str], since: int, now: int) -> list[str]:
    """Returns the parts to read again. Each has its own moment in the cycle, which follows from its name."""
    due = [name for name in names if (zlib.crc32(name.encode()) - since) % CYCLE_SECONDS < now - since]
    return due[: SHARE_BYTES_MAX // layout.PART_BYTES]


class ImageUpload:
    """Saves the pieces that the store in a job's file lists."""

    def __init__(
        self,
        job: BackupJob,
        destination: BackupDestination,
        client: Client,
        traffic: Traffic,
        on_activity: Callable[[Activity], None],
    ) -> None:
        self._job = job
        self._destination = destination
        self._client = client
        self._traffic = traffic
        self._on_activity = on_activity
        self._activity = Activity(step=_STEP)
        sizes = {record.digest: record.size for record in image_records_in(store_in_backup(job.file))}
        self._images = layout.SavedImages(job.backup.series, job.ledger.image_key, sizes)

    async def run(self) -> None:
        """Adds the items to the job's file. A piece that cannot be saved gets one with a `problem`."""
        images = self._images
        if not images.sizes:
            return
        self._on_activity(self._activity)
        parts = {digest: images.parts_of(digest) for digest in images.sizes}
        missing = await self._missing({name: size for each in parts.values() for name, size in each.items()})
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

    async def _missing(self, needed: Mapping[str, int]) -> dict[str, int]:
        """Returns the parts that are absent, or damaged as far as this backup's share of checking shows."""
        images = self._images
        stored = await self._destination.sizes_below(images.folder)
        present = {name for name, size in needed.items() if stored.get(name) == size}
        now = self._job.backup.taken
        earlier = self._job.ledger.backups
        for name in due_for_check(sorted(present), earlier[-1].taken if earlier else now, now):
            content = await self._destination.read(f"{images.folder}/{name}") or b""
            self._traffic.scrubbed += len(content)
            if images.decrypt(name, content) is None:
                present.remove(name)
        return {name: size for name, size in needed.items() if name not in present}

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
                    read_back_bytes = await write_verified(
                        self._destination, f"{images.folder}/{name}", stored
                    )
                    self._traffic.to_destination += len(stored)
                    self._traffic.from_destination += read_back_bytes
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


async def prune_images(job: BackupJob, destination: BackupDestination) -> None:
    """Deletes the parts that no backup in the destination needs. An unreadable backup prevents that."""
    folder = layout.images_folder(job.backup.series)
    names = await destination.sizes_below(folder)
    unneeded = set(map(layout.id_of_part, names)) - {""}
    file = job.file.with_name("earlier")
    for backup in reversed(plan.backups_among(await destination.sizes())):
        if unneeded and backup.series == job.backup.series:
            await fetch_outline(destination, StoredContent(backup.name, backup.size), file, with_store=False)
            with closing(DataArchive(SystemDisk(), file)) as archive:
                # An encrypted file always has items, unless its end is missing.
                if encryption.is_encrypted(file) and not archive.items():
                    raise OrchestraError(f"no images are deleted while {backup.name} is damaged")
                unneeded -= layout.ids_in(archive)
    for name in names:
        if layout.id_of_part(name) in unneeded:
            await destination.delete(f"{folder}/{name}")
