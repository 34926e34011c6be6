"""What objects use of a ResourceQuota, and whether one more fits.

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
from orchestra.objects.pods.resources import pod_amounts
from orchestra.objects.policies.amounts import Amounts, from_integers, parsed, shortest
from orchestra.objects.policies.scopes import in_scope
from orchestra.objects.quantity import ZERO, quantity_of
from orchestra.objects.times import ns_of
from orchestra.objects.volumes import class_of
from orchestra.pb import core

if TYPE_CHECKING:
    from orchestra.pb import resource, storage

_ONE: Final = quantity_of(1)
_OF_CLASS: Final = ".storageclass.storage.k8s.io/"
_OF_DEVICE_CLASS: Final = ".deviceclass.resource.k8s.io/devices"
# A request for all devices of a class counts as the most that one claim can be allocated.
_ALL_DEVICES: Final = 32
_COMPUTE: Final = ("cpu", "memory", "ephemeral-storage")
# A quota may count these kinds under their plain plural too, without `count/`.
_PLAIN: Final = (
    "configmaps persistentvolumeclaims pods replicationcontrollers resourcequotas secrets services"
)
_KINDS: Final[Mapping[str, Kind]] = {
    **{f"count/{kind.resource}": kind for kind in KINDS if kind.namespaced and kind is not EVENT},
    **{kind.plural: kind for kind in KINDS if kind.plural in _PLAIN.split()},
    **{prefix + name: POD for prefix in ("", "requests.", "limits.") for name in _COMPUTE},
    "requests.storage": PERSISTENT_VOLUME_CLAIM,
    "services.loadbalancers": SERVICE,
    "services.nodeports": SERVICE,
}


def kind_using(resource: str) -> Kind | None:
    """The built-in kind whose objects use a resource of a quota, None if nothing does."""
    if resource.partition(_OF_CLASS)[2] in ("requests.storage", "persistentvolumeclaims"):
        return PERSISTENT_VOLUME_CLAIM
    if resource.endswith(_OF_DEVICE_CLASS):
        return RESOURCE_CLAIM
    is_extended = resource.startswith("requests.") and "/" in resource
    if is_extended or resource.removeprefix("requests.").startswith("hugepages-"):
        return POD
    return _KINDS.get(resource)


def kinds_counted(quota: core.ResourceQuota, stored: Iterable[Kind] = ()) -> list[Kind]:
    """The kinds that the quota limits: built-in ones, and the added ones among `stored`."""
    added = (
        kind
        for kind in stored
        if not kind.is_built_in and kind.namespaced and _count(kind) in quota.spec.hard
    )
    return [*dict.fromkeys(filter(None, map(kind_using, sorted(quota.spec.hard)))), *added]


def _count(kind: Kind) -> str:
    return f"count/{kind.resource}"


def counts_until_ns(pod: core.Pod) -> int | None:
    """Returns when a deleted pod stops counting against quotas, or None if it is not deleted.

    That is the end of its grace period, so that a pod on a lost node does not keep its replacement out.
    """
    return ns_of(pod.metadata.deletionTimestamp) or None


def _pod(pod: core.Pod, now_ns: int) -> Amounts:
    until_ns = counts_until_ns(pod)
    if pod.status.phase in FINISHED or (until_ns is not None and now_ns >= until_ns):
        return {"pods": ZERO}
    used = {f"limits.{name}": each for name, each in from_integers(pod_amounts(pod.spec, "limits")).items()}
    for name, amount in from_integers(pod_amounts(pod.spec)).items():
        used[f"requests.{name}"] = amount
        if "/" not in name:
            used[name] = amount
    return used


def _service(service: core.Service, now_ns: int) -> Amounts:
    spec = service.spec
    balanced = spec.type == "LoadBalancer"
    declined = spec.HasField("allocateLoadBalancerNodePorts") and not spec.allocateLoadBalancerNodePorts
    ports = sum(
        spec.type == "NodePort" or (balanced and (port.nodePort > 0 or not declined)) for port in spec.ports
    )
    return {"services.nodeports": quantity_of(ports), "services.loadbalancers": quantity_of(balanced)}


def _claim(claim: "storage.PersistentVolumeClaim", now_ns: int) -> Amounts:
    size = parsed(claim.spec.resources.requests).get("storage", ZERO)
    used = {"persistentvolumeclaims": _ONE, "requests.storage": size}
    return used | {class_of(claim) + _OF_CLASS + name: each for name, each in used.items()}


def _devices(claim: "resource.ResourceClaim", now_ns: int) -> Amounts:
    """Counts a ResourceClaim's devices by class. Of a request's alternatives, each class's largest counts."""
    total: Counter[str] = Counter()
    for request in claim.spec.devices.requests:
        largest: Counter[str] = Counter()
        for option in request.firstAvailable or [request.exactly]:
            count = _ALL_DEVICES if option.allocationMode == "All" else option.count
            largest[option.deviceClassName] = max(largest[option.deviceClassName], count)
        total += largest
    return {name + _OF_DEVICE_CLASS: quantity_of(count) for name, count in total.items()}


# The kinds whose use depends on their spec. Others are only counted.
MEASURED: Final[Mapping[Kind, Callable[[Any, int], Amounts]]] = {
    POD: _pod,
    SERVICE: _service,
    PERSISTENT_VOLUME_CLAIM: _claim,
    RESOURCE_CLAIM: _devices,
}


