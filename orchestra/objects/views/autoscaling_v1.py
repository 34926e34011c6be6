"""Converts HorizontalPodAutoscalers between autoscaling/v2, as they are stored, and autoscaling/v1.

v1 has only a target for CPU utilization. All other metrics, the behavior and the conditions are carried as
JSON in annotations, so that a v1 client that reads an autoscaler and writes it back loses nothing. The
annotations and their formats are Kubernetes' own.
"""

import json
from collections.abc import Callable, Mapping
from typing import Any, Final, TypeAlias

from orchestra.base import large_json
from orchestra.objects.codec import decode, to_json
from orchestra.objects.docs.autoscalers import AUTOSCALER_V1_DOCS
from orchestra.objects.kinds.resources import View
from orchestra.objects.strategies.horizontal_pod_autoscaler import ROUND_TRIP_ANNOTATIONS, cpu_target
from orchestra.pb import autoscaling as v1
from orchestra.pb import autoscaling_v2 as v2

_Json: TypeAlias = dict[str, Any]
# For each metric source (such as `pods`), this maps the name of a field in the annotation to its dotted path
# in v2. A trailing `!` marks a field that the annotation always has: if unset in v2, it is written as "0".
_FieldPaths: TypeAlias = Mapping[str, Mapping[str, str]]

_RESOURCE_TARGET_PATHS: Final = {
    "name": "name",
    "targetAverageUtilization": "target.averageUtilization",
    "targetAverageValue": "target.averageValue",
}
_SPEC_PATHS: Final[_FieldPaths] = {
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
    "resource": _RESOURCE_TARGET_PATHS,
    "containerResource": {**_RESOURCE_TARGET_PATHS, "container": "container"},
    "external": {
        "metricName": "metric.name",
        "metricSelector": "metric.selector",
        "targetValue": "target.value",
        "targetAverageValue": "target.averageValue",
    },
}
_RESOURCE_STATUS_PATHS: Final = {
    "name": "name",
    "currentAverageUtilization": "current.averageUtilization",
    "currentAverageValue": "current.averageValue!",
}
_STATUS_PATHS: Final[_FieldPaths] = {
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
    "resource": _RESOURCE_STATUS_PATHS,
    "containerResource": {**_RESOURCE_STATUS_PATHS, "container": "container"},
    "external": {
        "metricName": "metric.name",
        "metricSelector": "metric.selector",
        "currentValue": "current.value!",
        "currentAverageValue": "current.averageValue",
    },
}
# The fields of the scaling rules for one direction of `spec.behavior`.
_SCALING_RULE_FIELDS: Final = ("stabilizationWindowSeconds", "selectPolicy", "policies", "tolerance")
# The annotation keys for the metrics other than CPU, the current metrics, the conditions and the behavior.
# The tuple has two more keys, for the scaling tolerances. `to_stored` drops those annotations unread.
_METRICS, _CURRENT, _CONDITIONS, _BEHAVIOR = ROUND_TRIP_ANNOTATIONS[:4]
_COMMON_STATUS_FIELDS: Final = ("observedGeneration", "lastScaleTime", "currentReplicas", "desiredReplicas")


class AutoscalersView(View[v2.HorizontalPodAutoscaler, v1.HorizontalPodAutoscaler]):
    """The conversion to and from v1. As in Kubernetes, a malformed annotation is ignored."""

    message = v1.HorizontalPodAutoscaler
    docs = AUTOSCALER_V1_DOCS

    def from_stored(self, obj: v2.HorizontalPodAutoscaler) -> v1.HorizontalPodAutoscaler:
        converted = v1.HorizontalPodAutoscaler(**_common_fields(obj))
        spec = obj.spec
        status = obj.status
        if (cpu := next(filter(_is_cpu, spec.metrics), None)) is not None:
            converted.spec.targetCPUUtilizationPercentage = cpu.resource.target.averageUtilization
        for metric in status.currentMetrics:
            if metric.resource.name == "cpu" and metric.resource.current.HasField("averageUtilization"):
                converted.status.currentCPUUtilizationPercentage = metric.resource.current.averageUtilization
        annotation_values = {
            _METRICS: [
                _flatten_metric(to_json(each), _SPEC_PATHS) for each in spec.metrics if not _is_cpu(each)
            ],
            _CURRENT: [_flatten_metric(to_json(each), _STATUS_PATHS) for each in status.currentMetrics],
            _CONDITIONS: [to_json(each) for each in status.conditions],
            _BEHAVIOR: _behavior_annotation(spec.behavior) if spec.HasField("behavior") else None,
        }
        for key, value in annotation_values.items():
            if value:
                converted.metadata.annotations[key] = json.dumps(
                    value, separators=(",", ":"), ensure_ascii=False
                )
        return converted

    def to_stored(self, obj: v1.HorizontalPodAutoscaler) -> v2.HorizontalPodAutoscaler:
        converted = v2.HorizontalPodAutoscaler(**_common_fields(obj))
        annotations = obj.metadata.annotations
        for key in ROUND_TRIP_ANNOTATIONS:
            if key in annotations:
                del converted.metadata.annotations[key]
        if others := _decode_annotation(
            annotations, _METRICS, v2.HorizontalPodAutoscalerSpec, _spec_of
        ).metrics:
            converted.spec.metrics.extend(others)
        if obj.spec.HasField("targetCPUUtilizationPercentage"):
            converted.spec.metrics.append(cpu_target(obj.spec.targetCPUUtilizationPercentage))
        behavior = _decode_annotation(
            annotations, _BEHAVIOR, v2.HorizontalPodAutoscalerBehavior, _uncapitalized
        )
        if behavior.ListFields():
            converted.spec.behavior.CopyFrom(behavior)
        status = _decode_annotation(annotations, _CURRENT, v2.HorizontalPodAutoscalerStatus, _status_of)
        if not status.currentMetrics and obj.status.HasField("currentCPUUtilizationPercentage"):
            resource = status.currentMetrics.add(type="Resource").resource
            resource.name = "cpu"
            resource.current.averageUtilization = obj.status.currentCPUUtilizationPercentage
        status.MergeFrom(
            _decode_annotation(annotations, _CONDITIONS, v2.HorizontalPodAutoscalerStatus, _conditions_of)
        )
        if status.ListFields():
            converted.status.MergeFrom(status)
        return converted


