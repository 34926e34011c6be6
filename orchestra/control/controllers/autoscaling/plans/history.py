"""What an autoscaler remembers between its decisions. It is only in the leader's memory.

All times are readings of the monotonic clock, in nanoseconds.
"""

from collections.abc import Iterable, Mapping
from dataclasses import field, replace
from typing import Final

from orchestra.base.records import dataclass
from orchestra.base.units import NS_PER_SECOND

# The longest stabilization window, which is also longer than the longest period of a policy.
_KEPT_NS: Final = 3600 * NS_PER_SECOND
# No current measurement reaches further back.
_LEFT_KEPT_NS: Final = 60 * NS_PER_SECOND
# After so long without a recommendation, the stabilization windows begin again.
_GAP_NS: Final = 60 * NS_PER_SECOND

# Pairs of a time and a number, the oldest first.
Series = tuple[tuple[int, int], ...]


def within(series: Series, seconds: int, now_ns: int) -> list[int]:
    """The numbers of the last seconds."""
    return [number for at_ns, number in series if at_ns > now_ns - seconds * NS_PER_SECOND]


def _with_extreme(series: Series, now_ns: int, number: int, sign: int = 1) -> Series:
    """Adds a number, and drops those that can no longer be the maximum (the minimum, for sign -1)."""
    kept = (each for each in series if sign * each[1] > sign * number and each[0] > now_ns - _KEPT_NS)
    return (*kept, (now_ns, number))


@dataclass(frozen=True, slots=True)
class History:
    """One autoscaler's past. A new leader begins with an empty one."""

    # The recommendations that may still be the highest of a window, and those that may be the lowest.
    highs: Series = ()
    lows: Series = ()
    # Like `lows`, without the dips that brief measurements and new pods have caused.
    lasting_lows: Series = ()
    # Like `highs`, for the replicas that the load needs without its brief measurements.
    sustained: Series = ()
    # The replicas that the autoscaler has added, and as negative numbers those that it has removed.
    changes: Series = ()
    # By uid, since when each pod is known to serve.
    serving: Mapping[str, int] = field(default_factory=dict)
    # From when and until when each pod served that has lately stopped serving.
    left: tuple[tuple[int, int], ...] = ()
    # Since when a metric has been waiting for measurements. None if none is.
    waiting_since_ns: int | None = None

    def with_serving(self, uids: Iterable[str], now_ns: int) -> "History":
        """Notes which pods serve now."""
        serving = {uid: self.serving.get(uid, now_ns) for uid in uids}
        left = [each for each in self.left if each[1] > now_ns - _LEFT_KEPT_NS]
        left += ((since_ns, now_ns) for uid, since_ns in self.serving.items() if uid not in serving)
        return replace(self, serving=serving, left=tuple(left))

    def begun(self, replicas: int, now_ns: int) -> "History":
        """Takes the present replicas for a recommendation if nothing recent is known.

        So a whole stabilization window passes before they are reduced, also under a new leader.
        """
        if self.highs and self.highs[-1][0] > now_ns - _GAP_NS:
            return self
        return self.with_recommendation(replicas, replicas, replicas, now_ns)

    def with_recommendation(
        self, wanted: int, allowed: int, sustained: int, now_ns: int, *, may_be_low: bool = False
    ) -> "History":
        """Notes a recommendation. `allowed` is as much of it as the limit of a scale-up lets through."""
        lasting = self.lasting_lows
        # Kubernetes would average a short pause away, so it must not restart the window of a scale-up.
        is_pause = may_be_low and lasting and wanted < lasting[-1][1]
        return replace(
            self,
            highs=_with_extreme(self.highs, now_ns, allowed),
            lows=_with_extreme(self.lows, now_ns, wanted, -1),
            lasting_lows=lasting if is_pause else _with_extreme(lasting, now_ns, wanted, -1),
            sustained=_with_extreme(self.sustained, now_ns, sustained),
        )

    def with_change(self, change: int, now_ns: int) -> "History":
        """Notes that the autoscaler has added or removed replicas."""
        kept = (each for each in self.changes if each[0] > now_ns - _KEPT_NS)
        return replace(self, changes=(*kept, (now_ns, change)))

    def serving_at(self, at_ns: int) -> int:
        """How many pods served at a recent time."""
        gone = sum(since_ns <= at_ns < until_ns for since_ns, until_ns in self.left)
        return gone + sum(since_ns <= at_ns for since_ns in self.serving.values())
