"""Eviction: builds the `DeleteWrite` that deletes a pod if its PodDisruptionBudgets allow that.

This module counts the healthy pods itself, because a budget's status may lag. The transaction that deletes
the pod also writes each budget's status, and fails if a budget has changed since it was read. So if two
evictions have counted the same pods, only one succeeds.

To "charge" an eviction to a budget is to check that the budget allows it, and to write the budget's status as
it will be without the pod.
"""

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, cast

from orchestra.apiserver.encoding import ObjectDecoder
from orchestra.apiserver.guarded_store import GuardedStore
from orchestra.apiserver.lists.filters import Filter
from orchestra.apiserver.lists.lister import ObjectLister
from orchestra.apiserver.options import WriteOptions
from orchestra.apiserver.reservations import (
    NO_RESERVATIONS,
    ReservationSet,
    object_update_reservation,
    unchanged_since_read,
)
from orchestra.apiserver.verbs.deleting import is_dry_run
from orchestra.apiserver.writes.operations import DeleteWrite
from orchestra.base.clock import Clock
from orchestra.base.errors import TooManyRequests, Violation
from orchestra.objects.copying import copy_of
from orchestra.objects.kinds import POD, POD_DISRUPTION_BUDGET, ApiObject, Kind, ObjectT
from orchestra.objects.kinds.registry import Registry
from orchestra.objects.kinds.resources import Resource
from orchestra.objects.pods.phases import FINISHED
from orchestra.objects.policies import budgets
from orchestra.pb import core, meta, policy

if TYPE_CHECKING:
    from orchestra.objects.custom import CustomVersion

RETRY_AFTER_MS = 1000
_REFUSED = "Cannot evict pod as it would violate the pod's disruption budget"
# A budget requires `desiredHealthy` other pods to stay healthy, so the transaction checks that those pods are
# unchanged. A transaction may have only 128 comparisons in all, so pods beyond this many go unchecked.
COMPARED_PODS_MAX = 96


@dataclass(frozen=True, slots=True)
class EvictionCause:
    """Why a pod is evicted. `reason` and `message` go into the pod's condition DisruptionTarget."""

    reason: str
    message: str
    # Whether the eviction goes ahead regardless of disruption budgets.
    overrides_budgets: bool = False
    # Whether webhooks see a DELETE of the pod instead of the CREATE of an Eviction.
    is_delete: bool = False


EVICTION_API_CAUSE = EvictionCause("EvictionByEvictionAPI", "Eviction API: evicting")


