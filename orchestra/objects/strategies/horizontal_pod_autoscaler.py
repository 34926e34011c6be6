"""HorizontalPodAutoscaler: the bounds and metrics by which a workload is scaled."""

from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

from orchestra.objects.defaults import default_number
from orchestra.objects.docs.autoscalers import AUTOSCALER_DOCS
from orchestra.objects.printers.ages import age
from orchestra.objects.strategies.strategy import Strategy
from orchestra.objects.validation.violations import FieldErrors
from orchestra.pb import autoscaling_v2 as v2

if TYPE_CHECKING:
    from orchestra.objects.printers.description import Description

# The annotations in which autoscaling/v1 carries what only v2 has. They are never stored.
ROUND_TRIP = tuple(
    f"autoscaling.alpha.kubernetes.io/{name}"
    for name in (
        "metrics",
        "current-metrics",
        "conditions",
        "behavior",
        "scale-down-tolerance",
        "scale-up-tolerance",
    )
)
_CPU_PERCENT = 80
_PERIOD_SECONDS = 15
_TARGETS_SHOWN = 2


def cpu_target(percent: int) -> v2.MetricSpec:
    """The metric that aims at a share of the cpu that the pods request."""
    target = v2.MetricTarget(type="Utilization", averageUtilization=percent)
    return v2.MetricSpec(type="Resource", resource=v2.ResourceMetricSource(name="cpu", target=target))


class AutoscalerStrategy(Strategy[v2.HorizontalPodAutoscaler]):
    """The rules of autoscalers."""

    has_generation = False
    columns = ("NAME", "REFERENCE", "TARGETS", "MINPODS", "MAXPODS", "REPLICAS", "AGE")
    docs = AUTOSCALER_DOCS

    def set_defaults(self, obj: v2.HorizontalPodAutoscaler) -> None:
        spec = obj.spec
        for key in ROUND_TRIP:
            if key in obj.metadata.annotations:
                del obj.metadata.annotations[key]
        default_number(spec, "minReplicas", 1)
        if not spec.metrics:
            spec.metrics.append(cpu_target(_CPU_PERCENT))
        if spec.HasField("behavior"):
            default_number(spec.behavior.scaleUp, "stabilizationWindowSeconds", 0)
            _default_rules(spec.behavior.scaleUp, Pods=4, Percent=100)
            _default_rules(spec.behavior.scaleDown, Percent=100)

    def validate(self, errors: FieldErrors, obj: v2.HorizontalPodAutoscaler) -> None:
        from orchestra.objects.validation.workload.autoscalers import validate_autoscaler

        validate_autoscaler(errors, obj.spec)

    def validate_status_update(
        self, errors: FieldErrors, new: v2.HorizontalPodAutoscaler, old: v2.HorizontalPodAutoscaler
    ) -> None:
        errors.at_least("status.currentReplicas", new.status.currentReplicas, 0)
        errors.at_least("status.desiredReplicas", new.status.desiredReplicas, 0)

    def table_row(self, obj: v2.HorizontalPodAutoscaler, now_ns: int) -> list[str]:
        spec = obj.spec
        seen = obj.status.currentMetrics
        targets = ", ".join(
            _target(metric, seen[index] if index < len(seen) else v2.MetricStatus())
            for index, metric in enumerate(spec.metrics[:_TARGETS_SHOWN])
        )
        more = len(spec.metrics) - _TARGETS_SHOWN
        return [
            obj.metadata.name,
            f"{spec.scaleTargetRef.kind}/{spec.scaleTargetRef.name}",
            f"{targets} + {more} more..." if more > 0 else targets or "<none>",
            str(spec.minReplicas) if spec.HasField("minReplicas") else "<unset>",
            str(spec.maxReplicas),
            str(obj.status.currentReplicas),
            age(obj.metadata, now_ns),
        ]

    def describe(self, out: "Description", obj: v2.HorizontalPodAutoscaler, related: Sequence[Any]) -> None:
        from orchestra.objects.printers.autoscalers import describe_autoscaler

        describe_autoscaler(out, obj)


def _default_rules(rules: v2.HPAScalingRules, **policies: int) -> None:
    if not rules.HasField("selectPolicy"):
        rules.selectPolicy = "Max"
    if not rules.policies:
        for unit, value in policies.items():
            rules.policies.add(type=unit, value=value, periodSeconds=_PERIOD_SECONDS)


def _target(metric: v2.MetricSpec, status: v2.MetricStatus) -> str:
    """Returns a metric's last value and its target, such as `cpu: 40%/80%`."""
    field = metric.type[:1].lower() + metric.type[1:]
    if field not in ("object", "pods", "resource", "containerResource", "external"):
        return "<unknown type>"
    source = getattr(metric, field)
    current = getattr(status, field).current
    is_resource = field in ("resource", "containerResource")
    is_average = source.target.HasField("averageValue")
    which = "averageValue" if is_average else "averageUtilization" if is_resource else "value"
    both = f"{_amount(current, which) or '<unknown>'}/{_amount(source.target, which) or '<auto>'}"
    if is_resource:
        return f"{source.name}: {both}"
    return f"{both} (avg)" if is_average and field != "pods" else both


def _amount(values: Any, field: str) -> str:
    if not values.HasField(field):
        return ""
    return f"{values.averageUtilization}%" if field == "averageUtilization" else getattr(values, field).string


STRATEGY = AutoscalerStrategy()
