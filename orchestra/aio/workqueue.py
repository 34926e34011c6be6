"""WorkQueue: the queue of a controller's keys. The model is client-go's workqueue.

A key is in the queue at most once, and is processed by one worker at a time. So many changes to an object
while its key waits cause one reconciliation, and a change during the reconciliation causes one more.
"""

import asyncio
import random
from collections import deque
from collections.abc import Hashable
from typing import Generic, TypeVar

from orchestra.aio.mailbox import MailboxClosed

K = TypeVar("K", bound=Hashable)

# While newer keys wait too, one in so many is taken from the backlog.
BACKLOG_EVERY = 4


class WorkQueue(Generic[K]):
    """A queue of distinct keys, with delays and an exponential back-off for each key.

    Bound: one entry for each distinct key. There is no other limit: dropping a key would lose work.
    """

    def __init__(
        self, *, retry_initial_ms: int = 5, retry_limit_ms: int = 60_000, rng: random.Random | None = None
    ) -> None:
        self._ready: deque[K] = deque()
        self._queued: set[K] = set()
        # The keys that were added during a pause, the newest last.
        self._backlog: dict[K, None] = {}
        self._is_paused = False
        self._taken = 0
        self._working: set[K] = set()
        self._changed: set[K] = set()
        self._failures: dict[K, int] = {}
        self._timers: dict[K, asyncio.TimerHandle] = {}
        self._waiters: deque[asyncio.Future[None]] = deque()
        self._closed = False
        self._retry_initial_ms = retry_initial_ms
        self._retry_limit_ms = retry_limit_ms
        self._rng = rng or random.Random()

    def __len__(self) -> int:
        return len(self._ready) + len(self._backlog)

    def pause(self) -> None:
        """Collects keys as a backlog until the next get(), because no worker runs yet.

        The backlog is served newest first, and keys that are added later overtake it. Most of its keys need
        no work, so it must not delay what does.
        """
        self._is_paused = True

    def add(self, key: K) -> None:
        """Enqueues the key, unless it is queued; if it is being processed, enqueues it when that is done."""
        if self._closed or key in self._queued:
            return
        if self._backlog:
            self._backlog.pop(key, None)
        if key in self._working:
            self._changed.add(key)
            return
        if self._is_paused:
            self._backlog[key] = None
            return
        self._queued.add(key)
        self._ready.append(key)
        self._wake()

    def add_after(self, key: K, seconds: float) -> None:
        """Enqueues the key after a delay. If it has several, the earliest counts."""
        if self._closed:
            return
        if seconds <= 0:
            self.add(key)
            return
        loop = asyncio.get_running_loop()
        when = loop.time() + seconds
        timer = self._timers.get(key)
        if timer is not None:
            if timer.when() <= when:
                return
            timer.cancel()
        self._timers[key] = loop.call_at(when, self._due, key)

    def _due(self, key: K) -> None:
        self._timers.pop(key, None)
        self.add(key)

    def retry(self, key: K, limit_ms: int | None = None) -> float:
        """Enqueues the key after its back-off, which grows with each retry since forget().

        `limit_ms` takes the place of the queue's own limit. Returns the delay. Units: seconds.
        """
        failures = self._failures.get(key, 0)
        self._failures[key] = failures + 1
        wait_ms = min(self._retry_initial_ms << min(failures, 30), limit_ms or self._retry_limit_ms)
        seconds = wait_ms * (0.5 + self._rng.random() / 2) / 1000
        self.add_after(key, seconds)
        return seconds

    def retries(self, key: K) -> int:
        """How often the key was retried since forget()."""
        return self._failures.get(key, 0)

    def forget(self, key: K) -> None:
        """Resets the key's back-off, after a success."""
        self._failures.pop(key, None)

    async def get(self) -> K:
        """The next key; call done() after processing it. Raises: MailboxClosed when the queue is closed."""
        self._is_paused = False
        while not self._ready and not self._backlog:
            if self._closed:
                raise MailboxClosed("the work queue is closed")
            waiter: asyncio.Future[None] = asyncio.get_running_loop().create_future()
            self._waiters.append(waiter)
            try:
                await waiter
            except asyncio.CancelledError:
                if waiter.done() and not waiter.cancelled():
                    self._wake()
                raise
        self._taken += 1
        if self._backlog and not (self._ready and self._taken % BACKLOG_EVERY):
            key = self._backlog.popitem()[0]
        else:
            key = self._ready.popleft()
            self._queued.discard(key)
        self._working.add(key)
        return key

    def done(self, key: K) -> None:
        """Marks a key from get() as processed."""
        self._working.discard(key)
        if key in self._changed:
            self._changed.discard(key)
            self.add(key)

    def close(self) -> None:
        """Drops all waiting keys and ends every get(). Safe to call twice."""
        self._closed = True
        for timer in self._timers.values():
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
