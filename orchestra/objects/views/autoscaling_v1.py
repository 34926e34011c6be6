"""autoscaling/v1: autoscalers with a target for cpu only.

What that form cannot say travels as JSON in annotations, so that a client which reads an autoscaler and
writes it back loses nothing. The annotations and their shapes are Kubernetes' own.
"""

import json
from collections.abc import Callable, Mapping
from typing import Any, Final, TypeAlias

from orchestra.base import large_json
from orchestra.objects.codec import decode, to_json
from orchestra.objects.docs.autoscalers import AUTOSCALER_V1_DOCS
from orchestra.objects.kinds.resources import View
from orchestra.objects.strategies.horizontal_pod_autoscaler import ROUND_TRIP, cpu_target
from orchestra.pb import autoscaling as v1
from orchestra.pb import autoscaling_v2 as v2

_Json: TypeAlias = dict[str, Any]
# By source of a metric: each field in an annotation, and its path in v2. `!`: is there even if unset.
_Shapes: TypeAlias = Mapping[str, Mapping[str, str]]

_OF_RESOURCE: Final = {
    "name": "name",
    "targetAverageUtilization": "target.averageUtilization",
    "targetAverageValue": "target.averageValue",
}
_SPECS: Final[_Shapes] = {
    "object": {
        "target": "describedObject",
        "metricName": "metric.name",
        "targetValue": "target.value!",
        "selector": "metric.selector",
        "averageValue": "target.averageValue",
    },
    "pods": {
        "metricName": "metric.name",
        "targetAverageValue": "target.averageValue!",
        "selector": "metric.selector",
    },
    "resource": _OF_RESOURCE,
    "containerResource": {**_OF_RESOURCE, "container": "container"},
    "external": {
        "metricName": "metric.name",
        "metricSelector": "metric.selector",
        "targetValue": "target.value",
        "targetAverageValue": "target.averageValue",
    },
}
_USE_OF_RESOURCE: Final = {
    "name": "name",
    "currentAverageUtilization": "current.averageUtilization",
    "currentAverageValue": "current.averageValue!",
}
_STATUSES: Final[_Shapes] = {
    "object": {
        "target": "describedObject",
        "metricName": "metric.name",
        "currentValue": "current.value!",
        "selector": "metric.selector",
        "averageValue": "current.averageValue",
    },
    "pods": {
        "metricName": "metric.name",
        "currentAverageValue": "current.averageValue!",
        "selector": "metric.selector",
    },
    "resource": _USE_OF_RESOURCE,
    "containerResource": {**_USE_OF_RESOURCE, "container": "container"},
    "external": {
        "metricName": "metric.name",
        "metricSelector": "metric.selector",
        "currentValue": "current.value!",
        "currentAverageValue": "current.averageValue",
    },
}
_RULES: Final = ("stabilizationWindowSeconds", "selectPolicy", "policies", "tolerance")
_METRICS, _CURRENT, _CONDITIONS, _BEHAVIOR = ROUND_TRIP[:4]
_SAME_IN_STATUS: Final = ("observedGeneration", "lastScaleTime", "currentReplicas", "desiredReplicas")


class AutoscalersView(View[v2.HorizontalPodAutoscaler, v1.HorizontalPodAutoscaler]):
    """An annotation that cannot be read is ignored, as in Kubernetes."""

    message = v1.HorizontalPodAutoscaler
    docs = AUTOSCALER_V1_DOCS

    def from_stored(self, obj: v2.HorizontalPodAutoscaler) -> v1.HorizontalPodAutoscaler:
        made = v1.HorizontalPodAutoscaler(**_common(obj))
        spec = obj.spec
        status = obj.status
        if (cpu := next(filter(_is_cpu, spec.metrics), None)) is not None:
            made.spec.targetCPUUtilizationPercentage = cpu.resource.target.averageUtilization
        for metric in status.currentMetrics:
            if metric.resource.name == "cpu" and metric.resource.current.HasField("averageUtilization"):
                made.status.currentCPUUtilizationPercentage = metric.resource.current.averageUtilization
        rest = {
            _METRICS: [_flat(to_json(each), _SPECS) for each in spec.metrics if not _is_cpu(each)],
            _CURRENT: [_flat(to_json(each), _STATUSES) for each in status.currentMetrics],
            _CONDITIONS: [to_json(each) for each in status.conditions],
            _BEHAVIOR: _behavior(spec.behavior) if spec.HasField("behavior") else None,
        }
        for key, value in rest.items():
            if value:
                made.metadata.annotations[key] = json.dumps(value, separators=(",", ":"), ensure_ascii=False)
        return made

    def to_stored(self, obj: v1.HorizontalPodAutoscaler) -> v2.HorizontalPodAutoscaler:
        made = v2.HorizontalPodAutoscaler(**_common(obj))
        notes = obj.metadata.annotations
        for key in ROUND_TRIP:
            if key in notes:
                del made.metadata.annotations[key]
        if others := _read(notes, _METRICS, v2.HorizontalPodAutoscalerSpec, _spec_of).metrics:
            made.spec.metrics.extend(others)
        if obj.spec.HasField("targetCPUUtilizationPercentage"):
            made.spec.metrics.append(cpu_target(obj.spec.targetCPUUtilizationPercentage))
        behavior = _read(notes, _BEHAVIOR, v2.HorizontalPodAutoscalerBehavior, _uncapitalized)
        if behavior.ListFields():
            made.spec.behavior.CopyFrom(behavior)
        status = _read(notes, _CURRENT, v2.HorizontalPodAutoscalerStatus, _status_of)
        if not status.currentMetrics and obj.status.HasField("currentCPUUtilizationPercentage"):
            resource = status.currentMetrics.add(type="Resource").resource
            resource.name = "cpu"
            resource.current.averageUtilization = obj.status.currentCPUUtilizationPercentage
        status.MergeFrom(_read(notes, _CONDITIONS, v2.HorizontalPodAutoscalerStatus, _conditions_of))
        if status.ListFields():
            made.status.MergeFrom(status)
        return made


