"""A pod's total requests and limits, as integers: cpu in millicores, other resources in whole units.

Source: Kubernetes' PodRequests and PodLimits (k8s.io/component-helpers/resource).
"""

from collections.abc import Mapping
from functools import lru_cache
from typing import Literal

from orchestra.objects.quantity import as_int, milli, parse_quantity
from orchestra.pb import core, meta

Which = Literal["requests", "limits"]


@lru_cache(maxsize=1024)
def amount_of(resource: str, quantity: str) -> int:
    """A quantity as an integer, in the resource's unit."""
    parsed = parse_quantity(quantity)
    return milli(parsed) if resource == "cpu" else as_int(parsed)


def amounts_of(quantities: Mapping[str, meta.Quantity]) -> dict[str, int]:
    """The quantities as integers, by resource."""
    return {name: amount_of(name, quantity.string) for name, quantity in quantities.items()}


def pod_amounts(spec: core.PodSpec, which: Which = "requests") -> dict[str, int]:
    """The largest sum over containers that run at the same time, plus the pod's overhead.

    Pod-level resources (spec.resources) take precedence. For limits use `pod_limits`, which leaves out
    resources that some container may use without limit.
    """
    total = containers_amounts(spec, which)
    if not spec.overhead and not spec.HasField("resources"):
        return total
    total |= amounts_of(getattr(spec.resources, which))
    for name, amount in amounts_of(spec.overhead).items():
        if which == "requests" or name in total:
            total[name] = total.get(name, 0) + amount
    return total


def containers_amounts(spec: core.PodSpec, which: Which = "requests") -> dict[str, int]:
    """The largest sum over containers that run at the same time."""
    running: dict[str, int] = {}
    most: dict[str, int] = {}
    # A slice is much quicker to go through than the repeated field itself.
    for container in spec.initContainers[:]:
        together = running if container.restartPolicy == "Always" else running.copy()
        _add(together, getattr(container.resources, which))
        most |= {name: amount for name, amount in together.items() if amount > most.get(name, 0)}
    for container in spec.containers[:]:
        _add(running, getattr(container.resources, which))
    return most | {name: amount for name, amount in running.items() if amount > most.get(name, 0)}


def _add(total: dict[str, int], quantities: Mapping[str, meta.Quantity]) -> None:
    for name in quantities:
        total[name] = total.get(name, 0) + amount_of(name, quantities[name].string)


def is_extended(name: str) -> bool:
    """Whether a resource is one that a device or a third party provides, such as example.com/gpu."""
    return "/" in name and "kubernetes.io/" not in name


def is_pod_level(resource: str) -> bool:
    """Whether a pod as a whole can have a request and a limit of the resource."""
    return resource in ("cpu", "memory") or resource.startswith("hugepages-")


def pod_limits(spec: core.PodSpec) -> dict[str, int]:
    """The limits of the pod as a whole: of resources for which every container or the pod itself has one."""
    limited = set(spec.resources.limits)
    by_container = [set(container.resources.limits) for container in (*spec.containers, *spec.initContainers)]
    limited |= set.intersection(*by_container) if by_container else set()
    return {name: amount for name, amount in pod_amounts(spec, "limits").items() if name in limited}
