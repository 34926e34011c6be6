"""The number of replicas that one metric calls for. Values are in thousandths of their unit.

Kubernetes decides every 15 s, on measurements that all pods took at about the same time. Here a decision can
follow the last within a second, on measurements of different ages. So this module also asks which pods
served while each measurement was taken.
"""

import math
from collections.abc import Callable, Mapping
from typing import Any, Final, NamedTuple

from orchestra.base.records import dataclass
from orchestra.base.units import NS_PER_SECOND
from orchestra.control.controllers.autoscaling.plans.history import History
from orchestra.control.controllers.autoscaling.plans.model import (
    Load,
    Observed,
    Reading,
    is_from_agents,
    source_of,
)
from orchestra.control.controllers.plans.pods import condition
from orchestra.objects.pods.readiness import is_marked_node_lost
from orchestra.objects.pods.resources import amount_of, pod_amounts
from orchestra.objects.quantity import BINARY, DECIMAL, MILLI_IN_NANOS, Quantity, parse_quantity
from orchestra.objects.times import ns_of
from orchestra.pb import autoscaling_v2 as v2
from orchestra.pb import core

# The defaults of kube-controller-manager's flags.
_TOLERANCE: Final = 0.1
_CPU_INITIALIZATION_NS: Final = 300 * NS_PER_SECOND
_INITIAL_READINESS_NS: Final = 30 * NS_PER_SECOND
# For so long after a pod has become ready, its cpu may still be that of its start.
_YOUNG_NS: Final = 60 * NS_PER_SECOND
# A pod on a lost node may still serve. After so long it is evicted, unless it has a toleration of its own.
_DOUBTED_NS: Final = 300 * NS_PER_SECOND
# The time that traffic takes to reach a pod that has become ready.
_SHIFT_NS: Final = NS_PER_SECOND
# A mean of the cpu over a shorter window may show only a spike or a pause.
_BRIEF_NS: Final = 10 * NS_PER_SECOND
_INT32_MAX: Final = 2**31 - 1
# The place of each resource in a container's measurement, and the thousandths in its unit there.
_MEASURED: Final = {"cpu": (0, 1), "memory": (1, 1000)}
_NO_PODS: Final = "no pods returned by selector while calculating replica count"


class Unusable(Exception):
    """A metric gives no number of replicas. The text says why."""


class Unmeasured(Unusable):
    """A metric has no measurements, which is normal for a short time after a start."""


@dataclass(frozen=True, slots=True)
class Proposal:
    """What one metric calls for."""

    replicas: int
    # As many of these as the load needs without its brief measurements.
    sustained: int
    # Fewer replicas than these would rest on measurements that are missing or outdated.
    floor: int
    current: v2.MetricValueStatus
    # Whether some of the measurements are brief.
    is_brief: bool = False
    # Whether a new pod counts as idle, so that the load may be higher than it seems.
    has_latecomers: bool = False


class _Sample(NamedTuple):
    value: int
    began_ns: int
    is_brief: bool = False


class _Aim(NamedTuple):
    """A target for the mean over pods."""

    # The values of some pods, by name, as a multiple of the target.
    ratio: Callable[[Mapping[str, int]], float]
    # The value that a pod without a measurement is given before a scale-down.
    assumed: Callable[[str], int]
    status: Callable[[Mapping[str, int]], v2.MetricValueStatus]


def propose(seen: Observed, history: History, index: int) -> Proposal:
    """The proposal of the metric at a place in the spec. Raises: Unusable."""
    metric = seen.autoscaler.spec.metrics[index]
    source = source_of(metric)
    if is_from_agents(metric):
        try:
            return _of_resource(seen, history, source)
        except Unusable as error:
            what = "usage" if source.target.HasField("averageValue") else "utilization"
            raise type(error)(f"failed to get {source.name} {what}: {error}") from None
    reading = seen.readings.get(index)
    name = f"{'external ' * (metric.type == 'External')}metric {source.metric.name}"
    if reading is None:
        raise Unmeasured(f"unable to get {name}: its adapter has not answered yet")
    if reading.error:
        raise Unusable(f"unable to get {name}: {reading.error}")
    if metric.type == "Pods":
        samples = {pod: _Sample(value, reading.asked_ns) for pod, value in reading.items}
        return _over_pods(seen, history, samples, _average(source.target), "")
    is_average = source.target.HasField("averageValue")
    if metric.type == "Object":
        is_average = source.target.type == "AverageValue"
        if source.target.type == "Utilization" or not source.target.HasField(
            "averageValue" if is_average else "value"
        ):
            raise Unusable(
                "invalid object metric source: neither a value target nor an average value target was set"
            )
    return _of_total(seen, history, reading, source.target, is_average=is_average)


def _is_tolerated(seen: Observed, ratio: float) -> bool:
    behavior = seen.autoscaler.spec.behavior
    down, up = (
        parse_quantity(rules.tolerance.string).nanos / 1e9 if rules.HasField("tolerance") else _TOLERANCE
        for rules in (behavior.scaleDown, behavior.scaleUp)
    )
    return 1.0 - down <= ratio <= 1.0 + up