def _common_fields(obj: Any) -> _Json:
    """Returns the fields that both versions have, as constructor arguments for either message."""
    fields = _present_fields(obj, ("metadata",))
    if obj.HasField("spec"):
        fields["spec"] = _present_fields(obj.spec, ("minReplicas", "maxReplicas"))
        if obj.spec.HasField("scaleTargetRef"):
            fields["spec"]["scaleTargetRef"] = _present_fields(
                obj.spec.scaleTargetRef, ("kind", "name", "apiVersion")
            )
    if obj.HasField("status"):
        fields["status"] = _present_fields(obj.status, _COMMON_STATUS_FIELDS)
    return fields


def _present_fields(message: Any, names: tuple[str, ...]) -> _Json:
    return {name: getattr(message, name) for name in names if message.HasField(name)}


def _is_cpu(metric: v2.MetricSpec) -> bool:
    resource = metric.resource
    return (
        metric.type == "Resource"
        and resource.name == "cpu"
        and resource.target.HasField("averageUtilization")
    )


def _flatten_metric(metric: _Json, paths_by_source: _FieldPaths) -> _Json:
    """Converts the JSON of a v2 metric to its flat form in an annotation."""
    flat = {"type": metric["type"]}
    for source, paths in paths_by_source.items():
        if source in metric:
            flat[source] = {}
            for name, path in paths.items():
                first, _, second = path.removesuffix("!").partition(".")
                value = metric[source][first].get(second) if second else metric[source][first]
                if value is not None or path.endswith("!"):
                    flat[source][name] = "0" if value is None else value
    return flat


def _nest_metric(flat: _Json, paths_by_source: _FieldPaths) -> _Json:
    """Converts a metric in an annotation to v2's nested JSON."""
    metric = {"type": flat.get("type")}
    for source, paths in paths_by_source.items():
        if flat.get(source) is not None:
            fields = metric[source] = dict[str, Any]()
            for name, path in paths.items():
                first, _, second = path.removesuffix("!").partition(".")
                value = flat[source].get(name)
                if value is None:
                    continue
                if second:
                    fields.setdefault(first, {})[second] = value
                else:
                    fields[first] = value
    return metric


def _spec_of(flat_metrics: list[_Json]) -> _Json:
    """Converts the annotation of metrics to a v2 spec. v1 has no target type, so that is inferred."""
    metrics = [_nest_metric(flat, _SPEC_PATHS) for flat in flat_metrics]
    for metric in metrics:
        for source in _SPEC_PATHS.keys() & metric.keys():
            target = metric[source].setdefault("target", {})
            if source == "object" and "averageValue" in target and target.get("value") == "0":
                # This "0" stands for an unset value (see `_FieldPaths`), and would fail validation in v2.
                del target["value"]
            is_value_target = "value" in target and (source == "external" or "averageValue" not in target)
            absolute_type = "Value" if is_value_target else "AverageValue"
            target["type"] = "Utilization" if "averageUtilization" in target else absolute_type
    return {"metrics": metrics}


def _status_of(flat_metrics: list[_Json]) -> _Json:
    return {"currentMetrics": [_nest_metric(flat, _STATUS_PATHS) for flat in flat_metrics]}


def _conditions_of(conditions: list[_Json]) -> _Json:
    return {"conditions": conditions}


def _behavior_annotation(behavior: v2.HorizontalPodAutoscalerBehavior) -> Any:
    """Returns the JSON of the behavior annotation.

    Kubernetes writes it from a Go type without JSON tags, so keys are capitalized and unset fields are null.
    """
    behavior_json = to_json(behavior)
    return _recase_keys(
        {
            direction: {name: behavior_json[direction].get(name) for name in _SCALING_RULE_FIELDS}
            if direction in behavior_json
            else None
            for direction in ("scaleUp", "scaleDown")
        },
        str.upper,
    )


def _uncapitalized(value: Any) -> Any:
    return _recase_keys(value, str.lower)


def _recase_keys(value: Any, to_case: Callable[[str], str]) -> Any:
    """Returns a JSON value in which `to_case` has been applied to the first letter of every key."""
    if isinstance(value, dict):
        return {to_case(key[:1]) + key[1:]: _recase_keys(item, to_case) for key, item in value.items()}
    return [_recase_keys(item, to_case) for item in value] if isinstance(value, list) else value


def _decode_annotation(
    annotations: Mapping[str, str], key: str, message: Any, reshape: Callable[[Any], Any]
) -> Any:
    """Decodes an annotation into a message of the class `message`, after `reshape` has made it v2's JSON.

    Returns an empty message if the annotation is missing or malformed.
    """
    try:
        decoded = decode(message, reshape(large_json.loads(annotations.get(key, ""))), strict=False)
    except (ValueError, TypeError, AttributeError, RecursionError):
        return message()
    return message() if decoded.problems else decoded.message


# `kinds/resources.py` imports this module when it is first needed, and looks up this name.
VIEW = AutoscalersView()
