"""Decides from a series of readings whether a disk is slow or has failed. Times are monotonic seconds."""

import math
from pathlib import PurePath
from typing import Final, NamedTuple

from orchestra.objects.nodes.disk_failure import DISK_HUNG, DISK_READ_ONLY, FILE_SYSTEM_ERRORS
from orchestra_agent.node.disk_health.readings import DiskCounters, FileSystem

SAMPLE_SECONDS: Final = 2.0
HANG_SECONDS: Final = 30
# How long a new file system error counts as a failure.
ERROR_SECONDS: Final = 300
# Consecutive good samples that end a hang. A dying disk that completes a request now and then stays hung.
_RECOVERY_SAMPLES: Final = 3


class Failure(NamedTuple):
    """The condition's reason, the device, and the end of a sentence that begins with the device."""

    reason: str
    device: str
    symptom: str


class SlowDiskDetector:
    """Tells whether a disk is saturated, or has recently been.

    On such a disk even mkdir(2) waits for seconds, for the file system's journal. The agent's event loop
    makes such calls, so its heartbeats ask the master for patience.
    """

    # The mean duration of a write, with its time in the queue, from which a disk is slow.
    _SLOW_WRITE_MS = 200
    # A slow disk will probably be saturated again, perhaps too suddenly for a heartbeat to announce it.
    _REMEMBERED_SECONDS = 600

    def __init__(self) -> None:
        self._last: DiskCounters | None = None
        self._slow_until = 0.0

    def update(self, counters: DiskCounters | None, now: float) -> bool:
        """Returns whether the disk counts as slow. `counters` is None without a block device."""
        if counters is None:
            return False
        last = self._last or counters
        self._last = counters
        writes = counters.writes - last.writes
        if writes > 0 and counters.write_ms - last.write_ms >= writes * self._SLOW_WRITE_MS:
            self._slow_until = now + self._REMEMBERED_SECONDS
        return now < self._slow_until


class HangDetector:
    """Tells whether a disk has had requests for HANG_SECONDS, and has completed none."""

    def __init__(self) -> None:
        self.is_hung = False
        # The disk looks idle soon after a write. It may hang in a cache flush, which older kernels do not
        # count as in flight. A read would tell, and would not wake a disk that has spun down.
        self.needs_probe = False
        self._last: DiskCounters | None = None
        self._sampled_at = 0.0
        self._written_at = -math.inf
        self._stalled_seconds = 0.0
        self._good_samples = 0

    def update(self, counters: DiskCounters, now: float, *, is_probing: bool = False) -> None:
        """Takes a sample. `is_probing` means that a read has been waiting since the previous one."""
        last = self._last
        # A longer gap means that the whole machine was paused, and its disk with it.
        elapsed = min(now - self._sampled_at, 2 * SAMPLE_SECONDS)
        self._last = counters
        self._sampled_at = now
        if last is None:
            return
        if counters.writes != last.writes:
            self._written_at = now
        stands_still = counters.progress == last.progress
        has_requests = is_probing or bool(last.in_flight and counters.in_flight)
        looks_idle = stands_still and not is_probing and not counters.in_flight
        self.needs_probe = looks_idle and now - self._written_at < HANG_SECONDS
        if stands_still and has_requests:
            self._stalled_seconds += elapsed
            self._good_samples = 0
        else:
            self._stalled_seconds = 0.0
            self._good_samples += 1
        if self._stalled_seconds >= HANG_SECONDS:
            self.is_hung = True
        elif self._good_samples >= _RECOVERY_SAMPLES:
            self.is_hung = False


class FileSystemDetector:
    """Tells whether the file system of one folder has failed."""

    def __init__(self) -> None:
        self.failure: Failure | None = None
        self.last: FileSystem | None = None
        # The device's name, which is remembered after the device has disappeared.
        self._name = ""
        self._mount_point = ""
        self._is_disconnected = False
        self._was_writable = False
        self._error_at = -math.inf

    def update(self, found: FileSystem | None, now: float, *, is_disk_gone: bool = False) -> None:
        """Takes a reading, which is None if the folder does not exist.

        `is_disk_gone` means that a disk of the previous reading has disappeared.
        """
        last = self.last
        self.last = found
        is_unmounted = found is None or PurePath(found.mount_point) in PurePath(self._mount_point).parents
        if is_unmounted and (is_disk_gone or self._is_disconnected):
            # The data stays out of reach until it is mounted again, even if the device is back.
            self._is_disconnected = True
            self.failure = Failure(DISK_HUNG, self._name, "has been disconnected")
            self.last = None
            return
        self._is_disconnected = False
        if found is None:
            self.failure = None
            return
        if last is None or last.number != found.number:
            self._name = found.name
            self._mount_point = found.mount_point
            self._was_writable = False
            self._error_at = -math.inf
        elif found.errors > last.errors and last.name:
            self._error_at = now
        elif found.errors < last.errors:
            # A repair resets the count.
            self._error_at = -math.inf
        self._was_writable |= not found.is_read_only
        self._is_disconnected = bool(self._name and not found.name)
        self.failure = self._failure(found, now)

    def _failure(self, found: FileSystem, now: float) -> Failure | None:
        if self._is_disconnected:
            return Failure(DISK_HUNG, self._name, "has been disconnected")
        if found.is_suspended:
            return Failure(DISK_HUNG, self._name, "is a suspended ZFS pool")
        if found.is_stopped:
            return Failure(DISK_READ_ONLY, self._name, "accepts no writes after an error")
        # A StorageClass's folder may be read-only by design on some nodes.
        if found.is_read_only and (self._was_writable or found.errors):
            return Failure(DISK_READ_ONLY, self._name, "has turned read-only")
        if now - self._error_at < ERROR_SECONDS:
            return Failure(FILE_SYSTEM_ERRORS, self._name, "has new file system errors")
        return None
