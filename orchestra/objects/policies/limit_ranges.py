"""Applies the defaults of LimitRanges to pods, and checks pods and PersistentVolumeClaims against the limits.

Source: Kubernetes, "Limit Ranges".
"""

from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING

from orchestra.objects.copying import copy_of
from orchestra.objects.defaults import set_pod_defaults
from orchestra.objects.kinds import PERSISTENT_VOLUME_CLAIM, POD, ObjectT, kind_of
from orchestra.objects.pods.resources import pod_amounts, pod_limits
from orchestra.objects.policies.amounts import Amounts, from_integers, parse_amounts
from orchestra.objects.quantity import NANO
from orchestra.pb import core

if TYPE_CHECKING:
    from orchestra.objects.kinds.families import ObjectWithSpec

# The kinds to which LimitRanges apply.
LIMITED_KINDS = (POD, PERSISTENT_VOLUME_CLAIM)
# This annotation of a pod lists the defaults that LimitRanges have filled in.
_ANNOTATION = "kubernetes.io/limit-ranger"
_QUANTITY_FIELDS = ("min", "max", "default", "defaultRequest", "maxLimitRequestRatio")


def count_combinations(obj: "ObjectWithSpec", ranges: Sequence[core.LimitRange]) -> int:
    """Estimates the work of applying the ranges to an object, so that the caller can limit it.

    It is roughly the number of containers times the number of quantities (each min, max, ...) in the ranges.
    """
    items = (item for each in ranges for item in each.spec.limits)
    amounts = sum(1 + sum(len(getattr(item, field)) for field in _QUANTITY_FIELDS) for item in items)
    is_pod = kind_of(obj) is POD
    return amounts * (1 + len(obj.spec.initContainers) + len(obj.spec.containers) if is_pod else 1)


def with_defaults(obj: ObjectT, ranges: Sequence[core.LimitRange]) -> ObjectT:
    """Returns a pod with the default requests and limits filled in. It never modifies `obj` itself.

    If several ranges have a default for a resource, the first wins. Other kinds are returned as they are.
    """
    if not ranges or not isinstance(obj, core.Pod):
        return obj
    pod = copy_of(obj)
    notes = []
    for each in ranges:
        for item in each.spec.limits:
            if item.type != "Container":
                continue
            for container in (*pod.spec.initContainers, *pod.spec.containers):
                if filled := _fill_defaults(container, item):
                    fields = ", ".join(filled)
                    notes.append(
                        f"LimitRange {each.metadata.name} set {fields} for container {container.name}"
                    )
    if notes:
        pod.metadata.annotations[_ANNOTATION] = "; ".join(notes)
        # Run the ordinary API defaulting again, which copies a new limit to a missing request.
        set_pod_defaults(pod)
    return pod


def _fill_defaults(container: core.Container, item: core.LimitRangeItem) -> list[str]:
    """Sets the container's missing requests and limits, and returns their paths, such as `limits.cpu`."""
    filled = []
    for section, defaults in (("requests", item.defaultRequest), ("limits", item.default)):
        own = getattr(container.resources, section)
        for name in sorted(set(defaults) - set(own)):
            own[name].CopyFrom(defaults[name])
            filled.append(f"{section}.{name}")
    return filled


def violations(obj: "ObjectWithSpec", ranges: Sequence[core.LimitRange]) -> list[str]:
    """Returns a message for each constraint that a pod or a claim violates. The object must be valid."""
    return [
        f"{problem} ({where}LimitRange {each.metadata.name})"
        for each in ranges
        for item in each.spec.limits
        for where, requests, limits in _subjects(obj, item.type)
        for problem in _problems(item, requests, limits)
    ]


def _subjects(obj: "ObjectWithSpec", type_: str) -> Iterator[tuple[str, Amounts, Amounts]]:
    """Yields (message prefix, requests, limits) for each container, pod or claim that `type_` covers."""
    if kind_of(obj) is not POD:
        if type_ == PERSISTENT_VOLUME_CLAIM.kind:
            # A claim has no limits, so its request serves as both.
            yield "", parse_amounts(obj.spec.resources.requests), parse_amounts(obj.spec.resources.requests)
    elif type_ == "Pod":
        # `pod_limits` omits a resource that some container does not limit, unless spec.resources limits it.
        yield "", from_integers(pod_amounts(obj.spec, "requests")), from_integers(pod_limits(obj.spec))
    elif type_ == "Container":
        for each in (*obj.spec.initContainers, *obj.spec.containers):
            yield (
                f"container {each.name}, ",
                parse_amounts(each.resources.requests),
                parse_amounts(each.resources.limits),
            )


def _problems(item: core.LimitRangeItem, requests: Amounts, limits: Amounts) -> Iterator[str]:
    for name, minimum in parse_amounts(item.min).items():
        if name not in requests or requests[name] < minimum:
            actual = requests.get(name, "not set")
            yield f"minimum {name} usage per {item.type} is {minimum}, but request is {actual}"
    limit_word = "request" if item.type == PERSISTENT_VOLUME_CLAIM.kind else "limit"
    for name, maximum in parse_amounts(item.max).items():
        if name not in limits or limits[name] > maximum:
            actual = limits.get(name, "not set")
            yield f"maximum {name} usage per {item.type} is {maximum}, but {limit_word} is {actual}"
    for name, ratio in parse_amounts(item.maxLimitRequestRatio).items():
        rule = f"{name} max limit to request ratio per {item.type} is {ratio.nanos / NANO:g}"
        request = requests.get(name)
        limit = limits.get(name)
        if not request or not limit:
            yield f"{rule}, but {'limit' if request else 'request'} is not set"
        elif limit.nanos * NANO > ratio.nanos * request.nanos:
            yield f"{rule}, but provided ratio is {limit.nanos / request.nanos:g}"
