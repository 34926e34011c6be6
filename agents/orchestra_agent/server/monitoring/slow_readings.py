"""Caches measurements that block, so that a scrape is neither slow nor expensive.

Measuring a folder visits all of its files, like `du`, and can take minutes. Measuring a network file system
may never end. So measurements run in threads, and the last result is used if a new one is not ready in time.
"""

import asyncio
import time
from collections.abc import Callable, Hashable, Mapping
from functools import partial
from typing import Final, Generic, TypeVar

from orchestra.aio.waiting import in_daemon_thread, spawn
from orchestra.base.log import get_logger

log = get_logger("agent")

# How long after its start a measurement is waited for. A master gives up after four seconds.
WAIT_SECONDS: Final = 1.5
# A result is reused for this many times as long as measuring took, so that each measurement keeps the disk
# busy for at most 1 % of the time. The next two constants limit that period.
_REUSE_FACTOR: Final = 100
_REUSE_SECONDS_MIN: Final = 3.0
_REUSE_SECONDS_MAX: Final = 3600.0
# A result that nobody has asked for during this time is dropped.
_FORGET_SECONDS: Final = 600.0

T = TypeVar("T")


class _Reading(Generic[T]):
    """The state of one measurement. Times are by `time.monotonic`."""

    def __init__(self) -> None:
        # None before the first result, and after a failure.
        self.value: T | None = None
        self.took_seconds = 0.0
        self.expires_at = 0.0
        self.wanted_at = 0.0
        # The task of the thread that measures, and the time until which callers wait for it.
        self.task: asyncio.Task[None] | None = None
        self.awaited_until = 0.0

    @property
    def is_running(self) -> bool:
        return self.task is not None and not self.task.done()


class SlowReadings(Generic[T]):
    """Results by their keys.

    The measurements of one call of `read` run one after another, the quickest first. With `may_hang`, each
    has its own thread instead, and a key never has more than one.
    """

    def __init__(self, *, may_hang: bool = False) -> None:
        self._may_hang = may_hang
        self._readings: dict[Hashable, _Reading[T]] = {}

    async def read(self, jobs: Mapping[Hashable, Callable[[], T]]) -> dict[Hashable, T]:
        """Returns the results that are known. Each job measures one key, and may raise OSError."""
        now = time.monotonic()
        for key in jobs:
            self._readings.setdefault(key, _Reading()).wanted_at = now
        self._readings = {
            key: each
            for key, each in self._readings.items()
            if each.is_running or now - each.wanted_at < _FORGET_SECONDS
        }
        wanted = {key: self._readings[key] for key in jobs}
        due = [
            (each, jobs[key])
            for key, each in wanted.items()
            if not each.is_running and now >= each.expires_at
        ]
        due.sort(key=lambda pair: pair[0].took_seconds)
        batches = [[each] for each in due] if self._may_hang else [due]
        for batch in filter(None, batches):
            task = spawn(in_daemon_thread(partial(_measure, batch)), "measure")
            for reading, _ in batch:
                reading.task = task
                reading.awaited_until = now + WAIT_SECONDS
        running = [each for each in wanted.values() if each.is_running and each.awaited_until > now]
        if running:
            tasks = {each.task for each in running if each.task is not None}
            await asyncio.wait(tasks, timeout=max(each.awaited_until for each in running) - now)
        values = {key: each.value for key, each in wanted.items()}
        return {key: value for key, value in values.items() if value is not None}


def _measure(batch: list[tuple[_Reading[T], Callable[[], T]]]) -> None:
    for reading, job in batch:
        began = time.monotonic()
        try:
            reading.value = job()
        except OSError as error:
            # For example, a volume is not provisioned yet, or its pod has just been deleted.
            log.debug("cannot measure a folder", why=error)
            reading.value = None
        ended = time.monotonic()
        reading.took_seconds = ended - began
        reuse_seconds = max(_REUSE_SECONDS_MIN, _REUSE_FACTOR * reading.took_seconds)
        reading.expires_at = ended + min(reuse_seconds, _REUSE_SECONDS_MAX)
