"""Brings a copy up to one point in time, in rounds of which only the last pauses the pods."""

import contextlib
import enum
import fcntl
import itertools
import math
import os
import struct
import time
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Final, Protocol

from orchestra.base.errors import OrchestraError
from orchestra.objects.volumes.pauses import OTHER_WRITERS, PAUSE_TOO_SHORT
from orchestra.pb.copies_v1_pb2 import CopyResult
from orchestra_agent.features.volume_copies.copier.live.changes import ChangeTracker, is_settled
from orchestra_agent.features.volume_copies.copier.live.policy import CopyPolicy, Pause
from orchestra_agent.features.volume_copies.copier.pause import PauseFailed
from orchestra_agent.features.volume_copies.copier.tree import (
    TreeItem,
    errors_with_path,
    handle_of,
    opened,
    shown_path,
)

# The rounds before the pause end early once one is short, or takes more than this share of the one before.
_ROUNDS_MAX: Final = 4
_SHORT_ROUND_SECONDS: Final = 0.2
_PROGRESS_SHARE: Final = 0.6
# A container that starts or terminates during a pause spoils it. A short pause is then repeated.
_PAUSES_MAX: Final = 3
_SHORT_PAUSE_SECONDS: Final = 5.0
# Smaller files are read faster than they are cloned. Each snapshot takes a file descriptor.
_SNAPSHOT_BYTES_MIN: Final = 1 << 20
_SNAPSHOTS_MAX: Final = 1000
# Source: ioctl_ficlone(2) and ioctl_iflags(2). The numbers of the latter contain the size of a long.
_FICLONE: Final = 0x40049409
_FS_IOC_GETFLAGS: Final = 0x80006601 | struct.calcsize("l") << 16
_FS_IOC_SETFLAGS: Final = 0x40006602 | struct.calcsize("l") << 16
_FS_NOCOW_FL: Final = 0x800000
_UNNAMED: Final = os.O_TMPFILE | os.O_RDWR


class Phase(enum.Enum):
    BEFORE_PAUSE = enum.auto()
    PAUSED = enum.auto()
    AFTER_PAUSE = enum.auto()


class Copy(Protocol):
    def is_copied(self, path: bytes, inode: int | None, size: int) -> bool:
        """Whether the first pass has copied this file."""

    def update(self, item: TreeItem, phase: Phase) -> None:
        """Adds or replaces a file. Its content may have changed even if its times have not."""

    def retain(self, exists: Callable[[bytes], bool]) -> None:
        """Removes the paths that no longer exist."""


def catch_up(copy: Copy, tracker: ChangeTracker, policy: CopyPolicy) -> CopyResult:
    """Applies the tracked changes to a copy that was begun after the tracking.

    The result has `inconsistency`, `unreadable` and `pause_seconds`. Raises: OrchestraError, OSError.
    """
    if tracker.may_miss_moves():
        tracker.report_missing(copy.is_copied)
    result = _run_rounds(copy, tracker, policy)
    if paths := sorted(tracker.unreadable):
        names = ", ".join(map(shown_path, paths[:3]))
        more = f" and {len(paths) - 3} more" if len(paths) > 3 else ""
        result.unreadable = f"{names}{more} could not be read"
    return result


def _run_rounds(copy: Copy, tracker: ChangeTracker, policy: CopyPolicy) -> CopyResult:
    assert policy.pause is not None
    rounds = _Rounds(copy, tracker)
    seconds = math.inf
    for number in range(_ROUNDS_MAX):
        paths = tracker.take_changes()
        if not paths:
            return CopyResult()
        previous = seconds
        seconds = rounds.run_unpaused(paths)
        if number and (seconds < _SHORT_ROUND_SECONDS or seconds > previous * _PROGRESS_SHARE):
            break
    limit = policy.max_pause_seconds
    # A pause that would end before its round helps nobody.
    is_hopeless = min(seconds, previous) > 2 * limit
    result = CopyResult()
    for _ in range(_PAUSES_MAX):
        rounds.run_paused(policy.pause, 0 if is_hopeless else limit, result)
        if result.inconsistency in ("", PAUSE_TOO_SHORT) or result.pause_seconds > _SHORT_PAUSE_SECONDS:
            break
    if result.inconsistency and not policy.allows_inconsistency:
        raise OrchestraError(result.inconsistency)
    if result.inconsistency:
        # The tracker is ahead of the copy. A renamed file would be missing under both names.
        rounds.update(tracker.items(tracker.take_changes()), Phase.AFTER_PAUSE)
    return result