def _common(obj: Any) -> _Json:
    """The fields that both versions have, as arguments of either message."""
    fields = _picked(obj, ("metadata",))
    if obj.HasField("spec"):
        fields["spec"] = _picked(obj.spec, ("minReplicas", "maxReplicas"))
        if obj.spec.HasField("scaleTargetRef"):
            fields["spec"]["scaleTargetRef"] = _picked(
                obj.spec.scaleTargetRef, ("kind", "name", "apiVersion")
            )
    if obj.HasField("status"):
        fields["status"] = _picked(obj.status, _SAME_IN_STATUS)
    return fields


def _picked(message: Any, names: tuple[str, ...]) -> _Json:
    return {name: getattr(message, name) for name in names if message.HasField(name)}


def _is_cpu(metric: v2.MetricSpec) -> bool:
    resource = metric.resource
    return (
        metric.type == "Resource"
        and resource.name == "cpu"
        and resource.target.HasField("averageUtilization")
    )


def _flat(metric: _Json, shapes: _Shapes) -> _Json:
    flat = {"type": metric["type"]}
    for source, shape in shapes.items():
        if source in metric:
            flat[source] = {}
            for name, path in shape.items():
                first, _, second = path.removesuffix("!").partition(".")
                value = metric[source][first].get(second) if second else metric[source][first]
                if value is not None or path.endswith("!"):
                    flat[source][name] = "0" if value is None else value
    return flat


def _nested(flat: _Json, shapes: _Shapes) -> _Json:
    metric = {"type": flat.get("type")}
    for source, shape in shapes.items():
        if flat.get(source) is not None:
            fields = metric[source] = dict[str, Any]()
            for name, path in shape.items():
                first, _, second = path.removesuffix("!").partition(".")
                if (value := flat[source].get(name)) is not None:
                    (fields.setdefault(first, {}) if second else fields)[second or first] = value
    return metric


def _spec_of(flats: list[_Json]) -> _Json:
    metrics = [_nested(flat, _SPECS) for flat in flats]
    for metric in metrics:
        for source in _SPECS.keys() & metric.keys():
            target = metric[source].setdefault("target", {})
            if source == "object" and "averageValue" in target and target.get("value") == "0":
                # It stands for no value. Kubernetes keeps it, and then refuses its own annotation.
                del target["value"]
            is_total = "value" in target and (source == "external" or "averageValue" not in target)
            by_value = "Value" if is_total else "AverageValue"
            target["type"] = "Utilization" if "averageUtilization" in target else by_value
    return {"metrics": metrics}


def _status_of(flats: list[_Json]) -> _Json:
    return {"currentMetrics": [_nested(flat, _STATUSES) for flat in flats]}


def _conditions_of(conditions: list[_Json]) -> _Json:
    return {"conditions": conditions}


def _behavior(behavior: v2.HorizontalPodAutoscalerBehavior) -> Any:
    """Kubernetes writes this annotation from a Go type without JSON tags: capitals, and null for unset."""
    given = to_json(behavior)
    return _with_keys(
        {
            way: {name: given[way].get(name) for name in _RULES} if way in given else None
            for way in ("scaleUp", "scaleDown")
        },
        str.upper,
    )


def _uncapitalized(value: Any) -> Any:
    return _with_keys(value, str.lower)


def _with_keys(value: Any, initial: Callable[[str], str]) -> Any:
    if isinstance(value, dict):
        return {initial(key[:1]) + key[1:]: _with_keys(item, initial) for key, item in value.items()}
    return [_with_keys(item, initial) for item in value] if isinstance(value, list) else value


def _read(notes: Mapping[str, str], key: str, message: Any, reshape: Callable[[Any], Any]) -> Any:
    """The message in an annotation; an empty one if there is no such annotation, or it has another shape."""
    try:
        decoded = decode(message, reshape(large_json.loads(notes.get(key, ""))), strict=False)
    except (ValueError, TypeError, AttributeError, RecursionError):
        return message()
    return message() if decoded.problems else decoded.message


VIEW = AutoscalersView()
