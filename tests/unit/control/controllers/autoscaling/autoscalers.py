"""Builds autoscalers and their metrics."""

from orchestra.objects.codec import from_manifest
from orchestra.objects.strategies.horizontal_pod_autoscaler import STRATEGY

PODS = {"type": "Pods"}
OBJECT = {
    "type": "Object",
    "describedObject": {"apiVersion": "networking.k8s.io/v1", "kind": "Ingress", "name": "web"},
}
EXTERNAL = {"type": "External"}
_TYPES = {"value": "Value", "averageValue": "AverageValue", "averageUtilization": "Utilization"}


def _target(target: dict) -> dict:
    return {"type": _TYPES[next(iter(target))], **target}


def resource(name: str = "cpu", container: str = "", **target) -> dict:
    """A metric of the agents, which aims at 50% unless it is given a target."""
    source = {"name": name, "target": _target(target or {"averageUtilization": 50})}
    if container:
        return {"type": "ContainerResource", "containerResource": source | {"container": container}}
    return {"type": "Resource", "resource": source}


def metric(sort: dict, name: str = "load", labels: dict | None = None, **target) -> dict:
    """A metric of an adapter."""
    named = {"name": name} | ({"selector": {"matchLabels": labels}} if labels else {})
    source = {key: value for key, value in sort.items() if key != "type"}
    return {"type": sort["type"], sort["type"].lower(): source | {"metric": named, "target": _target(target)}}


def autoscaler(*metrics: dict, name: str = "web", **spec):
    """An autoscaler with its defaults, for the Deployment of its name."""
    target = {"apiVersion": "apps/v1", "kind": "Deployment", "name": name}
    spec = {"scaleTargetRef": target, "maxReplicas": 30, "metrics": [*metrics] or [resource()]} | spec
    head = {"apiVersion": "autoscaling/v2", "kind": "HorizontalPodAutoscaler"}
    made, problems = from_manifest(head | {"metadata": {"namespace": "default", "name": name}, "spec": spec})
    assert not problems
    STRATEGY.set_defaults(made)
    return made


def conditions(found) -> dict:
    return {each.type: each for each in found.status.conditions}