class _Rounds:
    def __init__(self, copy: Copy, tracker: ChangeTracker) -> None:
        self._copy = copy
        self._tracker = tracker
        self._has_reflinks = has_reflinks(tracker.root)

    def update(self, items: Iterable[TreeItem], phase: Phase) -> None:
        for item in items:
            with errors_with_path(item.entry.path):
                self._copy.update(item, phase)
        if phase is not Phase.PAUSED:
            self._copy.retain(self._tracker.has)

    def run_unpaused(self, paths: list[bytes]) -> float:
        """Returns the seconds that the round took."""
        began = time.monotonic()
        self.update(itertools.filterfalse(self._postpone, self._tracker.items(paths)), Phase.BEFORE_PAUSE)
        return time.monotonic() - began

    def run_paused(self, pause: Pause, limit: float, result: CopyResult) -> None:
        """Runs the last round, and records in `result` how it went."""
        root = self._tracker.root
        snapshots: list[TreeItem] = []
        with contextlib.ExitStack() as stack:
            try:
                with pause(limit):
                    began = time.monotonic()
                    for item in self._tracker.items(self._tracker.take_changes()):
                        may_clone = self._gets_snapshot(item) and len(snapshots) < _SNAPSHOTS_MAX
                        snapshot = _snapshot_of(item, root, stack) if may_clone else None
                        if snapshot:
                            snapshots.append(snapshot)
                        else:
                            self.update([item], Phase.PAUSED)
                    is_spoiled = self._tracker.has_new_versions()
                    result.pause_seconds = max(result.pause_seconds, min(limit, time.monotonic() - began))
                result.inconsistency = OTHER_WRITERS if is_spoiled else ""
            except PauseFailed as error:
                result.inconsistency = str(error)
            self.update(snapshots, Phase.AFTER_PAUSE)

    def _gets_snapshot(self, item: TreeItem) -> bool:
        # A file must be copied before its further hard links.
        return self._has_reflinks and item.entry.size >= _SNAPSHOT_BYTES_MIN and item.status.st_nlink == 1

    def _postpone(self, item: TreeItem) -> bool:
        """Leaves a file to its snapshot, if it is being written and will get one."""
        if not self._gets_snapshot(item) or is_settled(item.status):
            return False
        # Cloning first writes the dirty pages.
        with errors_with_path(item.entry.path), opened(item.handle, os.O_RDONLY) as fd:
            os.fdatasync(fd)
        self._tracker.report_again(item.entry.path)
        return True


def has_reflinks(folder: Path) -> bool:
    try:
        with opened(folder, _UNNAMED) as source, opened(folder, _UNNAMED) as target:
            fcntl.ioctl(target, _FICLONE, source)
    except OSError:
        return False
    return True


def _snapshot_of(item: TreeItem, folder: Path, stack: contextlib.ExitStack) -> TreeItem | None:
    """Returns an item with the file's present content, valid until `stack` closes, or None on a failure.

    A snapshot is a file without a name, so nothing is left behind if the process is killed.
    """
    try:
        target = stack.enter_context(opened(folder, _UNNAMED))
        with opened(item.handle, os.O_RDONLY) as source:
            # btrfs clones only between files that agree in `chattr +C`, which is common for databases.
            if (_flags(source) ^ _flags(target)) & _FS_NOCOW_FL:
                fcntl.ioctl(target, _FS_IOC_SETFLAGS, struct.pack("I", _flags(target) ^ _FS_NOCOW_FL))
            fcntl.ioctl(target, _FICLONE, source)
    except OSError:
        return None
    return item._replace(handle=handle_of(target))


def _flags(fd: int) -> int:
    return int(struct.unpack("I", fcntl.ioctl(fd, _FS_IOC_GETFLAGS, bytes(4)))[0])
