"""Computes the usage of a ResourceQuota, and whether a write still fits into the quota.

Times are nanoseconds since the epoch.

Source: Kubernetes, "Resource Quotas".
"""

from collections import Counter
from collections.abc import Callable, Iterable, Mapping
from typing import TYPE_CHECKING, Any, Final

from orchestra.base.steps import Steps
from orchestra.objects.kinds import (
    EVENT,
    KINDS,
    PERSISTENT_VOLUME_CLAIM,
    POD,
    RESOURCE_CLAIM,
    SERVICE,
    ApiObject,
    Kind,
    kind_of,
)
from orchestra.objects.pods.phases import FINISHED
from orchestra.objects.pods.references import FOLDER_RECORDS
from orchestra.objects.pods.resources import RequestsOrLimits, amounts_of, pod_amounts
from orchestra.objects.policies.amounts import Amounts, from_integers, in_shortest_format, parse_amounts
from orchestra.objects.policies.scopes import in_scope
from orchestra.objects.quantity import ZERO, quantity_of
from orchestra.objects.temporary_replicas import is_silent_original
from orchestra.objects.times import ns_of
from orchestra.objects.volumes import storage_class_name_of
from orchestra.pb import core

if TYPE_CHECKING:
    from orchestra.pb import resource, storage

_ONE: Final = quantity_of(1)
_STORAGE_CLASS_INFIX: Final = ".storageclass.storage.k8s.io/"
_DEVICE_CLASS_SUFFIX: Final = ".deviceclass.resource.k8s.io/devices"
# A request with allocationMode All counts as 32 devices, Kubernetes' maximum for one ResourceClaim.
_ALL_DEVICES: Final = 32
# Pass this as `now_ns` to get a terminating pod's full usage: it is before the end of every grace period.
_FULL_USAGE_TIME_NS: Final = 0
_COMPUTE: Final = ("cpu", "memory", "ephemeral-storage")
# A quota may count these kinds under their plain plural too, without `count/`.
_PLAIN_COUNTED: Final = (
    "configmaps persistentvolumeclaims pods replicationcontrollers resourcequotas secrets services"
)
# Maps keys of a quota's `spec.hard` to the kind whose objects use that resource. `kind_using` handles the
# keys with a variable part, such as the name of a StorageClass.
_KINDS: Final[Mapping[str, Kind]] = {
    **{f"count/{kind.resource}": kind for kind in KINDS if kind.namespaced and kind is not EVENT},
    **{kind.plural: kind for kind in KINDS if kind.plural in _PLAIN_COUNTED.split()},
    **{prefix + name: POD for prefix in ("", "requests.", "limits.") for name in _COMPUTE},
    "requests.storage": PERSISTENT_VOLUME_CLAIM,
    "services.loadbalancers": SERVICE,
    "services.nodeports": SERVICE,
}


def kind_using(resource: str) -> Kind | None:
    """Returns the built-in kind whose objects use a resource of a quota, or None if there is no such kind."""
    if resource.partition(_STORAGE_CLASS_INFIX)[2] in ("requests.storage", "persistentvolumeclaims"):
        return PERSISTENT_VOLUME_CLAIM
    if resource.endswith(_DEVICE_CLASS_SUFFIX):
        return RESOURCE_CLAIM
    if _is_extended(resource) or resource.removeprefix("requests.").startswith("hugepages-"):
        return POD
    return _KINDS.get(resource)


def _is_extended(resource: str) -> bool:
    return resource.startswith("requests.") and "/" in resource


def limits_extended(quota: core.ResourceQuota) -> bool:
    """Whether the quota limits an extended resource, which ResourceClaims may use as well as pods."""
    return any(map(_is_extended, quota.spec.hard))


