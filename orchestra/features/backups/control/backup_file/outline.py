"""Reads only the needed parts of a backup's file in the destination.

An *outline* is a local sparse file as large as that file. It has the data archive's list and its small items,
and perhaps the store. Images and full copies are holes, and are streamed when they are needed.
The functions raise OrchestraError and OSError.
"""

import itertools
import zlib
from collections.abc import AsyncGenerator
from contextlib import aclosing, closing
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from orchestra.aio.waiting import in_thread
from orchestra.base.errors import OrchestraError
from orchestra.features.backups.control.backup_file.encryption import SEGMENT_BYTES, Segments
from orchestra.features.backups.control.destinations import BackupDestination, LocalFolder
from orchestra.images.records import BACKUP_ITEM_PREFIX
from orchestra.objects.volumes.backups import parse_volume_item
from orchestra.store.persistence.backup_archive import DataArchive, ItemPlace, snapshot_length
from orchestra.store.persistence.disk import SystemDisk
from orchestra.store.persistence.errors import DataArchiveDamaged

_BLOCK_BYTES: Final = 32 << 10
_REQUEST_BYTES: Final = 8 * SEGMENT_BYTES
# The list of 200,000 items fits.
_LIST_BYTES_MAX: Final = 32 << 20


@dataclass(frozen=True, slots=True)
class StoredContent:
    """The bytes of the file `name`, or with `segments` those of the plain backup in it."""

    name: str
    size: int
    segments: Segments | None = None
    # The local folder that has the file, if the destination does not have these bytes.
    folder: Path | None = None

    async def chunks(
        self, destination: BackupDestination, start: int, stop: int
    ) -> AsyncGenerator[bytes, None]:
        if self.folder:
            destination = LocalFolder(self.folder)
        while start < stop:
            end = min(start - start % _REQUEST_BYTES + _REQUEST_BYTES, stop)
            stored = self.segments.around(start, end) if self.segments else range(start, end)
            content = await destination.read(self.name, stored.start, len(stored))
            if content is None or len(content) != len(stored):
                raise OrchestraError(f"{self.name} was deleted or changed meanwhile")
            if self.segments:
                plain = await in_thread(self.segments.decrypt, stored.start, content)
                content = plain[start % SEGMENT_BYTES :][: end - start]
            yield content
            start = end

    async def item_chunks(
        self, destination: BackupDestination, place: ItemPlace
    ) -> AsyncGenerator[bytes, None]:
        """Yields an item's data. If its CRC is wrong, it raises in place of the last chunk."""
        crc = 0
        left = len(place.data)
        async with aclosing(self.chunks(destination, place.data.start, place.data.stop)) as chunks:
            async for chunk in chunks:
                crc = zlib.crc32(chunk, crc)
                left -= len(chunk)
                if not left and crc != place.crc:
                    raise DataArchiveDamaged(f"{self.name}: {place.name} is damaged: use another backup")
                yield chunk


def is_bulk(item: str) -> bool:
    """Whether an outline lacks an item's data."""
    return item.startswith(BACKUP_ITEM_PREFIX) or parse_volume_item(item) is not None


async def fetch_outline(
    destination: BackupDestination, content: StoredContent, file: Path, *, with_store: bool
) -> None:
    """Writes an outline to `file`. Without the store, it still shows whether the backup is encrypted."""
    outline = _Outline(destination, content, file)
    await outline.fetch(0, 1)
    await outline.fetch(content.size - _BLOCK_BYTES, content.size)
    store_end = snapshot_length(SystemDisk(), file)
    if with_store:
        await outline.fetch(0, store_end or content.size)
    if store_end is not None:
        for place in await outline.fetch_list(store_end):
            if not is_bulk(place.name):
                await outline.fetch(place.header, place.data.stop)


class _Outline:
    """Fills a sparse file, and fetches no block twice."""

    def __init__(self, destination: BackupDestination, content: StoredContent, file: Path) -> None:
        self._destination = destination
        self._content = content
        self._file = file
        self._block_bytes = SEGMENT_BYTES if content.segments else _BLOCK_BYTES
        self._blocks: set[int] = set()
        file.touch(mode=0o600)
        with file.open("wb") as writer:
            writer.truncate(content.size)

    async def fetch(self, start: int, stop: int) -> None:
        size = self._content.size
        block = self._block_bytes
        wanted = range(max(start, 0) // block * block, min(stop, size), block)
        runs = [list(run) for has, run in itertools.groupby(wanted, self._blocks.__contains__) if not has]
        for run in runs:
            with self._file.open("r+b") as writer:
                writer.seek(run[0])
                async for chunk in self._content.chunks(
                    self._destination, run[0], min(run[-1] + block, size)
                ):
                    writer.write(chunk)
            self._blocks.update(run)

    async def fetch_list(self, store_end: int) -> list[ItemPlace]:
        """Fetches ever more of the file's end, until that has the list of items."""
        size = self._content.size
        tail_bytes = _BLOCK_BYTES
        while True:
            try:
                with closing(DataArchive(SystemDisk(), self._file)) as archive:
                    return list(archive.places().values())
            except DataArchiveDamaged:
                if tail_bytes >= min(size - store_end, _LIST_BYTES_MAX):
                    raise
            tail_bytes *= 2
            await self.fetch(size - tail_bytes, size)
