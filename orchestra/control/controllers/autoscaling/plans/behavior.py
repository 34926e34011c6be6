"""How much of a recommendation an autoscaler follows now: stabilization, the policies, and the bounds."""

import math
from collections.abc import Callable
from typing import Final, NamedTuple

from orchestra.control.controllers.autoscaling.plans.history import History, within
from orchestra.pb import autoscaling_v2 as v2

# Kubernetes decides this often, so its limit for one decision is a limit for this period here.
SYNC_SECONDS: Final = 15
_DOWN_WINDOW_SECONDS: Final = 300
# Brief measurements that agree for so long show a lasting load. While pods keep coming, there are no others.
_CONFIRMING_SECONDS: Final = 30

# A condition's reason and message.
Why = tuple[str, str]

READY: Final = ("ReadyForNewScale", "recommended size matches current size")
WITHIN_RANGE: Final = ("DesiredWithinRange", "the desired count is within the acceptable range")
TOO_FEW: Final = ("TooFewReplicas", "the desired replica count is less than the minimum replica count")
_TOO_MANY: Final = ("TooManyReplicas", "the desired replica count is more than the maximum replica count")
_TOO_FAST: Final = "the desired replica count is {} faster than the maximum scale rate"
UP_LIMIT: Final = ("ScaleUpLimit", _TOO_FAST.format("increasing"))
_DOWN_LIMIT: Final = ("ScaleDownLimit", _TOO_FAST.format("decreasing"))
_RECENT: Final = "recent recommendations were {}er than current one, applying the {}est recent recommendation"
UP_STABILIZED: Final = ("ScaleUpStabilized", _RECENT.format("low", "low"))
_DOWN_STABILIZED: Final = ("ScaleDownStabilized", _RECENT.format("high", "high"))
_UNMEASURED: Final = (
    "ScaleDownStabilized",
    "some pods have no current measurement, keeping the replicas that they may need",
)


class Paced(NamedTuple):
    """The replicas to have now, and what the conditions AbleToScale and ScalingLimited say of them."""

    replicas: int
    able: Why
    limited: Why
    history: History


def pace(
    spec: v2.HorizontalPodAutoscalerSpec,
    history: History,
    now_ns: int,
    *,
    current: int,
    wanted: int,
    sustained: int,
    steady: int,
    floor: int,
    may_be_low: bool,
) -> Paced:
    """Applies the behavior to a recommendation. `sustained` and `floor` are as in a Proposal.

    `steady` is the highest proposal that has no brief measurement. `may_be_low` says that the measurements
    may show less than the lasting load.
    """
    history = history.begun(current, now_ns)

    def before(seconds: int) -> int:
        return current - sum(within(history.changes, seconds, now_ns))

    # Brief measurements justify one step beyond what the load has lastingly needed. Otherwise a series of
    # spikes, which Kubernetes would average away, would add a step each.
    sustained = max(sustained, min([wanted, *within(history.lows, _CONFIRMING_SECONDS, now_ns)]))
    lasting = max([spec.minReplicas, *within(history.sustained, _DOWN_WINDOW_SECONDS, now_ns)])
    justified = max(sustained, _up_limit(spec, lambda seconds: lasting))
    most = max(current, min(justified, _up_limit(spec, before)))
    least = min(current, _down_limit(spec, before))

    stable = _stabilized(spec, history, now_ns, current, wanted)
    able = READY
    if max(stable, spec.minReplicas) < floor:
        stable = floor
        able = _UNMEASURED
    elif stable < wanted:
        able = UP_STABILIZED
    elif stable > max(wanted, spec.minReplicas):
        able = _DOWN_STABILIZED

    replicas = stable
    limited = WITHIN_RANGE
    if stable > min(most, spec.maxReplicas):
        replicas, limited = (most, UP_LIMIT) if most < spec.maxReplicas else (spec.maxReplicas, _TOO_MANY)
    elif stable < max(least, spec.minReplicas):
        replicas, limited = (least, _DOWN_LIMIT) if least > spec.minReplicas else (spec.minReplicas, TOO_FEW)
    # What the limit has held back is not remembered, so that a load that has passed adds no further pods.
    # Nor is more of a spike than it justifies, or spikes would keep the replicas of an earlier load
    # indefinitely.
    allowed = min(wanted, most, max(justified, steady))
    history = history.with_recommendation(wanted, allowed, sustained, now_ns, may_be_low=may_be_low)
    return Paced(replicas, able, limited, history)


def _stabilized(
    spec: v2.HorizontalPodAutoscalerSpec, history: History, now_ns: int, current: int, wanted: int
) -> int:
    down = spec.behavior.scaleDown
    is_given = down.HasField("stabilizationWindowSeconds")
    seconds = down.stabilizationWindowSeconds if is_given else _DOWN_WINDOW_SECONDS
    highest = max([wanted, *within(history.highs, seconds, now_ns)])
    if not spec.HasField("behavior"):
        return highest
    lowest = min(
        [wanted, *within(history.lasting_lows, spec.behavior.scaleUp.stabilizationWindowSeconds, now_ns)]
    )
    return min(max(current, lowest), highest)


def _up_limit(spec: v2.HorizontalPodAutoscalerSpec, before: Callable[[int], int]) -> int:
    """The most replicas that the policies allow. `before` gives the replicas of some seconds ago."""
    if not spec.HasField("behavior"):
        return max(2 * before(SYNC_SECONDS), 4)
    rules = spec.behavior.scaleUp
    if rules.selectPolicy == "Disabled":
        return before(0)
    limits = [
        before(each.periodSeconds) + each.value
        if each.type == "Pods"
        else math.ceil(before(each.periodSeconds) * (1 + each.value / 100))
        for each in rules.policies
    ]
    return min(limits) if rules.selectPolicy == "Min" else max(limits)


def _down_limit(spec: v2.HorizontalPodAutoscalerSpec, before: Callable[[int], int]) -> int:
    """The fewest replicas that the policies allow."""
    if not spec.HasField("behavior"):
        return 0
    rules = spec.behavior.scaleDown
    if rules.selectPolicy == "Disabled":
        return before(0)
    limits = [
        before(each.periodSeconds) - each.value
        if each.type == "Pods"
        else int(before(each.periodSeconds) * (1 - each.value / 100))
        for each in rules.policies
    ]
    return max(limits) if rules.selectPolicy == "Min" else min(limits)
