"""Writes the backup's scratch file, without filling the store's disk."""

import shutil
from pathlib import Path

from orchestra.base.errors import OrchestraError
from orchestra.base.system.disk_space import DiskBudget

_SPARE_BYTES = 128 << 20


class NoRoom(OrchestraError):
    """The master's disk is too full for the backup's file and its trial restore."""


def check_room(file: Path, needed: int) -> None:
    """Raises NoRoom unless `needed` bytes can be written, and the disk's reserve stays free."""
    free = shutil.disk_usage(file.parent).free
    usable_bytes, _ = DiskBudget(file.parent).remaining()
    spare = max(_SPARE_BYTES, free - usable_bytes)
    if free < needed + spare:
        raise NoRoom(
            f"{file.parent}: a trial needs room for the backup, the store again, and {spare >> 20} MiB"
        )


def make_empty(folder: Path) -> None:
    if folder.exists():
        shutil.rmtree(folder)
    folder.mkdir(mode=0o700)


def append_chunk(file: Path, part: bytes, size: int) -> None:
    """Appends a chunk of the snapshot to the file, if the disk has room for it and for the trial restore.

    `size` is the file's size with this chunk. The trial restore needs as much again.
    """
    check_room(file, len(part) + size)
    with file.open("ab") as writer:
        writer.write(part)