def kinds_counted(quota: core.ResourceQuota, known_kinds: Iterable[Kind] = ()) -> list[Kind]:
    """Returns the kinds that the quota limits: built-in kinds, and the custom kinds among `known_kinds`."""
    custom_kinds = (
        kind
        for kind in known_kinds
        if not kind.is_built_in and kind.namespaced and _count_resource_name(kind) in quota.spec.hard
    )
    return [*dict.fromkeys(filter(None, map(kind_using, sorted(quota.spec.hard)))), *custom_kinds]


def _count_resource_name(kind: Kind) -> str:
    return f"count/{kind.resource}"


def counts_until_ns(pod: core.Pod) -> int | None:
    """Returns when a terminating pod stops counting against quotas, or None if it is not terminating.

    That is the end of its grace period, so that a pod on an unreachable node does not block its replacement.
    """
    return ns_of(pod.metadata.deletionTimestamp) or None


def _pod_usage(pod: core.Pod, now_ns: int) -> Amounts:
    until_ns = counts_until_ns(pod)
    if pod.status.phase in FINISHED or (until_ns is not None and now_ns >= until_ns):
        # This overrides the 1 that `_usage` gives to `pods`. The pod still counts for `count/pods`.
        return {"pods": ZERO}
    limits = from_integers(_charged_amounts(pod, "limits"))
    requests = from_integers(_charged_amounts(pod, "requests"))
    used = {f"limits.{name}": amount for name, amount in limits.items()}
    for name, amount in requests.items():
        used[f"requests.{name}"] = amount
        if "/" not in name:
            used[name] = amount
    return used


def _charged_amounts(pod: core.Pod, section: RequestsOrLimits) -> dict[str, int]:
    """Returns a pod's requests or limits. Until a decrease has taken effect, the earlier amount counts."""
    amounts = pod_amounts(pod.spec, section)
    # Only a pod whose spec has changed can have been resized.
    if pod.metadata.generation > 1:
        for name, applied in amounts_of(getattr(pod.status.resources, section)).items():
            amounts[name] = max(applied, amounts.get(name, 0))
    return amounts


def _service_usage(service: core.Service, now_ns: int) -> Amounts:
    spec = service.spec
    is_load_balancer = spec.type == "LoadBalancer"
    declines_node_ports = (
        spec.HasField("allocateLoadBalancerNodePorts") and not spec.allocateLoadBalancerNodePorts
    )
    if spec.type == "NodePort" or (is_load_balancer and not declines_node_ports):
        node_ports = len(spec.ports)
    elif is_load_balancer:
        # Only the node ports that the user has set explicitly are allocated.
        node_ports = len([port for port in spec.ports if port.nodePort > 0])
    else:
        node_ports = 0
    return {
        "services.nodeports": quantity_of(node_ports),
        "services.loadbalancers": quantity_of(1 if is_load_balancer else 0),
    }


def _volume_claim_usage(claim: "storage.PersistentVolumeClaim", now_ns: int) -> Amounts:
    # A request can be lowered during an expansion, but the size that the driver was asked for still counts.
    amounts = claim.spec.resources.requests, claim.status.allocatedResources
    size = max(parse_amounts(each).get("storage", ZERO) for each in amounts)
    used = {"persistentvolumeclaims": _ONE, "requests.storage": size}
    return used | {
        storage_class_name_of(claim) + _STORAGE_CLASS_INFIX + name: each for name, each in used.items()
    }


def devices_by_class(claim: "resource.ResourceClaim") -> Counter[str]:
    """Counts a ResourceClaim's devices by DeviceClass.

    It is not known which option of a `firstAvailable` list will be allocated, so each class in the list is
    charged for its largest option.
    """
    total: Counter[str] = Counter()
    for request in claim.spec.devices.requests:
        largest: Counter[str] = Counter()
        for option in request.firstAvailable or [request.exactly]:
            count = _ALL_DEVICES if option.allocationMode == "All" else option.count
            largest[option.deviceClassName] = max(largest[option.deviceClassName], count)
        total += largest
    return total


