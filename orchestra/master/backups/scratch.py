"""Keeps the backup's scratch file from filling the store's disk."""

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
