"""Admission that limits how many definitions, webhooks, policies and routes a cluster has.

Every master holds these in memory, and many requests have to consult them. The limits are far above what
large installations bring. A write that adds nothing always passes, so objects from before a limit can be
updated and deleted. Writes that arrive at the same moment may together exceed a limit by a few.
"""

from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from orchestra.aio.time_slicing import yield_if_due
from orchestra.objects import kinds
from orchestra.objects.kinds import Kind
from orchestra.store.mvcc.keyindex import prefix_end
from orchestra.store.mvcc.model import Range
from orchestra.store.objects.admission.contract import CREATE, UPDATE, Operation, Plugin, Request
from orchestra.store.objects.encoding import Decoder, UnreadableObject
from orchestra.store.objects.guarded_store import GuardedStore

if TYPE_CHECKING:
    from orchestra.objects.kinds.families import WebhookConfigurationLike
    from orchestra.pb import networking


class Limit(NamedTuple):
    """The most that all objects of a kind may hold together."""

    most: int
    # What is counted, in the plural.
    unit: str
    # Returns how many an object holds. None stands for one.
    held_by: Callable[[Any], int] | None = None


def _webhooks(configuration: "WebhookConfigurationLike") -> int:
    return len(configuration.webhooks)


def _paths(ingress: "networking.Ingress") -> int:
    """An Ingress without paths counts as one, for its default backend."""
    return max(1, sum(len(rule.ingressRuleValue.http.paths) for rule in ingress.spec.rules))


# By `Kind.resource`.
LIMITS: Final[Mapping[str, Limit]] = {
    kinds.CUSTOM_RESOURCE_DEFINITION.resource: Limit(5_000, "CustomResourceDefinitions"),
    kinds.MUTATING_WEBHOOK_CONFIGURATION.resource: Limit(500, "mutating webhooks", _webhooks),
    kinds.VALIDATING_WEBHOOK_CONFIGURATION.resource: Limit(500, "validating webhooks", _webhooks),
    kinds.VALIDATING_ADMISSION_POLICY.resource: Limit(1_000, "ValidatingAdmissionPolicies"),
    kinds.VALIDATING_ADMISSION_POLICY_BINDING.resource: Limit(2_000, "ValidatingAdmissionPolicyBindings"),
    kinds.INGRESS.resource: Limit(50_000, "Ingress paths", _paths),
    **{
        f"{kind.lower()}s.gateway.networking.k8s.io": Limit(10_000, f"{kind}s")
        for kind in ("HTTPRoute", "GRPCRoute", "TLSRoute", "TCPRoute", "UDPRoute")
    },
}


class ClusterLimits(Plugin):
    """Refuses a caller's write that takes the cluster over one of LIMITS."""

    def __init__(self, store: GuardedStore, decoder: Decoder) -> None:
        self._store = store
        self._decoder = decoder
        # For each kind with a `held_by`: the revision of the last look, and what each key held then.
        self._counted: dict[Kind, tuple[int, dict[bytes, int]]] = {}

    def wants(self, kind: Kind, operation: Operation, subresource: str) -> bool:
        limit = LIMITS.get(kind.resource)
        if limit is None or subresource:
            return False
        return operation is CREATE or (operation is UPDATE and limit.held_by is not None)

    async def admit(self, request: Request) -> None:
        if not request.how.manager:
            return
        kind = request.kind
        limit = LIMITS[kind.resource]
        if limit.held_by is None:
            added = 1
            present = (await self._store.range(_all_of(kind, count_only=True))).count
        else:
            added = limit.held_by(request.obj) - (0 if request.old is None else limit.held_by(request.old))
            present = await self._total(kind, limit.held_by) if added > 0 else 0
        if added <= 0 or present + added <= limit.most:
            return
        # Tools that create an object and then update it rely on the error AlreadyExists.
        if request.old is None and await self._store.get(kind.key(request.namespace, request.name).encode()):
            return
        raise request.forbidden(
            f"a cluster may have at most {limit.most} {limit.unit}. It has {present}, and this would add "
            f"{added}: delete some that are not in use"
        )

    async def _total(self, kind: Kind, count: Callable[[Any], int]) -> int:
        """Adds up what the stored objects hold. It decodes only those that have changed."""
        revision, known = self._counted.get(kind, (0, {}))
        changed = await self._store.range(_all_of(kind, after=revision))
        counts = dict(known)
        for kv in changed.kvs:
            await yield_if_due(for_response=True)
            try:
                counts[kv.key] = count(self._decoder.decode(kind, kv))
            except UnreadableObject:
                counts[kv.key] = 0
        if len(counts) != changed.count:
            present = await self._store.range(_all_of(kind, revision=changed.revision))
            counts = {kv.key: counts[kv.key] for kv in present.kvs}
        self._counted[kind] = changed.revision, counts
        return sum(counts.values())


def _all_of(kind: Kind, *, count_only: bool = False, after: int = 0, revision: int = 0) -> Range:
    """The read of a kind's objects that have changed after a revision. Its `count` is that of all objects."""
    prefix = kind.prefix.encode()
    first = after + 1 if after else 0
    return Range(prefix, prefix_end(prefix), revision=revision, count_only=count_only, min_mod_revision=first)
