"""Notices bursts of pods, during which controllers let the changes of one owner's pods add up.

A Deployment whose pods start one by one would otherwise cost a pass over all of them and three writes for
every few pods: the statuses of the ReplicaSet and the Deployment, and the Endpoints.
"""

from typing import Final

from orchestra.base.clock import Clock
from orchestra.base.units import NS_PER_MS, NS_PER_SECOND
from orchestra.objects.kinds import ApiObject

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


class PodBursts:
    """Counts the recent changes of all pods."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._new = 0
        self._count = 0.0
        self._has_begun = False
        self._counted_ns = clock.monotonic_ns()

    def pod_changed(self, old: ApiObject | None, new: ApiObject | None) -> None:
        """The handler for the informer of pods."""
        self._new += 1
        if self._new == _CHANGES_AT_ONCE:
            now_ns = self._clock.monotonic_ns()
            self._count, self._counted_ns, self._new = self._count_at(now_ns) + self._new, now_ns, 0
            self._has_begun = self._count >= (CHANGES_LASTING if self._has_begun else CHANGES_MIN)

    def is_on(self) -> bool:
        """Whether there is a burst."""
        return self._has_begun and self._count_at(self._clock.monotonic_ns()) >= CHANGES_LASTING

    def cooldown_ns(self) -> int:
        """The least time between two reconciles of one key: 0, unless there is a burst."""
        count = self._count_at(self._clock.monotonic_ns())
        return 0 if count < CHANGES_MIN else min(int(count * COOLDOWN_NS_EACH), COOLDOWN_NS_MAX)

    def _count_at(self, now_ns: int) -> float:
        return self._count * float(0.5 ** ((now_ns - self._counted_ns) / HALF_LIFE_NS))
