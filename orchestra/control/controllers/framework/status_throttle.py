"""Rate-limits a controller's writes that only report progress, while very many pods are changing.

When hundreds of nodes are lost, thousands of workloads each lose a few pods. Writing every intermediate
status of each workload would take several times as long as replacing the pods. During such a burst,
controllers ask `StatusThrottle` before a write that can wait. A *key* identifies the object that a controller
reconciles, as in its work queue.
"""

import asyncio
from collections import OrderedDict
from collections.abc import Callable, Hashable
from typing import Final, Generic, TypeVar

from orchestra.base.clock import Clock
from orchestra.base.units import NS_PER_SECOND

K = TypeVar("K", bound=Hashable)

# The token bucket: its capacity, and its refill rate. Each write takes one token.
TOKENS_MAX: Final = 100
TOKENS_PER_SECOND: Final = 10
# A key that has waited this long may write without a token.
WAIT_NS_MAX: Final = 30 * NS_PER_SECOND
_POLL_SECONDS: Final = 0.2


class StatusThrottle(Generic[K]):
    """A token bucket with a first-in, first-out queue of one controller's keys.

    It throttles only while `is_burst` returns True. When a waiting key may write, it is passed to `requeue`,
    so that the controller reconciles it again. The throttle stores at most one entry for each key.
    """

    def __init__(self, clock: Clock, is_burst: Callable[[], bool], requeue: Callable[[K], None]) -> None:
        self._now_ns = clock.monotonic_ns
        self._is_burst = is_burst
        self._requeue = requeue
        # The number of tokens in the bucket, and when that number was last computed.
        self._tokens = float(TOKENS_MAX)
        self._filled_ns = self._now_ns()
        # The waiting keys, oldest first, each with the time at which it began to wait.
        self._waiting: OrderedDict[K, int] = OrderedDict()
        # The keys that have finished waiting and were requeued. Their next `may_write` returns True.
        self._released: set[K] = set()
        self._is_poll_scheduled = False

    def may_write(self, key: K) -> bool:
        """Returns whether this key's object may be written now. If not, the key will be requeued later."""
        if key in self._released or not self._is_burst() or (not self._waiting and self._take_token()):
            self.forget(key)
            return True
        self._waiting.setdefault(key, self._now_ns())
        self._schedule_poll()
        return False

    def forget(self, key: K) -> None:
        """Forgets a key that has nothing left to write."""
        self._waiting.pop(key, None)
        self._released.discard(key)

    def _take_token(self) -> bool:
        now_ns = self._now_ns()
        tokens = min(
            TOKENS_MAX, self._tokens + (now_ns - self._filled_ns) * TOKENS_PER_SECOND / NS_PER_SECOND
        )
        has_token = tokens >= 1
        self._tokens = tokens - 1 if has_token else tokens
        self._filled_ns = now_ns
        return has_token

    def _schedule_poll(self) -> None:
        if self._waiting and not self._is_poll_scheduled:
            self._is_poll_scheduled = True
            asyncio.get_running_loop().call_later(_POLL_SECONDS, self._release_due_keys)

    def _release_due_keys(self) -> None:
        """Requeues the keys that get a token or have waited too long, and all keys once the burst is over."""
        overdue_ns = self._now_ns() - (WAIT_NS_MAX if self._is_burst() else 0)
        while self._waiting and (self._take_token() or next(iter(self._waiting.values())) <= overdue_ns):
            key, _ = self._waiting.popitem(last=False)
            self._released.add(key)
            self._requeue(key)
        self._is_poll_scheduled = False
        self._schedule_poll()
