"""What a HorizontalPodAutoscaler remembers between its decisions, only in the leader's memory.

Stabilization windows need the earlier recommendations (numbers of replicas), and scaling policies the earlier
changes. The replica calculator needs to know when each pod was *serving*, that is, running and ready.

All times are readings of the monotonic clock, in nanoseconds.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from typing import Final

from orchestra.base.units import NS_PER_SECOND

# How long entries are kept: the longest stabilization window, which also exceeds the longest period of a
# policy.
_KEPT_NS: Final = 3600 * NS_PER_SECOND
# How long a pod is remembered after it has stopped serving. No usable measurement of load is older than this.
_PAST_SERVING_KEPT_NS: Final = 60 * NS_PER_SECOND
# After this long without a recommendation, the current replicas are added as one, as at the start.
_GAP_NS: Final = 60 * NS_PER_SECOND

# Pairs of a time and a number, the oldest first.
Series = tuple[tuple[int, int], ...]


def numbers_within(series: Series, seconds: int, now_ns: int) -> list[int]:
    """Returns the numbers that were added to a series within the last `seconds`."""
    return [number for at_ns, number in series if at_ns > now_ns - seconds * NS_PER_SECOND]


def _with_extreme(series: Series, now_ns: int, number: int, sign: int = 1) -> Series:
    """Appends a number, and drops those that can no longer be a window's maximum (minimum, for `sign` -1)."""
    kept = (each for each in series if sign * each[1] > sign * number and each[0] > now_ns - _KEPT_NS)
    return (*kept, (now_ns, number))


@dataclass(frozen=True, slots=True)
class AutoscalerHistory:
    """The past of one autoscaler. A new leader begins with an empty history."""

    # The recommendations that may still be the highest of a window, and those that may be the lowest. The
    # stabilization window for scaling down uses `highs`. The minimum of `lows` shows whether a high load has
    # lasted without a break.
    highs: Series = ()
    lows: Series = ()
    # Like `lows`, but it omits a decrease that may be only a pause in the load. The stabilization window for
    # scaling up uses this series.
    lasting_lows: Series = ()
    # Like `highs`, but of recommendations that ignore CPU spikes. For a spike, a policy such as "add 4 pods"
    # is applied to the recent maximum of this series, so that repeated spikes do not each add 4 more.
    sustained: Series = ()
    # The replicas that the autoscaler has added, and as negative numbers those that it has removed.
    changes: Series = ()
    # For each serving pod, by uid: since when it is known to be serving.
    serving: Mapping[str, int] = field(default_factory=dict)
    # For each pod that has recently stopped serving: (since when, until when) it served.
    past_serving_periods: tuple[tuple[int, int], ...] = ()
    # Since when at least one of the autoscaler's metrics has had no measurements, or None if all have some.
    # Missing measurements count as a failure only once they have been missing for a while.
    waiting_since_ns: int | None = None

    def with_serving(self, uids: Iterable[str], now_ns: int) -> "AutoscalerHistory":
        """Returns the history with exactly these pods serving now."""
        serving = {uid: self.serving.get(uid, now_ns) for uid in uids}
        past_periods = [
            each for each in self.past_serving_periods if each[1] > now_ns - _PAST_SERVING_KEPT_NS
        ]
        past_periods += ((since_ns, now_ns) for uid, since_ns in self.serving.items() if uid not in serving)
        return replace(self, serving=serving, past_serving_periods=tuple(past_periods))

    def with_initial_recommendation(self, replicas: int, now_ns: int) -> "AutoscalerHistory":
        """Adds the current replicas as a recommendation if the history has no recent one.

        So a whole stabilization window passes before they are reduced, even under a new leader.
        """
        if self.highs and self.highs[-1][0] > now_ns - _GAP_NS:
            return self
        return self.with_recommendation(wanted=replicas, allowed=replicas, sustained=replicas, now_ns=now_ns)

    def with_recommendation(
        self, wanted: int, allowed: int, sustained: int, now_ns: int, *, may_be_low: bool = False
    ) -> "AutoscalerHistory":
        """Returns the history with a recommendation added.

        Args:
            wanted: the replicas that the metrics call for.
            allowed: `wanted`, or less if the limits on scaling up do not permit that many now. `highs` gets
                this number, or else pods could still be added after the load has dropped.
            sustained: what `wanted` would be without CPU spikes. To compute it, the caller assumes that each
                pod with a brief measurement uses no CPU.
            may_be_low: whether `wanted` may underestimate the load. That is so if a measurement was brief,
                or if the usage of a pod was ignored because the pod has only just become ready.
        """
        lasting = self.lasting_lows
        # A low recommendation blocks scaling up for a whole stabilization window. A short pause in the load
        # must not have that effect, because it has none in Kubernetes, which averages over longer periods.
        is_pause = may_be_low and lasting and wanted < lasting[-1][1]
        return replace(
            self,
            highs=_with_extreme(self.highs, now_ns, allowed),
            lows=_with_extreme(self.lows, now_ns, wanted, sign=-1),
            lasting_lows=lasting if is_pause else _with_extreme(lasting, now_ns, wanted, sign=-1),
            sustained=_with_extreme(self.sustained, now_ns, sustained),
        )

    def with_change(self, change: int, now_ns: int) -> "AutoscalerHistory":
        """Returns the history after the autoscaler has changed the replicas by `change`."""
        kept = (each for each in self.changes if each[0] > now_ns - _KEPT_NS)
        return replace(self, changes=(*kept, (now_ns, change)))

    def serving_at(self, at_ns: int) -> int:
        """Returns how many pods were serving at a recent time."""
        gone = sum(since_ns <= at_ns < until_ns for since_ns, until_ns in self.past_serving_periods)
        return gone + sum(since_ns <= at_ns for since_ns in self.serving.values())