def _device_usage(claim: "resource.ResourceClaim", now_ns: int) -> Amounts:
    return {
        name + _DEVICE_CLASS_SUFFIX: quantity_of(count) for name, count in devices_by_class(claim).items()
    }


# For the kinds whose usage depends on their spec, the function that computes it from an object and the time.
# Objects of other kinds are only counted.
USAGE_FUNCTIONS: Final[Mapping[Kind, Callable[[Any, int], Amounts]]] = {
    POD: _pod_usage,
    SERVICE: _service_usage,
    PERSISTENT_VOLUME_CLAIM: _volume_claim_usage,
    RESOURCE_CLAIM: _device_usage,
}


def usage_may_differ(old: Any, new: Any) -> bool:
    """Whether an update from `old` to `new` can change the object's usage of any quota."""
    kind = kind_of(new)
    if kind is POD and (new.status.phase in FINISHED or counts_until_ns(old) != counts_until_ns(new)):
        return True
    if kind is POD and is_silent_original(old) != is_silent_original(new):
        return True
    if kind is POD and new.metadata.generation > 1 and old.status.resources != new.status.resources:
        return True
    if kind is PERSISTENT_VOLUME_CLAIM and old.status != new.status:
        # A quota's scope may select claims by VolumeAttributesClass, which a claim's status can also name.
        return True
    # Without a usage function, only the number of objects matters, which an update does not change.
    return kind in USAGE_FUNCTIONS and bool(old.spec != new.spec)


def _usage(quota: core.ResourceQuota, obj: ApiObject, now_ns: int) -> Amounts:
    """Returns how much one object uses of the resources that the quota limits."""
    if not in_scope(quota, obj) or (isinstance(obj, core.Pod) and is_silent_original(obj)):
        return {}
    if isinstance(obj, core.ConfigMap) and obj.metadata.name == FOLDER_RECORDS:
        # A full quota must not leave the namespace's data unguarded.
        return {}
    kind = kind_of(obj)
    used = {_count_resource_name(kind): _ONE, kind.resource: _ONE}
    if kind in USAGE_FUNCTIONS:
        used |= USAGE_FUNCTIONS[kind](obj, now_ns)
    return {name: amount for name, amount in used.items() if name in quota.spec.hard}


def total(quota: core.ResourceQuota, kind: Kind, objects: Iterable[ApiObject], now_ns: int) -> Amounts:
    """Returns how much of the quota the given objects, all of one kind, use together."""
    used = {
        name: ZERO
        for name in quota.spec.hard
        if kind_using(name) is kind or name == _count_resource_name(kind)
    }
    for obj in objects:
        own = _usage(quota, obj, now_ns)
        used = {name: amount + own.get(name, ZERO) for name, amount in used.items()}
    return used


class UsageTally:
    """The running total of a quota's usage by the objects of one kind, which is updated with each change."""

    def __init__(self, quota: core.ResourceQuota, kind: Kind) -> None:
        self._quota = quota
        self._kind = kind
        # The number of objects that are counted.
        self.size = 0
        self._used = total(quota, kind, objects=(), now_ns=0)
        # The pods that are being deleted but still use resources, by name, each with its grace period's end.
        self._terminating: dict[str, tuple[int, core.Pod]] = {}

    def count(self, old: Any | None, new: Any | None) -> None:
        """Replaces an object's counted state `old` by `new`. None means that the object does not exist."""
        if old is not None:
            self.size -= 1
            was_terminating = self._terminating.pop(old.metadata.name, None) is not None
            until_ns = self._until_ns(old)
            if until_ns and not was_terminating:
                # The pod's grace period is over, and `used_at` has already subtracted all of its usage except
                # `count/pods`. Subtract only that.
                self._add(old, until_ns, sign=-1)
            else:
                self._add(old, _FULL_USAGE_TIME_NS, sign=-1)
        if new is not None:
            self.size += 1
            self._add(new, _FULL_USAGE_TIME_NS, sign=1)
            if until_ns := self._until_ns(new):
                self._terminating[new.metadata.name] = until_ns, new

    def _until_ns(self, obj: Any) -> int | None:
        return counts_until_ns(obj) if self._kind is POD else None

    def _add(self, obj: ApiObject, now_ns: int, sign: int) -> None:
        for name, amount in _usage(self._quota, obj, now_ns).items():
            if name in self._used:
                self._used[name] += amount if sign > 0 else -amount

    def used_at(self, now_ns: int) -> Steps[Amounts]:
        """Returns the total. A pod whose grace period is over is included only in `count/pods`.

        The generator yields after each such pod, so the caller can let other tasks run.
        """
        for name in [name for name, (until_ns, _) in self._terminating.items() if until_ns <= now_ns]:
            until_ns, pod = self._terminating.pop(name)
            self._add(pod, _FULL_USAGE_TIME_NS, sign=-1)
            self._add(pod, until_ns, sign=1)
            yield
        return dict(self._used)

    def next_ns(self) -> int | None:
        """Returns when the next grace period of a terminating pod ends, which lowers the total, or None."""
        return min((until_ns for until_ns, _ in self._terminating.values()), default=None)


