"""Writes the output of `describe` for a HorizontalPodAutoscaler, in kubectl's format."""

from typing import Any

from orchestra.objects.printers.description import Description, timestamp_text
from orchestra.pb import autoscaling_v2 as v2


def describe_autoscaler(out: Description, obj: v2.HorizontalPodAutoscaler) -> None:
    """Writes the whole description, except for the Events."""
    spec = obj.spec
    status = obj.status
    out.metadata(obj.metadata)
    out.field("CreationTimestamp", timestamp_text(obj.metadata.creationTimestamp))
    out.field("Reference", f"{spec.scaleTargetRef.kind}/{spec.scaleTargetRef.name}")
    out.field("Metrics", "( current / target )")
    for index, metric in enumerate(spec.metrics):
        observed = status.currentMetrics[index] if index < len(status.currentMetrics) else v2.MetricStatus()
        # The type names the field that is set: ContainerResource is in `containerResource`.
        field = metric.type[:1].lower() + metric.type[1:]
        name, values = _metric_texts(metric.type, getattr(metric, field), getattr(observed, field).current)
        out.field(name, values, level=1)
    out.field("Min replicas", spec.minReplicas if spec.HasField("minReplicas") else "<unset>")
    out.field("Max replicas", spec.maxReplicas)
    if spec.HasField("behavior"):
        out.line("Behavior:")
        _describe_scaling_rules(out, "Scale Up", spec.behavior.scaleUp)
        _describe_scaling_rules(out, "Scale Down", spec.behavior.scaleDown)
    pods = f"{status.currentReplicas} current / {status.desiredReplicas} desired"
    out.field(f"{spec.scaleTargetRef.kind} pods", pods)
    if status.conditions:
        out.line("Conditions:")
        rows = ((each.type, each.status, each.reason, each.message) for each in status.conditions)
        out.table(("Type", "Status", "Reason", "Message"), rows)


def _metric_texts(type_: str, source: Any, current: v2.MetricValueStatus) -> tuple[str, str]:
    """Returns a metric's name, and the text `current / target`.

    `source` is the message for the metric's type, such as a PodsMetricSource.
    """
    target = source.target
    is_average = target.type == "AverageValue" if type_ == "Object" else target.HasField("averageValue")
    field = "averageValue" if is_average else "value"
    values = f"{getattr(current, field).string or '<unknown>'} / {getattr(target, field).string}"
    if type_ == "Pods":
        return f'"{source.metric.name}" on pods', values
    if type_ in ("Object", "External"):
        subject = (
            f" on {source.describedObject.kind}/{source.describedObject.name}" if type_ == "Object" else ""
        )
        target_type = "average value" if is_average else "value"
        return f'"{source.metric.name}"{subject} (target {target_type})', values
    container = f' of container "{source.container}"' if type_ == "ContainerResource" else ""
    name = f"resource {source.name}{container} on pods"
    if is_average:
        return name, values
    utilization = "<unknown>"
    if current.HasField("averageUtilization"):
        utilization = f"{current.averageUtilization}% ({current.averageValue.string})"
    return f"{name}  (as a percentage of request)", f"{utilization} / {target.averageUtilization}%"


def _describe_scaling_rules(out: Description, title: str, rules: v2.HPAScalingRules) -> None:
    out.line(f"{title}:", level=1)
    if rules.HasField("stabilizationWindowSeconds"):
        out.line(f"Stabilization Window: {rules.stabilizationWindowSeconds} seconds", level=2)
    out.line(f"Select Policy: {rules.selectPolicy}", level=2)
    out.line("Policies:", level=2)
    for each in rules.policies:
        out.line(f"- Type: {each.type}\tValue: {each.value}\tPeriod: {each.periodSeconds} seconds", level=3)
