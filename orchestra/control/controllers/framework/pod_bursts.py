"""Notices bursts of pods, during which controllers let the changes of one owner's pods add up.

A Deployment whose pods start one by one would otherwise cost a pass over all of them and three writes for
every few pods: the statuses of the ReplicaSet and the Deployment, and the Endpoints.

A rate alone does not show a burst: those writes keep a slow or large master from ever reaching it. So many
changes also make a burst if the controllers could not keep up meanwhile.
"""

from collections.abc import Callable
from typing import Final

from orchestra.base.clock import Clock
from orchestra.base.units import NS_PER_MS, NS_PER_SECOND
from orchestra.pb import core

# A change of a pod counts half as much after this time.
HALF_LIFE_NS: Final = NS_PER_SECOND
# A burst has this many changes, which is more than the start of 100 pods takes.
CHANGES_MIN: Final = 500
# It lasts while there are this many, so that a stall of a second does not end it.
CHANGES_LASTING: Final = 150
COOLDOWN_NS_EACH: Final = NS_PER_MS // 2
COOLDOWN_NS_MAX: Final = 500 * NS_PER_MS
# The count is aged once for this many changes, so that most changes read no clock.
_CHANGES_AT_ONCE: Final = 32
# The burst of a master that cannot keep up lasts this long after the last sign of that.
_STRAINED_NS: Final = 3 * NS_PER_SECOND


class PodBursts:
    """Counts the recent changes of all pods. is_busy: whether controllers wait for their turn to work."""

    def __init__(self, clock: Clock, is_busy: Callable[[], bool] = bool) -> None:
        self._clock = clock
        self._is_busy = is_busy
        # A change of a pod raises this count while the controllers are busy, and lowers it otherwise.
        self._strain = 0
        self._strained_until_ns = clock.monotonic_ns()
        self._new = 0
        self._count = 0.0
        self._has_begun = False
        self._counted_ns = clock.monotonic_ns()

    def pod_changed(self, old: core.Pod | None, new: core.Pod | None) -> None:
        """The handler for the informer of pods."""
        self._new += 1
        if self._new == _CHANGES_AT_ONCE:
            now_ns = self._clock.monotonic_ns()
            before = self._count_at(now_ns)
            self._count, self._counted_ns, self._new = before + self._new, now_ns, 0
            self._has_begun = self._count >= (CHANGES_LASTING if self._has_begun else CHANGES_MIN)
            step = _CHANGES_AT_ONCE if self._is_busy() else -_CHANGES_AT_ONCE
            # The strain returns to 0 when no pod has changed for some seconds.
            self._strain = min(max(self._strain + step, 0), CHANGES_MIN) if before >= 1 else 0
            if self._strain == CHANGES_MIN:
                self._strained_until_ns = now_ns + _STRAINED_NS

    def is_on(self) -> bool:
        """Whether there is a burst."""
        now_ns = self._clock.monotonic_ns()
        is_fast = self._has_begun and self._count_at(now_ns) >= CHANGES_LASTING
        return is_fast or now_ns < self._strained_until_ns

    def cooldown_ns(self) -> int:
        """The least time between two reconciles of one key: 0, unless there is a burst."""
        count = self._count_at(now_ns := self._clock.monotonic_ns())
        if now_ns < self._strained_until_ns:
            count = max(count, CHANGES_MIN)
        return 0 if count < CHANGES_MIN else min(int(count * COOLDOWN_NS_EACH), COOLDOWN_NS_MAX)

    def _count_at(self, now_ns: int) -> float:
        return self._count * float(0.5 ** ((now_ns - self._counted_ns) / HALF_LIFE_NS))
