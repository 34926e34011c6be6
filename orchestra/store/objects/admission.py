"""Admission: sets a new pod's priority, overhead and scheduling constraints from its PriorityClass and
RuntimeClass and its pull secrets from its ServiceAccount, allows one default PriorityClass, and keeps address
ranges apart.
"""

from dataclasses import replace

from orchestra.base.clock import Clock
from orchestra.base.errors import forbidden
from orchestra.base.units import NS_PER_SECOND
from orchestra.objects.generic.lifecycle import NAMESPACE_DEFAULT
from orchestra.objects.kinds import (
    PERSISTENT_VOLUME_CLAIM,
    POD,
    PRIORITY_CLASS,
    RUNTIME_CLASS,
    SERVICE_ACCOUNT,
    SERVICE_CIDR,
    STORAGE_CLASS,
    ApiObject,
    Kind,
)
from orchestra.objects.network.ranges import KUBERNETES, conflict, ranges_of, service_networks
from orchestra.objects.pods import priorities, runtime_classes
from orchestra.objects.pods.service_accounts import account_of, inherits_pull_secrets
from orchestra.objects.volumes import storage_bytes
from orchestra.objects.volumes.matching import default_class, lacks_class
from orchestra.pb import core, networking, scheduling, storage
from orchestra.store.mvcc.keyindex import prefix_end
from orchestra.store.mvcc.model import Range
from orchestra.store.objects.cluster_ips import service_cidrs
from orchestra.store.objects.encoding import Decoder
from orchestra.store.objects.guarded_store import GuardedStore

# How long the default PriorityClass is cached: another master may change it.
DEFAULT_CLASS_NS = NS_PER_SECOND


class Admission:
    """Checks and completes objects before they are written, where that needs other objects."""

    def __init__(self, store: GuardedStore, decoder: Decoder, clock: Clock) -> None:
        self._store = store
        self._decoder = decoder
        self._clock = clock
        self._default: scheduling.PriorityClass | None = None
        self._default_until_ns = -1

    async def admit(self, kind: Kind, obj: ApiObject, *, is_new: bool) -> None:
        """Completes a new pod in place; checks a default PriorityClass. Raises: Forbidden, Unavailable."""
        if kind is POD and is_new:
            await self._runtime(obj)
            await self._priority(obj)
            await self._pull_secrets(obj)
        elif kind is PERSISTENT_VOLUME_CLAIM:
            await (self._storage_class(obj) if is_new else self._check_growth(obj))
        elif kind is PRIORITY_CLASS and obj.globalDefault:
            other = priorities.default_of(await self._classes(PRIORITY_CLASS))
            if other is not None and other.metadata.name != obj.metadata.name:
                why = f"PriorityClass {other.metadata.name} is already marked as default"
                raise forbidden(kind.resource, obj.metadata.name, f"{why}. Only one default can exist")

    async def check_ranges(self, valid: networking.ServiceCIDR) -> None:
        """Raises Forbidden if this ServiceCIDR would conflict with the cluster's other ranges."""
        name, resource = valid.metadata.name, SERVICE_CIDR.resource
        cidrs = await service_cidrs(self._store, self._decoder) | {name: valid}
        services = tuple(service_networks(cidrs.values()))
        if KUBERNETES in cidrs and (
            why := conflict(replace(ranges_of(cidrs[KUBERNETES]), services=services))
        ):
            raise forbidden(resource, name, why)

    def wrote(self, kind: Kind) -> None:
        """Drops the cached default after a PriorityClass was written or removed."""
        if kind is PRIORITY_CLASS:
            self._default_until_ns = -1

    async def _runtime(self, pod: core.Pod) -> None:
        if runtime_classes.needs_admission(pod):
            runtime_classes.admit(pod, await self._named(RUNTIME_CLASS, pod.spec.runtimeClassName))

    async def _priority(self, pod: core.Pod) -> None:
        name = pod.spec.priorityClassName
        if name:
            found = priorities.SYSTEM.get(name) or await self._named(PRIORITY_CLASS, name)
        else:
            now_ns = self._clock.monotonic_ns()
            if now_ns >= self._default_until_ns:
                self._default = priorities.default_of(await self._classes(PRIORITY_CLASS))
                self._default_until_ns = now_ns + DEFAULT_CLASS_NS
            found = self._default
        priorities.admit(pod, found)

    async def _pull_secrets(self, pod: core.Pod) -> None:
        if inherits_pull_secrets(pod):
            namespace = pod.metadata.namespace or NAMESPACE_DEFAULT
            if (account := await self._named(SERVICE_ACCOUNT, account_of(pod), namespace)) is not None:
                pod.spec.imagePullSecrets.extend(each for each in account.imagePullSecrets if each.name)

    async def _storage_class(self, claim: storage.PersistentVolumeClaim) -> None:
        if lacks_class(claim) and (name := default_class(await self._classes(STORAGE_CLASS))):
            claim.spec.storageClassName = name

    async def _check_growth(self, claim: storage.PersistentVolumeClaim) -> None:
        kind, name = PERSISTENT_VOLUME_CLAIM, claim.metadata.name
        old = await self._named(kind, name, claim.metadata.namespace) or claim
        had = max(storage_bytes(old.spec.resources.requests), storage_bytes(old.status.capacity))
        if storage_bytes(claim.spec.resources.requests) > had:
            storage_class = await self._named(STORAGE_CLASS, claim.spec.storageClassName)
            if storage_class is None or not storage_class.allowVolumeExpansion:
                why = "a claim grows only if its storageclass has allowVolumeExpansion"
                raise forbidden(kind.resource, name, why)

    async def _named(self, kind: Kind, name: str, namespace: str = "") -> ApiObject | None:
        kv = await self._store.get(kind.key(namespace, name).encode()) if name else None
        return None if kv is None else self._decoder.decode(kind, kv)

    async def _classes(self, kind: Kind) -> list[ApiObject]:
        prefix = kind.prefix.encode()
        found = await self._store.range(Range(prefix, prefix_end(prefix)))
        return [self._decoder.decode(kind, kv) for kv in found.kvs]