def usage_increase(quota: core.ResourceQuota, new: ApiObject, old: ApiObject | None, now_ns: int) -> Amounts:
    """Returns the resources of the quota whose usage a write increases, each with the increase."""
    before = {} if old is None else _usage(quota, old, now_ns)
    changes = {name: amount - before.get(name, ZERO) for name, amount in _usage(quota, new, now_ns).items()}
    return {name: amount for name, amount in changes.items() if amount > ZERO}


def limits_size(quota: core.ResourceQuota, claim: ApiObject) -> bool:
    """Whether the size of a PersistentVolumeClaim is charged to the quota."""
    return any(name.endswith("requests.storage") for name in _usage(quota, claim, _FULL_USAGE_TIME_NS))


def why_exceeded(quota: core.ResourceQuota, used: Amounts, increase: Amounts) -> str:
    """Returns why `increase` does not fit into the quota on top of `used`, or "" if it fits."""
    hard = parse_amounts(quota.spec.hard)
    over = sorted(name for name, amount in increase.items() if used[name] + amount > hard[name])
    if not over:
        return ""
    requested, in_use, limits = (
        ",".join(f"{name}={each[name]}" for name in over) for each in (increase, used, hard)
    )
    return f"exceeded quota: {quota.metadata.name}, requested: {requested}, used: {in_use}, limited: {limits}"


def why_unspecified(quota: core.ResourceQuota, pod: core.Pod) -> str:
    """Returns an error message if the pod omits a CPU or memory amount that the quota limits, or else ""."""
    if pod.spec.resources.requests or pod.spec.resources.limits:
        # As in Kubernetes, a pod with pod-level resources is charged only for what it specifies.
        return ""
    missing = []
    for name in sorted(quota.spec.hard):
        prefix, _, resource = name.rpartition(".")
        section = prefix or "requests"
        if "/" in name or resource not in ("cpu", "memory"):
            continue
        containers = (*pod.spec.initContainers, *pod.spec.containers)
        if without := [each.name for each in containers if resource not in getattr(each.resources, section)]:
            missing.append(f"{name} for: {','.join(without)}")
    if not missing or not in_scope(quota, pod):
        return ""
    return f"failed quota: {quota.metadata.name}: must specify {'; '.join(missing)}"


def with_usage(quota: core.ResourceQuota, used: Amounts) -> core.ResourceQuota:
    """Returns a copy of the quota whose status reports the usage `used`."""
    counted = core.ResourceQuota(metadata=quota.metadata, spec=quota.spec)
    counted.status.SetInParent()
    for name, limit in quota.spec.hard.items():
        counted.status.hard[name].CopyFrom(limit)
        if name in used:
            # This picks the suffix, such as Gi or G, by the value alone, so that equal sums print the same.
            counted.status.used[name].string = str(in_shortest_format(used[name]))
    return counted
