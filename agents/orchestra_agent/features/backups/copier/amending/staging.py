"""Keeps changed chunks on the node's disk, so that paused pods do not wait for the upload.

A chunk that changes in each round is also uploaded only once.
"""

import errno
import os
from typing import Final

from orchestra.base.system.disk_space import DiskBudget
from orchestra_agent.features.volume_copies.copier.live.rounds import Phase

# How much of the disk's spare room may be used. The rest is for the pause, and for the pods' own writes.
_SHARES: Final = {Phase.BEFORE_PAUSE: 0.5, Phase.PAUSED: 0.75, Phase.AFTER_PAUSE: 0.0}


class Staging:
    """Chunks in a temporary file. The methods raise OSError."""

    def __init__(self, fd: int, budget: DiskBudget) -> None:
        self._fd = fd
        self._budget = budget
        self._size = 0

    def write(self, data: bytes, offset: int | None, phase: Phase) -> int | None:
        """Appends a chunk, or replaces the one at `offset`. Returns its offset, or None without room."""
        if offset is None:
            spare = self._size + self._budget.remaining()[0]
            if self._size + len(data) > spare * _SHARES[phase]:
                return None
            offset = self._size
            self._size += len(data)
        try:
            return offset if os.pwrite(self._fd, data, offset) == len(data) else None
        except OSError as error:
            if error.errno not in (errno.ENOSPC, errno.EDQUOT):
                raise
            return None

    def read(self, offset: int, size: int) -> bytes:
        return os.pread(self._fd, size, offset)
