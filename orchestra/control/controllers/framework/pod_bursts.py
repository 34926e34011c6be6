"""Detects bursts: periods in which very many pods change, such as a large rollout or the loss of many nodes.

During a burst, some controllers postpone status writes. While it is intense, they also reconcile each key
less often (`cooldown_ns`). Otherwise a Deployment whose pods start one by one would cost, for every few pods,
a pass over all its pods and three writes: the statuses of the ReplicaSet and the Deployment, and the
Endpoints.

There are two signs of a burst:

- A high rate of pod changes, measured by a count that decays exponentially.
- Overload: many pod changes arrive while the controllers cannot keep up. An overloaded server processes pod
  changes slowly, so the rate alone would miss such a burst.
"""

from collections.abc import Callable
from typing import Final

from orchestra.base.clock import Clock
from orchestra.base.units import NS_PER_MS, NS_PER_SECOND
from orchestra.pb import core

# The half-life of the decaying count of pod changes.
HALF_LIFE_NS: Final = NS_PER_SECOND
# A burst begins when the count reaches this value. Starting 100 pods causes fewer changes than this.
BURST_START_CHANGES: Final = 500
# A burst ends when the count falls below this value. It is less than half of BURST_START_CHANGES, so that a
# burst continues even if no pod changes for a second.
BURST_END_CHANGES: Final = 150
# The cooldown is the decaying count multiplied by this, up to COOLDOWN_NS_MAX.
COOLDOWN_NS_PER_CHANGE: Final = NS_PER_MS // 2
COOLDOWN_NS_MAX: Final = 500 * NS_PER_MS
# Changes are added to the count in batches of this size, so that most changes need not read the clock.
_BATCH_SIZE: Final = 32
# A burst that is due to overload lasts this long after the last sign of overload.
_OVERLOAD_DURATION_NS: Final = 3 * NS_PER_SECOND


class PodBursts:
    """Counts the recent changes of all pods.

    `is_busy` returns whether the controllers cannot keep up. They share a time budget in each event loop
    iteration, and are busy if they used it up in the last iteration.
    """

    def __init__(self, clock: Clock, is_busy: Callable[[], bool] = lambda: False) -> None:
        self._clock = clock
        self._is_busy = is_busy
        # Each pod change raises this score while the controllers are busy, and lowers it otherwise. It stays
        # between 0 and BURST_START_CHANGES, and the upper limit means overload.
        self._overload_score = 0
        self._overloaded_until_ns = clock.monotonic_ns()
        # The changes of the current batch, which are not yet part of `_count`.
        self._uncounted_changes = 0
        # The decaying count of changes, as it was at `_counted_ns`.
        self._count = 0.0
        self._counted_ns = clock.monotonic_ns()
        # Whether the count had reached BURST_START_CHANGES, and no later batch found it below
        # BURST_END_CHANGES.
        self._has_begun = False

    def pod_changed(self, old: core.Pod | None, new: core.Pod | None) -> None:
        """Counts one change. This is the handler for the pod informer."""
        self._uncounted_changes += 1
        if self._uncounted_changes == _BATCH_SIZE:
            now_ns = self._clock.monotonic_ns()
            decayed_count = self._count_at(now_ns)
            self._count = decayed_count + self._uncounted_changes
            self._counted_ns = now_ns
            self._uncounted_changes = 0
            self._has_begun = self._count >= (BURST_END_CHANGES if self._has_begun else BURST_START_CHANGES)
            step = _BATCH_SIZE if self._is_busy() else -_BATCH_SIZE
            if decayed_count >= 1:
                self._overload_score = min(max(self._overload_score + step, 0), BURST_START_CHANGES)
            else:
                # Hardly any pod has changed for some seconds.
                self._overload_score = 0
            if self._overload_score == BURST_START_CHANGES:
                self._overloaded_until_ns = now_ns + _OVERLOAD_DURATION_NS

    def is_active(self) -> bool:
        """Whether a burst is going on now."""
        now_ns = self._clock.monotonic_ns()
        is_rate_high = self._has_begun and self._count_at(now_ns) >= BURST_END_CHANGES
        return is_rate_high or now_ns < self._overloaded_until_ns

    def cooldown_ns(self) -> int:
        """Returns the minimum time between two reconciles of one work queue key.

        It is 0 while the count is below BURST_START_CHANGES, even during a burst, unless there is overload.
        """
        now_ns = self._clock.monotonic_ns()
        count = self._count_at(now_ns)
        if now_ns < self._overloaded_until_ns:
            count = max(count, BURST_START_CHANGES)
        return 0 if count < BURST_START_CHANGES else min(int(count * COOLDOWN_NS_PER_CHANGE), COOLDOWN_NS_MAX)

    def _count_at(self, now_ns: int) -> float:
        return self._count * float(0.5 ** ((now_ns - self._counted_ns) / HALF_LIFE_NS))
