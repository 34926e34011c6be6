"""Eviction: deletes a pod if its disruption budgets allow that.

The pods are counted in the store, since a budget's status may lag. The transaction that deletes the pod also
writes each budget's status, so of two evictions that have counted the same pods only one succeeds.
"""

from collections.abc import Sequence
from dataclasses import dataclass

from orchestra.base.clock import Clock
from orchestra.base.errors import TooManyRequests
from orchestra.objects.copying import copy_of
from orchestra.objects.generic import lifecycle
from orchestra.objects.kinds import POD, POD_DISRUPTION_BUDGET, ApiObject, Kind
from orchestra.objects.pods.phases import FINISHED
from orchestra.objects.policies import budgets
from orchestra.pb import core, meta, policy
from orchestra.store.mvcc.model import KeyValue
from orchestra.store.objects.claims import NO_CLAIMS, Claims, rewriting, unchanged
from orchestra.store.objects.deleting import is_dry_run
from orchestra.store.objects.encoding import Decoder
from orchestra.store.objects.guarded_store import GuardedStore
from orchestra.store.objects.listing import Filter, Lister
from orchestra.store.objects.writing import WriteConflict, Writer, Written

RETRY_AFTER_MS = 1000
# The transaction also checks this many of the pods that have to stay: it has room for 128 comparisons.
WITNESSES_MAX = 96


@dataclass(frozen=True, slots=True)
class Cause:
    """Why a pod is evicted, as its condition DisruptionTarget will say."""

    reason: str
    message: str
    # Whether the eviction goes ahead regardless of disruption budgets.
    overrides_budgets: bool = False


BY_API = Cause("EvictionByEvictionAPI", "Eviction API: evicting")


class Evictor:
    """Evicts pods, for ObjectStore."""

    def __init__(self, store: GuardedStore, decoder: Decoder, writer: Writer, clock: Clock) -> None:
        self._store = store
        self._decoder = decoder
        self._lister = Lister(store, decoder)
        self._writer = writer
        self._clock = clock

    async def evict(
        self, options: meta.DeleteOptions | None, cause: Cause, kv: KeyValue, pod: core.Pod
    ) -> Written | WriteConflict:
        """Makes one attempt to evict a pod. Raises: TooManyRequests, PreconditionFailed, BadRequest."""
        dry_run, now_ns = is_dry_run(options), self._clock.wall_ns()
        marked = copy_of(pod)
        if not pod.metadata.HasField("deletionTimestamp") and pod.status.phase not in FINISHED:
            budgets.mark_disrupted(marked, cause.reason, cause.message, now_ns)
        plan = lifecycle.plan_delete(marked, options, now_ns)
        claims = NO_CLAIMS
        if budgets.is_protected(pod) and not cause.overrides_budgets:
            claims = await self._claims(pod)
        if dry_run:
            return Written(plan.updated or marked, plan.remove)
        if plan.remove:
            return await self._writer.remove(POD, kv, marked, claims)
        return await self._writer.put(POD, kv, plan.updated or marked, claims)

    async def _claims(self, pod: core.Pod) -> Claims:
        found, no_others = await self._lister.current(Filter(POD_DISRUPTION_BUDGET, pod.metadata.namespace))
        claims = NO_CLAIMS
        for budget in found:
            if budgets.selected(budget, [pod]):
                claims += await self._spend(budget, pod)
        return Claims(claims.taken, unchanged=(no_others, *claims.unchanged[:WITNESSES_MAX]))

    async def _spend(self, budget: policy.PodDisruptionBudget, pod: core.Pod) -> Claims:
        if budget.status.observedGeneration == budget.metadata.generation:
            # A drain asks again and again. Refusing is always safe, so the status may refuse without a new
            # count.
            _check(budget, budget.status, pod)
        pods, _ = await self._lister.current(Filter(POD, pod.metadata.namespace, budgets.selector_of(budget)))
        lookup = await self._controllers(pods if budgets.needs_replicas(budget) else ())
        now_ns = self._clock.wall_ns()
        _check(budget, budgets.status_of(budget, pods, lookup, now_ns), pod)
        leaving = copy_of(pod)
        leaving.metadata.deletionTimestamp.SetInParent()
        others = [each for each in pods if each.metadata.uid != pod.metadata.uid]
        spent = copy_of(budget)
        spent.status.CopyFrom(budgets.status_of(budget, [*others, leaving], lookup, now_ns))
        staying = [each for each in others if budgets.is_healthy(each)][: spent.status.desiredHealthy]
        return Claims([rewriting(spent)], unchanged=[unchanged(each) for each in staying])

    async def _controllers(self, pods: Sequence[core.Pod]) -> budgets.Lookup:
        """Reads the controllers of pods, and their controllers."""
        found: dict[tuple[Kind, str], ApiObject | None] = {}
        waiting: list[ApiObject] = list(pods)
        while waiting:
            obj = waiting.pop()
            if (named := budgets.scalable_controller(obj)) is None or named in found:
                continue
            kind, name = named
            found[named] = None
            if kv := await self._store.get(kind.key(obj.metadata.namespace, name).encode()):
                found[named] = self._decoder.decode(kind, kv)
                waiting.append(found[named])
        return lambda kind, name: found.get((kind, name))


def _check(
    budget: policy.PodDisruptionBudget, status: policy.PodDisruptionBudgetStatus, pod: core.Pod
) -> None:
    if why := budgets.refusal(budget, status, pod):
        raise TooManyRequests(
            f"Cannot evict pod as it would violate the pod's disruption budget: {why}",
            kind=POD_DISRUPTION_BUDGET.resource,
            name=budget.metadata.name,
            retry_after_ms=RETRY_AFTER_MS,
        )