def _towards(seen: Observed, ratio: float, wanted: int) -> int:
    """Returns `wanted`, unless the ratio is tolerated or points the other way."""
    current = seen.scale.spec.replicas
    if _is_tolerated(seen, ratio):
        return current
    return max(current, wanted) if ratio > 1 else max(0, min(current, wanted))


def _milli(quantity: Any) -> int:
    return parse_quantity(quantity.string).milli()


def _value(field: str, milli: int, resource: str = "") -> v2.MetricValueStatus:
    made = v2.MetricValueStatus()
    form = BINARY if resource == "memory" else DECIMAL
    # A fraction of a byte would make the text unreadable.
    shown = milli // 1_024_000 * 1_024_000 if resource == "memory" else milli
    getattr(made, field).string = str(Quantity(shown * MILLI_IN_NANOS, form))
    return made


def _of_total(
    seen: Observed, history: History, reading: Reading, target: v2.MetricTarget, *, is_average: bool
) -> Proposal:
    """The proposal of a metric that has one value for the whole workload."""
    total = sum(value for _, value in reading.items)
    if is_average:
        each = _milli(target.averageValue)
        replicas = _towards(seen, total / (each * seen.scale.spec.replicas), -(-total // each))
        current = _value("averageValue", -(-total // max(1, seen.scale.status.replicas)))
    else:
        ratio = total / _milli(target.value)
        if not seen.pods and not _is_tolerated(seen, ratio):
            raise Unmeasured(f"unable to calculate ready pods: {_NO_PODS}")
        # With today's pods, the same reading would be multiplied again after each change.
        replicas = _towards(seen, ratio, math.ceil(ratio * history.serving_at(reading.asked_ns)))
        current = _value("value", total)
    return Proposal(replicas, replicas, 0, current)


def _average(target: v2.MetricTarget, resource: str = "") -> _Aim:
    each = _milli(target.averageValue)
    return _Aim(
        lambda values: sum(values.values()) // len(values) / each,
        lambda name: each,
        lambda values: _value("averageValue", sum(values.values()) // len(values), resource),
    )


def _utilization(target: int, requests: Mapping[str, int], resource: str) -> _Aim:
    def percent(values: Mapping[str, int]) -> int:
        if not (requested := sum(requests[name] for name in values)):
            raise Unusable(f"the measured pods request no {resource}")
        return min(sum(values.values()) * 100 // requested, _INT32_MAX)

    def status(values: Mapping[str, int]) -> v2.MetricValueStatus:
        made = _value("averageValue", sum(values.values()) // len(values), resource)
        made.averageUtilization = percent(values)
        return made

    return _Aim(
        lambda values: percent(values) / target, lambda name: requests[name] * max(100, target) // 100, status
    )


def _lasting(pod: core.Pod, only: str) -> list[core.Container]:
    """The containers that run as long as the pod does, or the one of a name."""
    sidecars = (each for each in pod.spec.initContainers if each.restartPolicy == "Always")
    return [each for each in (*pod.spec.containers, *sidecars) if only in ("", each.name)]


def _request(pod: core.Pod, resource: str, container: str) -> int:
    name = pod.metadata.name
    unit = _MEASURED[resource][1]
    if pod.spec.resources.requests and not container:
        if (amount := pod_amounts(pod.spec).get(resource)) is None:
            raise Unusable(f"missing pod-level request for {resource} in Pod {name}")
        return amount * unit
    total = 0
    for each in _lasting(pod, container):
        if resource not in each.resources.requests:
            raise Unusable(f"missing request for {resource} in container {each.name} of Pod {name}")
        total += amount_of(resource, each.resources.requests[resource].string)
    return total * unit


def _sample(load: Load | None, names: list[str], resource: str) -> _Sample | None:
    if load is None or not names or not all(name in load.containers for name in names):
        return None
    place, unit = _MEASURED[resource]
    value = sum(load.containers[name][place] for name in names) * unit
    return _Sample(value, load.began_ns, resource == "cpu" and load.window_ns < _BRIEF_NS)


def _of_resource(seen: Observed, history: History, source: Any) -> Proposal:
    resource = source.name
    container = getattr(source, "container", "")
    target = source.target
    if resource not in _MEASURED:
        raise Unusable(f"unable to get metrics for resource {resource}: only cpu and memory are measured")
    if target.HasField("averageValue"):
        aim = _average(target, resource)
    else:
        requests = {pod.metadata.name: _request(pod, resource, container) for pod in seen.pods}
        aim = _utilization(target.averageUtilization, requests, resource)
    samples = dict[str, _Sample]()
    has_container = False
    is_blind = False
    for pod in seen.pods:
        names = [each.name for each in _lasting(pod, container)]
        has_container |= bool(names)
        if (sample := _sample(seen.loads.get(pod.metadata.uid), names, resource)) is not None:
            samples[pod.metadata.name] = sample
        elif names:
            is_blind |= pod.metadata.uid in history.serving
            is_blind |= is_marked_node_lost(pod) and seen.wall_ns < _readiness_changed_ns(pod) + _DOUBTED_NS
    if seen.pods and not has_container:
        raise Unusable(f"no pod of the target has a container named {container}")
    if not samples:
        raise Unmeasured(
            f"unable to get metrics for resource {resource}: no metrics returned from resource metrics API"
        )
    return _over_pods(seen, history, samples, aim, resource, is_blind=is_blind)


def _readiness_changed_ns(pod: core.Pod) -> int:
    """When the pod last became ready or unready, by the wall clock."""
    return ns_of((condition(pod, "Ready") or core.PodCondition()).lastTransitionTime)


def _without_starts(
    seen: Observed, samples: Mapping[str, _Sample], values: Mapping[str, int]
) -> dict[str, int]:
    """The cpu of each pod, with that of a young one cut to the most that an older one uses.

    An application may be ready before it has finished starting. Each new pod would then call for more.
    """
    since = {pod.metadata.name: _readiness_changed_ns(pod) for pod in seen.pods}
    first_ns = min(since[name] for name in values)
    to_wall_ns = seen.wall_ns - seen.now_ns
    most = max(
        value
        for name, value in values.items()
        if since[name] <= max(first_ns, samples[name].began_ns + to_wall_ns - _YOUNG_NS)
    )
    return {name: min(value, most) for name, value in values.items()}


def _is_warming_up(seen: Observed, pod: core.Pod, sample: _Sample) -> bool:
    """Whether the cpu that a pod uses may be that of its start."""
    ready = condition(pod, "Ready")
    if ready is None or not pod.status.HasField("startTime"):
        return True
    started_ns = ns_of(pod.status.startTime)
    since_ns = ns_of(ready.lastTransitionTime)
    if seen.wall_ns < started_ns + _CPU_INITIALIZATION_NS:
        return ready.status == "False" or sample.began_ns + seen.wall_ns - seen.now_ns < since_ns
    return ready.status == "False" and since_ns < started_ns + _INITIAL_READINESS_NS


def _latecomers(joined: Mapping[str, int], samples: Mapping[str, _Sample]) -> list[str]:
    """The pods whose load may also be in the measurement of a pod that served before them."""
    late = []
    began_ns = math.inf
    by_time: dict[int, list[str]] = {}
    for name, joined_ns in joined.items():
        by_time.setdefault(joined_ns, []).append(name)
    for joined_ns, names in sorted(by_time.items()):
        if began_ns < joined_ns + _SHIFT_NS:
            late += names
        else:
            began_ns = min(began_ns, *(samples[name].began_ns for name in names))
    return late


def _over_pods(
    seen: Observed,
    history: History,
    samples: Mapping[str, _Sample],
    aim: _Aim,
    resource: str,
    *,
    is_blind: bool = False,
) -> Proposal:
    """The proposal of a metric with a value for each pod. is_blind: a pod that may serve is not measured."""
    if not seen.pods:
        raise Unmeasured(_NO_PODS)
    values = dict[str, int]()
    unready = list[str]()
    missing = list[str]()
    joined: dict[str, int] = {}
    for pod in seen.pods:
        name = pod.metadata.name
        uid = pod.metadata.uid
        if uid in history.serving:
            joined[name] = history.serving[uid]
        if pod.status.phase == "Pending":
            unready.append(name)
        elif name not in samples:
            missing.append(name)
        elif resource == "cpu" and _is_warming_up(seen, pod, samples[name]):
            unready.append(name)
        else:
            values[name] = samples[name].value
    late = list(_latecomers({name: joined[name] for name in values if name in joined}, samples))
    for name in late:
        del values[name]
        unready.append(name)
    if not values:
        raise Unmeasured("did not receive metrics for targeted pods (pods might be unready)")

    # The pods without a usable value get one that works against the change.
    current = seen.scale.spec.replicas
    measured = aim.ratio(values)
    if measured > 1:
        filled = _without_starts(seen, samples, values) if resource == "cpu" else values
        filled = filled | dict.fromkeys((*missing, *unready), 0)
    else:
        filled = values | {name: aim.assumed(name) for name in missing}
    ratio = aim.ratio(filled)
    is_reversed = measured == 1 or (ratio > 1) != (measured > 1)
    replicas = current if is_reversed else _towards(seen, ratio, math.ceil(ratio * len(filled)))

    brief = {name for name in values if samples[name].is_brief}
    sustained = replicas
    if brief or replicas <= current:
        sustained = min(replicas, math.ceil(aim.ratio(values | dict.fromkeys(brief, 0)) * len(values)))

    # Each pod whose share of the load the measurements may not show keeps one replica.
    began_ns = min(samples[name].began_ns for name in values)
    unsure = brief.union(
        (name for name in unready if name in joined),
        (name for name in values if samples[name].began_ns < joined.get(name, samples[name].began_ns)),
    )
    floor = replicas + len(unsure) + sum(until_ns > began_ns for _, until_ns in history.left)
    floor = current if is_blind else min(floor, current)
    return Proposal(replicas, sustained, floor, aim.status(values), bool(brief), bool(late))