def may_differ(old: Any, new: Any) -> bool:
    """Whether a change of an object can change what it uses."""
    kind = kind_of(new)
    if kind is POD and (new.status.phase in FINISHED or counts_until_ns(old) != counts_until_ns(new)):
        return True
    if kind is PERSISTENT_VOLUME_CLAIM and old.status != new.status:
        # The status names attributes classes, by which a quota may select claims.
        return True
    return kind in MEASURED and bool(old.spec != new.spec)


def _usage(quota: core.ResourceQuota, obj: ApiObject, now_ns: int) -> Amounts:
    if not in_scope(quota, obj):
        return {}
    kind = kind_of(obj)
    used = {_count(kind): _ONE, kind.resource: _ONE}
    if kind in MEASURED:
        used |= MEASURED[kind](obj, now_ns)
    return {name: amount for name, amount in used.items() if name in quota.spec.hard}


def total(quota: core.ResourceQuota, kind: Kind, objects: Iterable[ApiObject], now_ns: int) -> Amounts:
    """What all objects of a kind use of the quota."""
    used = {name: ZERO for name in quota.spec.hard if kind_using(name) is kind or name == _count(kind)}
    for obj in objects:
        own = _usage(quota, obj, now_ns)
        used = {name: amount + own.get(name, ZERO) for name, amount in used.items()}
    return used


class Tally:
    """The running sum of what the objects of one kind use of a quota."""

    def __init__(self, quota: core.ResourceQuota, kind: Kind) -> None:
        self._quota = quota
        self._kind = kind
        # How many objects it has counted.
        self.size = 0
        self._used = total(quota, kind, (), 0)
        # The pods that are being deleted, by name, each with the time until which it counts.
        self._ending: dict[str, tuple[int, core.Pod]] = {}

    def count(self, old: Any | None, new: Any | None) -> None:
        """Replaces the state of an object that was counted before by a newer one."""
        self.size += (new is not None) - (old is not None)
        if old is not None:
            ending = self._ending.pop(old.metadata.name, None)
            # A pod whose time has run out was counted as of the end of that time.
            self._add(old, 0 if ending else self._until_ns(old) or 0, -1)
        if new is not None:
            self._add(new, 0, 1)
            if until_ns := self._until_ns(new):
                self._ending[new.metadata.name] = until_ns, new

    def _until_ns(self, obj: Any) -> int | None:
        return counts_until_ns(obj) if self._kind is POD else None

    def _add(self, obj: ApiObject, now_ns: int, sign: int) -> None:
        for name, amount in _usage(self._quota, obj, now_ns).items():
            if name in self._used:
                self._used[name] += amount if sign > 0 else -amount

    def used_at(self, now_ns: int) -> Steps[Amounts]:
        """Returns the sum, without the pods whose grace period is over."""
        for name in [name for name, (until_ns, _) in self._ending.items() if until_ns <= now_ns]:
            until_ns, pod = self._ending.pop(name)
            self._add(pod, 0, -1)
            self._add(pod, until_ns, 1)
            yield
        return dict(self._used)

    def next_ns(self) -> int | None:
        """Returns the next time at which a pod stops counting, or None."""
        return min((until_ns for until_ns, _ in self._ending.values()), default=None)


def growth(quota: core.ResourceQuota, new: ApiObject, old: ApiObject | None, now_ns: int) -> Amounts:
    """What a write adds to the quota's use."""
    before = {} if old is None else _usage(quota, old, now_ns)
    changes = {name: amount - before.get(name, ZERO) for name, amount in _usage(quota, new, now_ns).items()}
    return {name: amount for name, amount in changes.items() if amount > ZERO}


def excess(quota: core.ResourceQuota, used: Amounts, more: Amounts) -> str:
    """Returns why `more` does not fit into the quota on top of `used`, or "" if it fits."""
    hard = parsed(quota.spec.hard)
    over = sorted(name for name, amount in more.items() if used[name] + amount > hard[name])
    if not over:
        return ""
    asked, taken, most = (",".join(f"{name}={each[name]}" for name in over) for each in (more, used, hard))
    return f"exceeded quota: {quota.metadata.name}, requested: {asked}, used: {taken}, limited: {most}"


def unspecified(quota: core.ResourceQuota, pod: core.Pod) -> str:
    """Why the pod would escape the quota's bound on cpu or memory, "" if it states its needs."""
    missing = []
    for name in sorted(quota.spec.hard):
        prefix, _, resource = name.rpartition(".")
        which = prefix or "requests"
        if "/" in name or resource not in ("cpu", "memory") or resource in getattr(pod.spec.resources, which):
            continue
        containers = (*pod.spec.initContainers, *pod.spec.containers)
        if without := [each.name for each in containers if resource not in getattr(each.resources, which)]:
            missing.append(f"{name} for: {','.join(without)}")
    if not missing or not in_scope(quota, pod):
        return ""
    return f"failed quota: {quota.metadata.name}: must specify {'; '.join(missing)}"


def with_use(quota: core.ResourceQuota, used: Amounts) -> core.ResourceQuota:
    """A copy of the quota whose status reports this use."""
    counted = core.ResourceQuota(metadata=quota.metadata, spec=quota.spec)
    counted.status.SetInParent()
    for name, most in quota.spec.hard.items():
        counted.status.hard[name].CopyFrom(most)
        if name in used:
            counted.status.used[name].string = str(shortest(used[name]))
    return counted
