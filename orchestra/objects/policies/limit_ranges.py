"""Gives containers the defaults of LimitRanges, and checks pods and claims against their bounds.

Source: Kubernetes, "Limit Ranges".
"""

from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING

from orchestra.objects.copying import copy_of
from orchestra.objects.defaults import set_pod_defaults
from orchestra.objects.kinds import PERSISTENT_VOLUME_CLAIM, POD, ObjectT, kind_of
from orchestra.objects.pods.resources import pod_amounts, pod_limits
from orchestra.objects.policies.amounts import Amounts, from_integers, parsed
from orchestra.objects.quantity import NANO
from orchestra.pb import core

if TYPE_CHECKING:
    from orchestra.objects.kinds.families import ObjectWithSpec

LIMITED = (POD, PERSISTENT_VOLUME_CLAIM)
# This annotation tells the reader of a pod where the values come from that its manifest does not have.
_ANNOTATION = "kubernetes.io/limit-ranger"
_AMOUNTS = ("min", "max", "default", "defaultRequest", "maxLimitRequestRatio")


def combinations(obj: "ObjectWithSpec", ranges: Sequence[core.LimitRange]) -> int:
    """How many pairs of a container and a bound or a default there are, which is the work on an object."""
    items = (item for each in ranges for item in each.spec.limits)
    amounts = sum(1 + sum(len(getattr(item, field)) for field in _AMOUNTS) for item in items)
    is_pod = kind_of(obj) is POD
    return amounts * (1 + len(obj.spec.initContainers) + len(obj.spec.containers) if is_pod else 1)


def with_defaults(obj: ObjectT, ranges: Sequence[core.LimitRange]) -> ObjectT:
    """Returns a pod with the default requests and limits filled in. Of several ranges, the first wins."""
    if not ranges or not isinstance(obj, core.Pod):
        return obj
    pod = copy_of(obj)
    notes = [
        f"LimitRange {each.metadata.name} set {', '.join(filled)} for container {container.name}"
        for each in ranges
        for item in each.spec.limits
        for container in (*pod.spec.initContainers, *pod.spec.containers)
        if item.type == "Container" and (filled := _fill(container, item))
    ]
    if notes:
        pod.metadata.annotations[_ANNOTATION] = "; ".join(notes)
        set_pod_defaults(pod)
    return pod


def _fill(container: core.Container, item: core.LimitRangeItem) -> list[str]:
    filled = []
    for which, defaults in (("requests", item.defaultRequest), ("limits", item.default)):
        own = getattr(container.resources, which)
        for name in sorted(set(defaults) - set(own)):
            own[name].CopyFrom(defaults[name])
            filled.append(f"{which}.{name}")
    return filled


def violations(obj: "ObjectWithSpec", ranges: Sequence[core.LimitRange]) -> list[str]:
    """The bounds that a valid pod or claim breaks."""
    return [
        f"{problem} ({where}LimitRange {each.metadata.name})"
        for each in ranges
        for item in each.spec.limits
        for where, requests, limits in _subjects(obj, item.type)
        for problem in _problems(item, requests, limits)
    ]


def _subjects(obj: "ObjectWithSpec", type_: str) -> Iterator[tuple[str, Amounts, Amounts]]:
    """The parts of the object that a type of limit is about, with their requests and limits."""
    if kind_of(obj) is not POD:
        if type_ == PERSISTENT_VOLUME_CLAIM.kind:
            # A claim has no limits, so its request serves as both.
            yield "", parsed(obj.spec.resources.requests), parsed(obj.spec.resources.requests)
    elif type_ == "Pod":
        yield "", from_integers(pod_amounts(obj.spec)), from_integers(pod_limits(obj.spec))
    elif type_ == "Container":
        for each in (*obj.spec.initContainers, *obj.spec.containers):
            yield f"container {each.name}, ", parsed(each.resources.requests), parsed(each.resources.limits)


def _problems(item: core.LimitRangeItem, requests: Amounts, limits: Amounts) -> Iterator[str]:
    for name, least in parsed(item.min).items():
        if name not in requests or requests[name] < least:
            given = requests.get(name, "not set")
            yield f"minimum {name} usage per {item.type} is {least}, but request is {given}"
    upper = "request" if item.type == PERSISTENT_VOLUME_CLAIM.kind else "limit"
    for name, most in parsed(item.max).items():
        if name not in limits or limits[name] > most:
            given = limits.get(name, "not set")
            yield f"maximum {name} usage per {item.type} is {most}, but {upper} is {given}"
    for name, ratio in parsed(item.maxLimitRequestRatio).items():
        rule = f"{name} max limit to request ratio per {item.type} is {ratio.nanos / NANO:g}"
        request = requests.get(name)
        limit = limits.get(name)
        if not request or not limit:
            yield f"{rule}, but {'limit' if request else 'request'} is not set"
        elif limit.nanos * NANO > ratio.nanos * request.nanos:
            yield f"{rule}, but provided ratio is {limit.nanos / request.nanos:g}"
