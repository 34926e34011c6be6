"""One decision of an autoscaler: the replicas that its target is to have, and what its status says."""

from dataclasses import replace
from typing import Final

from orchestra.base.errors import BadRequest
from orchestra.base.records import dataclass
from orchestra.base.units import NS_PER_SECOND
from orchestra.control.controllers.autoscaling.plans import behavior
from orchestra.control.controllers.autoscaling.plans.history import History
from orchestra.control.controllers.autoscaling.plans.model import Observed, is_from_agents, source_of
from orchestra.control.controllers.autoscaling.plans.replica_calculator import (
    Proposal,
    Unmeasured,
    Unusable,
    propose,
)
from orchestra.control.controllers.autoscaling.plans.status import ABLE, ACTIVE, LIMITED, VALID_METRIC, Report
from orchestra.objects.pods.readiness import is_ready
from orchestra.objects.selectors import parse_label_selector, selector_from
from orchestra.pb import autoscaling_v2 as v2

# New pods and a new leader get their first usable measurements within this time, so their lack is no failure.
_PATIENCE_NS: Final = 45 * NS_PER_SECOND
# While the load wants more pods than it gets, the next decision comes this soon.
_URGENT_SECONDS: Final = 2
_GOT_SCALE: Final = ("SucceededGetScale", "the HPA controller was able to get the target's current scale")
_DISABLED: Final = "ScalingDisabled"


@dataclass(frozen=True, slots=True)
class Plan:
    """What to do. The report is complete unless the replicas change: then it needs the write's outcome."""

    replicas: int
    report: Report
    history: History
    # Why the replicas change.
    reason: str = ""
    # When to decide again if nothing happens.
    again_seconds: int = behavior.SYNC_SECONDS


def plan(seen: Observed, history: History) -> Plan:
    """Decides on an autoscaler whose target's scale has been read."""
    spec = seen.autoscaler.spec
    current = seen.scale.spec.replicas
    report = Report(seen.autoscaler, seen.wall_ns)
    report.status.currentReplicas = report.status.desiredReplicas = current
    if not any(each.type == ABLE and each.status == "True" for each in report.status.conditions):
        report.set(ABLE, _GOT_SCALE, holds=True)
    if current == 0:
        message = "scaling is disabled since the replica count of the target is zero"
        if seen.is_asleep:
            message = "the target is asleep: a connection to its Service wakes it, and scaling then resumes"
        _stand_by(report, (_DISABLED, message), [])
        return Plan(0, report, History())
    report.drop(_DISABLED)
    serving = (pod.metadata.uid for pod in seen.pods if pod.status.phase == "Running" and is_ready(pod))
    history = history.with_serving(serving, seen.now_ns)
    if current > spec.maxReplicas:
        return Plan(spec.maxReplicas, report, history, "Current number of replicas above Spec.MaxReplicas")
    if current < spec.minReplicas:
        return Plan(spec.minReplicas, report, history, "Current number of replicas below Spec.MinReplicas")
    if (fault := _selector_fault(seen)) is not None:
        why, warning = fault
        _stand_by(report, why, [])
        report.warnings += (warning, ("FailedComputeMetricsReplicas", warning[1]))
        return Plan(current, report, history)
    return _by_metrics(seen, history, report)


def _stand_by(report: Report, why: behavior.Why, metrics: list[v2.MetricStatus]) -> None:
    """Says why the autoscaler makes no recommendation."""
    report.set(ABLE, _GOT_SCALE, holds=True)
    report.set(ACTIVE, why, holds=False)
    report.set_metrics(metrics)


def _selector_fault(seen: Observed) -> tuple[behavior.Why, behavior.Why] | None:
    """The condition and the warning for a target whose pods cannot be told from others."""
    text = seen.scale.status.selector
    try:
        if parse_label_selector(text).everything:
            why = ("InvalidSelector", "the HPA target's scale is missing a selector")
            return why, ("SelectorRequired", "selector is required")
    except BadRequest as error:
        message = f"couldn't convert selector into a corresponding internal selector object: {error}"
        return ("InvalidSelector", message), ("InvalidSelector", message)
    if not seen.rivals:
        return None
    its = seen.autoscaler.metadata
    names = " ".join(f"{its.namespace}/{name}" for name in sorted((its.name, *seen.rivals)))
    why = ("AmbiguousSelector", f"pods by selector {text} are controlled by multiple HPAs: [{names}]")
    return why, why


