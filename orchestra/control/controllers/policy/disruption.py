"""The disruption controller: maintains the status of PodDisruptionBudgets, as in Kubernetes.

The status depends on the pods that a budget selects and, for some budgets, on the desired replicas of the
workloads that own these pods.
"""

from typing import Any, cast

from orchestra.aio.time_slicing import iterate_time_sliced
from orchestra.aio.workqueue import WorkQueue
from orchestra.apiserver.verbs.evicting import custom_replicas
from orchestra.control.controllers.framework.contract import (
    DONE,
    ControllerContext,
    Key,
    ReconcileResult,
    cooldown_ns_for,
    key_of,
    requeue_at,
)
from orchestra.control.controllers.framework.selector_index import ControllerSelectors
from orchestra.control.controllers.framework.writes import unless_gone
from orchestra.informers import Informer, latest
from orchestra.objects.copying import copy_of
from orchestra.objects.kinds import KINDS, POD, POD_DISRUPTION_BUDGET, ApiObject, Kind, kind_of
from orchestra.objects.kinds.families import ScalableObject
from orchestra.objects.policies import budgets
from orchestra.objects.selectors import NOTHING
from orchestra.objects.times import ns_of
from orchestra.pb import policy


class BudgetsReconciler:
    """Counts the pods of each budget, and writes the counts to its status.

    Unlike in Kubernetes, an eviction does not trust these counts but counts the pods itself, so it is safe
    for them to lag.
    """

    def __init__(self, context: ControllerContext) -> None:
        self.queue: WorkQueue[Key] = WorkQueue(rng=context.rng)
        self._objects = context.objects
        self._clock = context.clock
        self._recorder = context.recorder("controllermanager")
        self._budgets = context.informers.of(POD_DISRUPTION_BUDGET)
        self._pods = context.informers.of(POD)
        self._owners: dict[Kind, Informer[Any]] = {
            kind: context.informers.of(kind) for kind in KINDS if kind.scalable
        }
        self._selectors = ControllerSelectors(context.selections, lambda key, old, new: self.queue.add(key))
        self._budgets.subscribe(self._budget_changed)
        for owners in self._owners.values():
            owners.subscribe(self._owner_changed)
        # Custom objects can own pods too, so subscribe to all custom kinds, including those defined later.
        context.informers.subscribe_all(lambda kind: not kind.is_built_in, self._owner_changed)
        self.informers: tuple[Informer, ...] = (self._budgets, self._pods, *self._owners.values())

    def all_keys(self) -> list[Key]:
        return [key_of(budget) for budget in self._budgets.list()]

    def _budget_changed(
        self, old: policy.PodDisruptionBudget | None, new: policy.PodDisruptionBudget | None
    ) -> None:
        key = key_of(latest(old, new))
        self._selectors.set(key, NOTHING if new is None else budgets.selector_of(new))
        self.queue.add(key)

    def _owner_changed(self, old: ApiObject | None, new: ApiObject | None) -> None:
        if self._budgets and (old is None or new is None or _budget_inputs(old) != _budget_inputs(new)):
            namespace = latest(old, new).metadata.namespace
            for budget in filter(budgets.depends_on_replicas, self._budgets.list(namespace)):
                self.queue.add(key_of(budget))

    async def reconcile(self, key: Key) -> ReconcileResult:
        """Writes the budget's status if it has changed."""
        budget = self._budgets.get(*key)
        if budget is None:
            return DONE
        # An eviction writes the budget's status and deletes the pod in one transaction. Wait until the pod
        # cache has caught up with the budget, or an evicted pod could still be counted as healthy.
        await self._pods.wait_revision(int(budget.metadata.resourceVersion))
        selected = [pod async for pod in iterate_time_sliced(self._selectors.pods(key))]
        now_ns = self._clock.wall_ns()
        custom_owner_replicas = await custom_replicas(
            selected if budgets.depends_on_replicas(budget) else (),
            self._objects.kinds,
            lambda kind, namespace, name: unless_gone(self._objects.get(kind, namespace, name)),
        )
        status = budgets.status_of(
            budget,
            selected,
            lambda kind, name: self._owners[kind].get(key[0], name),
            now_ns,
            custom_owner_replicas,
        )
        if status != budget.status:
            updated = copy_of(budget)
            updated.status.CopyFrom(status)
            await self._objects.update(updated, subresource="status")
            if problem := budgets.problem_of(status):
                self._recorder.record(budget, "Warning", "CalculateExpectedPodCountFailed", problem)
        # A pod in status.disruptedPods counts as unhealthy until its entry expires, so reconcile again at the
        # first such expiry.
        expiries = (
            ns_of(since) + budgets.DISRUPTED_POD_TIMEOUT_NS for since in status.disruptedPods.values()
        )
        return requeue_at(
            min(expiries, default=None), self._clock.wall_ns(), cooldown_ns=cooldown_ns_for(len(selected))
        )


def _budget_inputs(owner: ApiObject) -> object:
    """Returns a value that changes whenever a workload changes in a way that can affect a budget."""
    if not kind_of(owner).is_built_in:
        return owner.metadata.generation
    # The second value is the workload's own controller, such as the Deployment of a ReplicaSet.
    return cast("ScalableObject", owner).spec.replicas, budgets.scalable_controller(owner)
