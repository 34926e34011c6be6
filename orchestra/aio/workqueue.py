"""The queue of object keys that a controller has to reconcile. It is modeled on client-go's workqueue.

A key is in the queue at most once, and is processed by one worker at a time. All changes to an object while
its key waits therefore cause one reconciliation, and a change during the reconciliation causes one more.
"""

import asyncio
import random
import time
from collections import deque
from collections.abc import Hashable
from typing import Final, Generic, TypeVar

from orchestra.aio.mailbox import MailboxClosed
from orchestra.base.histogram import Histogram, exponential_bounds

K = TypeVar("K", bound=Hashable)

# While both the backlog (see `WorkQueue.pause`) and newer keys wait, one key in this many comes from the
# backlog.
BACKLOG_EVERY = 4
# From 10 microseconds to 10 seconds. client-go has the same bounds, and smaller ones.
_BOUNDS_SECONDS: Final = exponential_bounds(1e-5, 10, 7)


class QueueMeter:
    """The Prometheus counters of one queue, since the meter was attached to it."""

    def __init__(self) -> None:
        self.adds = 0
        self.retries = 0
        # The seconds that keys have waited for a worker, and that workers have spent on them.
        self.waits = Histogram(_BOUNDS_SECONDS)
        self.work = Histogram(_BOUNDS_SECONDS)
        # The event loop's own clock has a resolution of only a millisecond.
        self.now = time.monotonic
        # When each waiting key was queued. A key that was queued before the meter was attached is missing.
        self._queued_at: dict[Hashable, float] = {}

    def added(self, key: Hashable) -> None:
        """Records that a key has begun to wait."""
        self.adds += 1
        self._queued_at[key] = self.now()

    def taken(self, key: Hashable) -> None:
        """Records that a worker has taken a key."""
        queued_at = self._queued_at.pop(key, None)
        if queued_at is not None:
            self.waits.observe(self.now() - queued_at)

    def add_counters(self, other: "QueueMeter") -> None:
        """Adds the counters of another queue to those of this meter."""
        self.adds += other.adds
        self.retries += other.retries
        self.waits.add(other.waits)
        self.work.add(other.work)


