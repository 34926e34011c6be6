"""Estimates the size of a backup, in the agent's own process."""

import os
import stat
import time

from orchestra.pb.copies_v1_pb2 import CopyCommand, CopyResult
from orchestra_agent.features.volume_copies.copier.live.policy import CopyPolicy


def measure(top: str, command: CopyCommand) -> CopyResult:
    """Returns the `size` and `is_partial` of a LOOK. Hard links count once. It blocks. Raises: OSError."""
    deadline = time.monotonic() + command.measure_seconds
    status = os.stat(top)
    if not stat.S_ISDIR(status.st_mode):
        return CopyResult(is_measured=True, size=status.st_size)
    policy = CopyPolicy(excludes=command.excludes)
    size = 0
    linked = set()
    for folder, folders, files, fd in os.fwalk(f"{top}/"):
        prefix = os.path.join(os.fsencode(folder.removeprefix(f"{top}/")), b"")
        folders[:] = [each for each in folders if not policy.is_excluded(prefix + os.fsencode(each))]
        for name in (each for each in files if not policy.is_excluded(prefix + os.fsencode(each))):
            try:
                status = os.lstat(name, dir_fd=fd)
            except OSError:
                # It was just removed, or the backup will report it as unreadable.
                continue
            if (status.st_dev, status.st_ino) not in linked:
                # The holes of a sparse file are not uploaded.
                size += min(status.st_size, max(status.st_blocks * 512, status.st_blksize))
            if status.st_nlink > 1:
                linked.add((status.st_dev, status.st_ino))
        if folders and time.monotonic() > deadline:
            return CopyResult(is_measured=True, size=size, is_partial=True)
    return CopyResult(is_measured=True, size=size)
