"""Moves the store's parts between the destination and a *spool*, which is a temporary local folder.

The functions raise OrchestraError and OSError.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from pathlib import Path
from typing import TYPE_CHECKING, Final

from orchestra.aio.waiting import in_thread
from orchestra.features.backups.control.destinations import BackupDestination, LocalFolder
from orchestra.features.backups.control.parts import store_layout
from orchestra.features.backups.control.parts.store_layout import PartList, ThinFile
from orchestra.store.persistence.errors import StorageError

if TYPE_CHECKING:
    from orchestra.features.backups.control.parts.custody import Custody

_CONCURRENT_REQUESTS: Final = 8


class LostPart(StorageError):
    """A part of the store is missing or damaged."""

    def __init__(self, path: str) -> None:
        super().__init__(
            f"{path} is missing or damaged. It has a part of the backup's store, and has to be in the same "
            "place as the backup's file: put it back, or use another backup"
        )
        self.path = path


async def _for_each(ids: Iterable[str], transfer: Callable[[str], Awaitable[None]]) -> None:
    """Parts are small, so one request at a time would mostly wait."""
    remaining = iter(ids)

    async def work() -> None:
        for each in remaining:
            await transfer(each)

    tasks = [asyncio.create_task(work()) for _ in range(_CONCURRENT_REQUESTS)]
    try:
        await asyncio.gather(*tasks)
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.wait(tasks)


async def upload(custody: "Custody", parts: PartList, spool: Path) -> None:
    """Stores the parts that the destination lacks."""
    sizes = {each: (spool / each).stat().st_size for each in parts.ids}
    missing = await custody.missing(
        parts.folder,
        sizes,
        is_intact=lambda name, stored: store_layout.id_of(stored) == name,
        # One rotten part spoils every backup, and a disk, unlike a bucket, keeps no checksums.
        checks_all=isinstance(custody.destination, LocalFolder),
    )
    await _for_each(missing, lambda each: custody.write(parts.folder, each, (spool / each).read_bytes()))
    custody.rely_on(parts.folder, sizes)


async def download(destination: BackupDestination, parts: PartList, spool: Path | None) -> None:
    """Fetches the parts that `spool` lacks. With None, it only checks them all. Raises: LostPart."""

    async def fetch(name: str) -> None:
        if spool is None or not (spool / name).exists():
            stored = await destination.read(f"{parts.folder}/{name}") or b""
            if store_layout.id_of(stored) != name:
                raise LostPart(f"{parts.folder}/{name}")
            if spool is not None:
                (spool / name).write_bytes(stored)

    await _for_each(parts.ids, fetch)


async def make_whole(destination: BackupDestination, thin: ThinFile, spool: Path, target: Path) -> None:
    """Writes the plain backup of a thin file. Raises: LostPart."""
    await download(destination, thin.parts, spool)
    await in_thread(store_layout.join, thin, lambda name: (spool / name).read_bytes(), target)