def _by_metrics(seen: Observed, history: History, report: Report) -> Plan:
    spec = seen.autoscaler.spec
    current = seen.scale.spec.replicas
    now_ns = seen.now_ns
    proposals = dict[int, Proposal]()
    errors = dict[int, Unusable]()
    for index in range(len(spec.metrics)):
        try:
            proposals[index] = propose(seen, history, index)
        except Unusable as error:
            errors[index] = error
    awaited = {index for index, error in errors.items() if isinstance(error, Unmeasured)}
    since_ns = now_ns if history.waiting_since_ns is None else history.waiting_since_ns
    history = replace(history, waiting_since_ns=since_ns if awaited else None)
    if now_ns - since_ns >= _PATIENCE_NS:
        awaited.clear()
    failures = {index: error for index, error in errors.items() if index not in awaited}
    report.warnings += ((_failed(spec.metrics[index]), str(error)) for index, error in failures.items())
    statuses = _statuses(seen.autoscaler, proposals, awaited)

    highest = max(proposals, key=lambda index: proposals[index].replicas, default=None)
    # A metric that cannot be read may be the one that needs the present replicas.
    if highest is None or (errors and max(1, proposals[highest].replicas) < current):
        if failures:
            _fail(report, spec, failures, statuses)
        return Plan(current, report, history, "", _URGENT_SECONDS if awaited else behavior.SYNC_SECONDS)

    wanted = proposals[highest].replicas
    name = _name(spec.metrics[highest])
    paced = behavior.pace(
        spec,
        history,
        now_ns,
        current=current,
        wanted=wanted,
        sustained=max(each.sustained for each in proposals.values()),
        steady=max((each.replicas for each in proposals.values() if not each.is_brief), default=0),
        floor=max(each.floor for each in proposals.values()),
        may_be_low=any(each.is_brief or each.has_latecomers for each in proposals.values()),
    )
    report.set(ABLE, paced.able, holds=True)
    message = f"the HPA was able to successfully calculate a replica count from {name}"
    report.set(ACTIVE, (VALID_METRIC, message), holds=True)
    report.set(LIMITED, paced.limited, holds=paced.limited != behavior.WITHIN_RANGE)
    report.set_metrics(statuses)
    reason = "All metrics below target"
    if paced.replicas > current:
        reason = f"{name} above target" if wanted > current else "Recent recommendations were higher"
    is_urgent = paced.replicas < min(wanted, spec.maxReplicas)
    again_seconds = _URGENT_SECONDS if is_urgent else behavior.SYNC_SECONDS
    return Plan(paced.replicas, report, paced.history, reason, again_seconds)


def _failed(metric: v2.MetricSpec) -> str:
    return f"FailedGet{metric.type}Metric"


def _fail(
    report: Report,
    spec: v2.HorizontalPodAutoscalerSpec,
    failures: dict[int, Unusable],
    statuses: list[v2.MetricStatus],
) -> None:
    index, error = next(iter(failures.items()))
    metric = spec.metrics[index]
    source = source_of(spec.metrics[index])
    _stand_by(
        report, (_failed(metric), f"the HPA was unable to compute the replica count: {error}"), statuses
    )
    match metric.type:
        case "Resource":
            what = f"{source.name} resource"
        case "ContainerResource":
            what = f"{source.container} container"
        case "External":
            what = f"{source.metric.name} external"
        case _:
            what = metric.type.lower()
    count = f"invalid metrics ({len(failures)} invalid out of {len(spec.metrics)})"
    message = f"{count}, first error is: failed to get {what} metric value: {error}"
    report.warnings.append(("FailedComputeMetricsReplicas", message))


def _name(metric: v2.MetricSpec) -> str:
    """What conditions and events call a metric."""
    source = source_of(metric)
    if is_from_agents(metric):
        if source.target.HasField("averageValue"):
            return f"{source.name} resource"
        what = "resource" if metric.type == "Resource" else "container resource"
        return f"{source.name} {what} utilization (percentage of request)"
    if metric.type == "External":
        selector = str(selector_from(source.metric.selector))
        return f"external metric {source.metric.name}{f'({selector})' if selector else ''}"
    return f"{'pods' if metric.type == 'Pods' else source.describedObject.kind} metric {source.metric.name}"


def _statuses(
    autoscaler: v2.HorizontalPodAutoscaler, proposals: dict[int, Proposal], awaited: set[int]
) -> list[v2.MetricStatus]:
    """The value of each metric. One that is awaited keeps its last value, and one that failed has none."""
    statuses = []
    before = autoscaler.status.currentMetrics
    for index, metric in enumerate(autoscaler.spec.metrics):
        status = v2.MetricStatus()
        if index in proposals:
            status.type = metric.type
            shown = source_of(status)
            shown.current.CopyFrom(proposals[index].current)
            for field, value in source_of(metric).ListFields():
                if isinstance(value, str):
                    setattr(shown, field.name, value)
                elif field.name != "target":
                    getattr(shown, field.name).CopyFrom(value)
        elif index in awaited and index < len(before) and before[index].type == metric.type:
            status = before[index]
        statuses.append(status)
    return statuses
