"""Computes a pod's quality-of-service (QoS) class from its requests and limits."""

from collections.abc import Mapping

from orchestra.objects.quantity import Quantity, parse_quantity
from orchestra.pb import core, meta

_QOS_RESOURCES = ("cpu", "memory")


def qos_class(spec: core.PodSpec) -> str:
    """Returns "Guaranteed", "Burstable" or "BestEffort".

    A pod is Guaranteed if every container has cpu and memory limits, and requests that equal them. It is
    BestEffort if no container has any request or limit for cpu or memory.

    Source: Kubernetes' ComputePodQOS.
    """
    if spec.resources.requests or spec.resources.limits:
        # Pod-level resources take precedence over the containers'.
        as_container = core.PodSpec(containers=[core.Container(resources=spec.resources)])
        return qos_class(as_container)
    has_any = False
    all_guaranteed = True
    for container in (*spec.containers, *spec.initContainers):
        limits = _nonzero_qos_resources(container.resources.limits)
        # A missing request defaults to the limit, but an explicit request of 0 does not.
        explicit_requests = container.resources.requests
        requests = {
            name: each for name, each in limits.items() if name not in explicit_requests
        } | _nonzero_qos_resources(explicit_requests)
        has_any = has_any or bool(requests or limits)
        all_guaranteed = all_guaranteed and len(limits) == len(_QOS_RESOURCES) and requests == limits
    if not has_any:
        return "BestEffort"
    return "Guaranteed" if all_guaranteed else "Burstable"


def _nonzero_qos_resources(quantities: Mapping[str, meta.Quantity]) -> dict[str, Quantity]:
    """Parses cpu and memory, and leaves out zeros. Skips malformed quantities, which validation reports."""
    parsed: dict[str, Quantity] = {}
    for name in _QOS_RESOURCES:
        if name not in quantities:
            continue
        text = quantities[name].string
        try:
            value = parse_quantity(text)
        except ValueError:
            continue
        if value != parse_quantity("0"):
            parsed[name] = value
    return parsed
