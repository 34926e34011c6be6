"""The line in which writes that only report progress wait during a burst of pods.

When hundreds of nodes are lost, thousands of workloads each lose a few pods. To write every step of each
would take several times as long as to replace the pods.
"""

import asyncio
from collections import OrderedDict
from collections.abc import Callable, Hashable
from typing import Final, Generic, TypeVar

from orchestra.base.clock import Clock
from orchestra.base.units import NS_PER_SECOND

K = TypeVar("K", bound=Hashable)

# So many writes pass at once, and after them so many in a second.
AT_ONCE: Final = 100
PER_SECOND: Final = 10
WAIT_NS_MAX: Final = 30 * NS_PER_SECOND
_LOOK_SECONDS: Final = 0.2


class SlowLane(Generic[K]):
    """Holds the keys of one controller while `is_burst`, and gives each to `requeue` when it may write.

    Bound: one entry for each key.
    """

    def __init__(self, clock: Clock, is_burst: Callable[[], bool], requeue: Callable[[K], None]) -> None:
        self._now_ns = clock.monotonic_ns
        self._is_burst = is_burst
        self._requeue = requeue
        self._tokens, self._filled_ns = float(AT_ONCE), self._now_ns()
        # Each key with the time at which it has begun to wait.
        self._waiting: OrderedDict[K, int] = OrderedDict()
        self._called: set[K] = set()
        self._is_looking = False

    def admits(self, key: K) -> bool:
        """Returns whether a key may write now. If not, it stands in line."""
        if key in self._called or not self._is_burst() or (not self._waiting and self._take_token()):
            self.leave(key)
            return True
        self._waiting.setdefault(key, self._now_ns())
        self._look_later()
        return False

    def leave(self, key: K) -> None:
        """Forgets a key that has nothing left to write."""
        self._waiting.pop(key, None)
        self._called.discard(key)

    def _take_token(self) -> bool:
        now_ns = self._now_ns()
        tokens = min(AT_ONCE, self._tokens + (now_ns - self._filled_ns) * PER_SECOND / NS_PER_SECOND)
        self._tokens = tokens - (tokens >= 1)
        self._filled_ns = now_ns
        return tokens >= 1

    def _look_later(self) -> None:
        if self._waiting and not self._is_looking:
            self._is_looking = True
            asyncio.get_running_loop().call_later(_LOOK_SECONDS, self._call_next)

    def _call_next(self) -> None:
        overdue_ns = self._now_ns() - (WAIT_NS_MAX if self._is_burst() else 0)
        while self._waiting and (self._take_token() or next(iter(self._waiting.values())) <= overdue_ns):
            self._called.add(key := self._waiting.popitem(last=False)[0])
            self._requeue(key)
        self._is_looking = False
        self._look_later()