class WorkQueue(Generic[K]):
    """A queue of distinct keys, with delays and an exponential back-off for each key.

    It holds one entry for each distinct key. There is no other limit, because dropping a key would lose work.
    """

    def __init__(
        self, *, retry_initial_ms: int = 5, retry_limit_ms: int = 60_000, rng: random.Random | None = None
    ) -> None:
        # The keys that wait for a worker, oldest first, and the same keys as a set.
        self._ready: deque[K] = deque()
        self._queued: set[K] = set()
        # An ordered set of the keys that were added during a pause, the newest last. None of them is in
        # `_ready`.
        self._backlog: dict[K, None] = {}
        self._is_paused = False
        # How many keys `get()` has returned, for comparison with BACKLOG_EVERY.
        self._taken = 0
        # The keys between `get()` and `done()`, and the subset that was added again in that time.
        self._processing: set[K] = set()
        self._dirty: set[K] = set()
        # The number of `retry()` calls for each key since `forget()`.
        self._failures: dict[K, int] = {}
        # The pending `add_after()` of each key.
        # Each timer with its time. For a very short delay, uvloop returns a handle that does not know it.
        self._timers: dict[K, tuple[asyncio.Handle, float]] = {}
        self._waiters: deque[asyncio.Future[None]] = deque()
        self._closed = False
        self._retry_initial_ms = retry_initial_ms
        self._retry_limit_ms = retry_limit_ms
        self._rng = rng or random.Random()
        # None until the queue's metrics are first scraped.
        self.meter: QueueMeter | None = None

    def __len__(self) -> int:
        return len(self._ready) + len(self._backlog)

    def pause(self) -> None:
        """Makes `add()` put keys into a low-priority backlog, until a worker first calls `get()`.

        A standby master watches objects and queues their keys, but starts its workers only when it becomes
        the leader. By then, the previous leader has already reconciled most of those keys. So `get()` prefers
        keys that are added after the pause. From the backlog it takes the newest key first, which the
        previous leader is the least likely to have reconciled.
        """
        self._is_paused = True

    def add(self, key: K) -> None:
        """Enqueues the key, unless it is queued; if it is being processed, enqueues it when that is done."""
        if self._closed or key in self._queued:
            return
        if self._backlog:
            self._backlog.pop(key, None)
        if key in self._processing:
            self._dirty.add(key)
            return
        if self._is_paused:
            self._backlog[key] = None
            return
        self._queued.add(key)
        self._ready.append(key)
        if self.meter is not None:
            self.meter.added(key)
        self._wake()

    def add_after(self, key: K, seconds: float) -> None:
        """Enqueues the key after a delay. If the key has several pending delays, only the earliest counts."""
        if self._closed:
            return
        if seconds <= 0:
            self.add(key)
            return
        loop = asyncio.get_running_loop()
        when = loop.time() + seconds
        if key in self._timers:
            timer, due_at = self._timers[key]
            if due_at <= when:
                return
            timer.cancel()
        self._timers[key] = (loop.call_at(when, self._on_timer, key), when)

    def end_delays(self) -> None:
        """Enqueues all keys that wait for a delay now."""
        for key, (timer, _) in list(self._timers.items()):
            timer.cancel()
            self._on_timer(key)

    def _on_timer(self, key: K) -> None:
        self._timers.pop(key, None)
        self.add(key)

    def retry(self, key: K, limit_ms: int | None = None) -> float:
        """Enqueues the key after its back-off, which grows with each retry since forget().

        `limit_ms` overrides the queue's longest delay. Returns the chosen delay in seconds.
        """
        failures = self._failures.get(key, 0)
        self._failures[key] = failures + 1
        if self.meter is not None:
            self.meter.retries += 1
        wait_ms = min(self._retry_initial_ms << min(failures, 30), limit_ms or self._retry_limit_ms)
        seconds = wait_ms * (0.5 + self._rng.random() / 2) / 1000
        self.add_after(key, seconds)
        return seconds

    def retries(self, key: K) -> int:
        return self._failures.get(key, 0)

    def forget(self, key: K) -> None:
        """Resets the key's back-off, after a success."""
        self._failures.pop(key, None)

    async def get(self) -> K:
        """Waits for the next key and returns it. Call `done()` after processing it.

        Raises: MailboxClosed once this queue is closed.
        """
        self._is_paused = False
        while not self._ready and not self._backlog:
            if self._closed:
                raise MailboxClosed("the work queue is closed")
            waiter: asyncio.Future[None] = asyncio.get_running_loop().create_future()
            self._waiters.append(waiter)
            try:
                await waiter
            except asyncio.CancelledError:
                # If this task was woken before it was cancelled, pass the wake-up on to the next waiter.
                if waiter.done() and not waiter.cancelled():
                    self._wake()
                raise
        self._taken += 1
        if self._backlog and (not self._ready or self._taken % BACKLOG_EVERY == 0):
            key = self._backlog.popitem()[0]
        else:
            key = self._ready.popleft()
            self._queued.discard(key)
        self._processing.add(key)
        if self.meter is not None:
            self.meter.taken(key)
        return key

    def done(self, key: K) -> None:
        """Marks a key from get() as processed."""
        self._processing.discard(key)
        if key in self._dirty:
            self._dirty.discard(key)
            self.add(key)

    def close(self) -> None:
        """Drops all waiting keys, and makes every `get()` raise MailboxClosed. Safe to call twice."""
        self._closed = True
        for timer, _ in self._timers.values():
            timer.cancel()
        self._timers.clear()
        self._ready.clear()
        self._backlog.clear()
        self._queued.clear()
        while self._waiters:
            self._wake()

    def _wake(self) -> None:
        while self._waiters:
            waiter = self._waiters.popleft()
            if not waiter.done():
                waiter.set_result(None)
                return