class Evictor:
    """Builds the delete requests that evict pods."""

    def __init__(self, store: GuardedStore, decoder: ObjectDecoder, clock: Clock, kinds: Registry) -> None:
        self._kinds = kinds
        self._store = store
        self._decoder = decoder
        self._lister = ObjectLister(store, decoder)
        self._clock = clock

    async def request(
        self,
        options: meta.DeleteOptions | None,
        cause: EvictionCause,
        write_options: WriteOptions,
        pod: core.Pod,
    ) -> DeleteWrite:
        """Returns the request that deletes a pod and updates its budgets.

        Raises: TooManyRequests if a budget forbids the eviction, or if it would erase a claim; BadRequest.
        """
        from orchestra.objects.problems.deleted_claims import why_pods_must_stay

        # What cannot wait, such as a preemption, goes ahead, and the binder keeps the claim's data.
        why = "" if cause.is_delete else await why_pods_must_stay([pod], self._read)
        if why:
            raise TooManyRequests(why)
        request = DeleteWrite(
            POD,
            obj=copy_of(pod),
            old=pod,
            subresource="eviction",
            dry_run=is_dry_run(options),
            write_options=write_options,
            delete_options=options,
        )
        # Unless `cause.is_delete`, `ObjectStore.evict` has already run the webhooks and admission policies on
        # the Eviction object.
        request.skips_reviewers = not cause.is_delete
        if not pod.metadata.HasField("deletionTimestamp") and pod.status.phase not in FINISHED:
            budgets.mark_disrupted(request.obj, cause.reason, cause.message, self._clock.wall_ns())
        if budgets.is_protected(pod) and not cause.overrides_budgets:
            try:
                request.reservations = await self._charge_budgets(pod)
            except TooManyRequests as error:
                # `prepare` is called only to raise an error if the DeleteOptions' preconditions fail. A
                # caller that meant another pod of this name should get that error, and not wait for a budget.
                request.prepare(self._clock.wall_ns())
                if write_options.kubernetes_wording:
                    # Kubernetes' clients compare the exact message, and would retry by themselves if the
                    # response had a Retry-After. Other callers get the detailed error.
                    raise TooManyRequests(f"{_REFUSED}.", violations=error.violations) from None
                raise
        return request

    async def _charge_budgets(self, pod: core.Pod) -> ReservationSet:
        """Charges the eviction to each budget that selects the pod. Raises: TooManyRequests."""
        found, budgets_unchanged = await self._lister.current(
            Filter(POD_DISRUPTION_BUDGET, pod.metadata.namespace)
        )
        reservations = NO_RESERVATIONS
        for budget in found:
            if budgets.selected_pods(budget, [pod]):
                reservations += await self._charge_budget(budget, pod)
        return ReservationSet(
            reservations.acquired,
            preconditions=(budgets_unchanged, *reservations.preconditions[:COMPARED_PODS_MAX]),
        )

    async def _charge_budget(self, budget: policy.PodDisruptionBudget, pod: core.Pod) -> ReservationSet:
        """Returns the reservations that charge the eviction to one budget. Raises: TooManyRequests."""
        if budget.status.observedGeneration == budget.metadata.generation:
            # If the status forbids the eviction, refuse without counting the pods: a drain retries many
            # times. A stale status can then only delay the eviction, and never violate the budget.
            _check_budget(budget, budget.status, pod)
        pods, _ = await self._lister.current(Filter(POD, pod.metadata.namespace, budgets.selector_of(budget)))
        # A percentage or `maxUnavailable` is relative to the replicas that the pods' controllers want. Only
        # for such a budget are the controllers read.
        pods_to_resolve = pods if budgets.depends_on_replicas(budget) else ()
        lookup = await self._controllers(pods_to_resolve)
        custom = await custom_replicas(pods_to_resolve, self._kinds, self._read)
        now_ns = self._clock.wall_ns()
        _check_budget(budget, budgets.status_of(budget, pods, lookup, now_ns, custom), pod)
        leaving = copy_of(pod)
        # Setting the field, even to an empty time, makes the pod count as terminating.
        leaving.metadata.deletionTimestamp.SetInParent()
        others = [each for each in pods if each.metadata.uid != pod.metadata.uid]
        updated = copy_of(budget)
        updated.status.CopyFrom(budgets.status_of(budget, [*others, leaving], lookup, now_ns, custom))
        staying = [each for each in others if budgets.is_healthy(each)][: updated.status.desiredHealthy]
        return ReservationSet(
            [object_update_reservation(updated)],
            preconditions=[unchanged_since_read(each) for each in staying],
        )

    async def _controllers(self, pods: Sequence[core.Pod]) -> budgets.Lookup:
        """Reads the controlling owners of the pods, recursively. Returns a lookup by kind and name."""
        found: dict[tuple[Kind, str], Any] = {}
        waiting: list[ApiObject] = list(pods)
        while waiting:
            obj = waiting.pop()
            owner = budgets.scalable_controller(obj)
            if owner is None or owner in found:
                continue
            found[owner] = await self._read(owner[0], obj.metadata.namespace, owner[1])
            if found[owner] is not None:
                waiting.append(found[owner])
        return lambda kind, name: found.get((kind, name))

    async def _read(self, kind: Kind[ObjectT], namespace: str, name: str) -> ObjectT | None:
        kv = await self._store.get(kind.key(namespace, name).encode())
        return None if kv is None else self._decoder.decode(kind, kv)


async def custom_replicas(
    pods: Sequence[core.Pod],
    kinds: Registry,
    read: Callable[[Kind, str, str], Awaitable[Any]],
) -> dict[str, int]:
    """Returns the replicas, by uid, of the custom objects that control the pods and have a scale subresource.

    read: reads an object by kind, namespace and name, and returns None if it does not exist.
    """
    # An ordered set of (the owner's resource, namespace, name).
    owners: dict[tuple[Resource, str, str], None] = {}
    for pod in pods:
        for owner in pod.metadata.ownerReferences:
            if owner.controller:
                resource = kinds.named(owner.apiVersion, owner.kind)
                if resource and resource.scalable and not resource.stored.is_built_in:
                    owners[resource, pod.metadata.namespace, owner.name] = None
    found = {}
    for referenced, namespace, name in owners:
        if (obj := await read(referenced.stored, namespace, name)) is not None:
            # Each version of a custom kind has its own specReplicasPath. Prefer the version in the object's
            # own apiVersion: it needs no conversion, so no conversion webhook can delay an eviction.
            own_version = kinds.named(obj.apiVersion, obj.kind)
            version = cast(
                "CustomVersion", own_version if own_version and own_version.scalable else referenced
            )
            found[obj.metadata.uid] = version.replicas(obj)
    return found


def _check_budget(
    budget: policy.PodDisruptionBudget, status: policy.PodDisruptionBudgetStatus, pod: core.Pod
) -> None:
    if why := budgets.why_eviction_refused(budget, status, pod):
        raise TooManyRequests(
            f"{_REFUSED}: {why}",
            kind=POD_DISRUPTION_BUDGET.resource,
            name=budget.metadata.name,
            violations=[Violation("", f"The disruption {why}", "DisruptionBudget")],
            retry_after_ms=RETRY_AFTER_MS,
        )
