"""What `describe` prints of a HorizontalPodAutoscaler."""

from typing import Any

from orchestra.objects.printers.description import Description, moment
from orchestra.pb import autoscaling_v2 as v2


def describe_autoscaler(out: Description, obj: v2.HorizontalPodAutoscaler) -> None:
    """Writes all but the events."""
    spec = obj.spec
    status = obj.status
    out.metadata(obj.metadata)
    out.field("CreationTimestamp", moment(obj.metadata.creationTimestamp))
    out.field("Reference", f"{spec.scaleTargetRef.kind}/{spec.scaleTargetRef.name}")
    out.field("Metrics", "( current / target )")
    for index, metric in enumerate(spec.metrics):
        seen = status.currentMetrics[index] if index < len(status.currentMetrics) else v2.MetricStatus()
        field = metric.type[:1].lower() + metric.type[1:]
        out.field(*_metric(metric.type, getattr(metric, field), getattr(seen, field).current), 1)
    out.field("Min replicas", spec.minReplicas if spec.HasField("minReplicas") else "<unset>")
    out.field("Max replicas", spec.maxReplicas)
    if spec.HasField("behavior"):
        out.line("Behavior:")
        _rules(out, "Scale Up", spec.behavior.scaleUp)
        _rules(out, "Scale Down", spec.behavior.scaleDown)
    pods = f"{status.currentReplicas} current / {status.desiredReplicas} desired"
    out.field(f"{spec.scaleTargetRef.kind} pods", pods)
    if status.conditions:
        out.line("Conditions:")
        rows = ((each.type, each.status, each.reason, each.message) for each in status.conditions)
        out.table(("Type", "Status", "Reason", "Message"), rows)


def _metric(type_: str, source: Any, current: v2.MetricValueStatus) -> tuple[str, str]:
    """A metric's name, and its value and target."""
    target = source.target
    is_average = target.type == "AverageValue" if type_ == "Object" else target.HasField("averageValue")
    field = "averageValue" if is_average else "value"
    values = f"{getattr(current, field).string or '<unknown>'} / {getattr(target, field).string}"
    if type_ == "Pods":
        return f'"{source.metric.name}" on pods', values
    if type_ in ("Object", "External"):
        on = f" on {source.describedObject.kind}/{source.describedObject.name}" if type_ == "Object" else ""
        return f'"{source.metric.name}"{on} (target {"average " * is_average}value)', values
    of = f' of container "{source.container}"' if type_ == "ContainerResource" else ""
    name = f"resource {source.name}{of} on pods"
    if is_average:
        return name, values
    share = "<unknown>"
    if current.HasField("averageUtilization"):
        share = f"{current.averageUtilization}% ({current.averageValue.string})"
    return f"{name}  (as a percentage of request)", f"{share} / {target.averageUtilization}%"


def _rules(out: Description, title: str, rules: v2.HPAScalingRules) -> None:
    out.line(f"{title}:", 1)
    if rules.HasField("stabilizationWindowSeconds"):
        out.line(f"Stabilization Window: {rules.stabilizationWindowSeconds} seconds", 2)
    out.line(f"Select Policy: {rules.selectPolicy}", 2)
    out.line("Policies:", 2)
    for each in rules.policies:
        out.line(f"- Type: {each.type}\tValue: {each.value}\tPeriod: {each.periodSeconds} seconds", 3)
