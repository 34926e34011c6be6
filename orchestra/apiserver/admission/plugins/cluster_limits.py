"""An admission plugin that limits how many CRDs, webhooks, admission policies and routes a cluster has.

The routes are the paths of Ingresses, and the Gateway API's HTTPRoutes and similar kinds. Every master holds
all these objects in memory, and many requests have to consult them. The limits are far above the needs of
large installations. A write that does not increase the count always passes, so objects that predate a limit
can be updated and deleted. Concurrent writes may together exceed a limit slightly.
"""

from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from orchestra.aio.time_slicing import yield_if_due
from orchestra.apiserver.admission.contract import CREATE, UPDATE, Operation, Plugin, Request
from orchestra.apiserver.encoding import ObjectDecoder, UnreadableObject
from orchestra.apiserver.guarded_store import GuardedStore
from orchestra.objects import kinds
from orchestra.objects.kinds import Kind
from orchestra.store.mvcc.keyindex import prefix_end
from orchestra.store.mvcc.model import Range

if TYPE_CHECKING:
    from orchestra.objects.kinds.families import WebhookConfigurationLike
    from orchestra.pb import networking


class ClusterLimit(NamedTuple):
    """The cluster-wide limit on the objects of a kind, or on some items within them."""

    # The highest count that is allowed.
    most: int
    # What is counted, in the plural.
    unit: str
    # Returns the number of items in one object. If None, the objects themselves are counted.
    count_items: Callable[[Any], int] | None = None


def _count_webhooks(configuration: "WebhookConfigurationLike") -> int:
    return len(configuration.webhooks)


def _count_paths(ingress: "networking.Ingress") -> int:
    """An Ingress without paths counts as one, for its default backend."""
    return max(1, sum(len(rule.ingressRuleValue.http.paths) for rule in ingress.spec.rules))


# By `Kind.resource`.
LIMITS: Final[Mapping[str, ClusterLimit]] = {
    kinds.CUSTOM_RESOURCE_DEFINITION.resource: ClusterLimit(5_000, "CustomResourceDefinitions"),
    kinds.MUTATING_WEBHOOK_CONFIGURATION.resource: ClusterLimit(500, "mutating webhooks", _count_webhooks),
    kinds.VALIDATING_WEBHOOK_CONFIGURATION.resource: ClusterLimit(
        500, "validating webhooks", _count_webhooks
    ),
    kinds.MUTATING_ADMISSION_POLICY.resource: ClusterLimit(1_000, "MutatingAdmissionPolicies"),
    kinds.MUTATING_ADMISSION_POLICY_BINDING.resource: ClusterLimit(2_000, "MutatingAdmissionPolicyBindings"),
    kinds.VALIDATING_ADMISSION_POLICY.resource: ClusterLimit(1_000, "ValidatingAdmissionPolicies"),
    kinds.VALIDATING_ADMISSION_POLICY_BINDING.resource: ClusterLimit(
        2_000, "ValidatingAdmissionPolicyBindings"
    ),
    kinds.INGRESS.resource: ClusterLimit(50_000, "Ingress paths", _count_paths),
    **{
        f"{kind.lower()}s.gateway.networking.k8s.io": ClusterLimit(10_000, f"{kind}s")
        for kind in ("HTTPRoute", "GRPCRoute", "TLSRoute", "TCPRoute", "UDPRoute", "ListenerSet")
    },
}


class ClusterLimits(Plugin):
    """Refuses an API request that takes the cluster over one of LIMITS."""

    def __init__(self, store: GuardedStore, decoder: ObjectDecoder) -> None:
        self._store = store
        self._decoder = decoder
        # For each kind with `count_items`: the store's revision at the last count, and the number of items in
        # each object at that revision, by the object's key in the store.
        self._counted: dict[Kind, tuple[int, dict[bytes, int]]] = {}

    def wants(self, kind: Kind, operation: Operation, subresource: str) -> bool:
        limit = LIMITS.get(kind.resource)
        if limit is None or subresource:
            return False
        return operation is CREATE or (operation is UPDATE and limit.count_items is not None)

    async def admit(self, request: Request) -> None:
        if not request.write_options.manager:
            # Every API request has a field manager. Writes without one come from Orchestra's own controllers,
            # and are not limited.
            return
        kind = request.kind
        limit = LIMITS[kind.resource]
        if limit.count_items is None:
            added = 1
            present = (await self._store.range(_range_of(kind, count_only=True))).count
        else:
            added = limit.count_items(request.obj) - (
                0 if request.old is None else limit.count_items(request.old)
            )
            present = await self._total(kind, limit.count_items) if added > 0 else 0
        if added <= 0 or present + added <= limit.most:
            return
        # A create of an existing object passes here, so that it fails later with AlreadyExists instead of
        # Forbidden. Many tools try a create first, and fall back to an update only on AlreadyExists.
        if request.old is None and await self._store.get(kind.key(request.namespace, request.name).encode()):
            return
        raise request.forbidden(
            f"a cluster may have at most {limit.most} {limit.unit}. It has {present}, and this would add "
            f"{added}: delete some that are not in use"
        )

    async def _total(self, kind: Kind, count: Callable[[Any], int]) -> int:
        """Returns the number of items in all stored objects. It decodes only those that have changed."""
        revision, known = self._counted.get(kind, (0, {}))
        changed = await self._store.range(_range_of(kind, after=revision))
        counts = dict(known)
        for kv in changed.kvs:
            await yield_if_due(for_response=True)
            try:
                counts[kv.key] = count(self._decoder.decode(kind, kv))
            except UnreadableObject:
                counts[kv.key] = 0
        if len(counts) != changed.count:
            # Some of the counted objects have been deleted.
            present = await self._store.range(_range_of(kind, revision=changed.revision))
            counts = {kv.key: counts[kv.key] for kv in present.kvs}
        self._counted[kind] = changed.revision, counts
        return sum(counts.values())


def _range_of(kind: Kind, *, count_only: bool = False, after: int = 0, revision: int = 0) -> Range:
    """Returns a range request for a kind's objects that changed after the revision `after`.

    The `count` in its result is still the number of all objects.
    """
    prefix = kind.prefix.encode()
    first = after + 1 if after else 0
    return Range(prefix, prefix_end(prefix), revision=revision, count_only=count_only, min_mod_revision=first)
