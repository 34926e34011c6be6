"""The ReplicaSet and ReplicationController controllers, which share one reconciler.

A reconcile reads the pods of the *owner* (the ReplicaSet or ReplicationController), lets the plan decide
which pods to create and delete, performs that, and writes the status. Long loops over pods yield to the event
loop after every `PODS_PER_STEP` pods.
"""

from collections import Counter
from collections.abc import Mapping
from typing import Final

from orchestra.aio.time_slicing import run_time_sliced, yield_if_due
from orchestra.aio.workqueue import WorkQueue
from orchestra.base.steps import batches
from orchestra.control.controllers.framework.contract import (
    DONE,
    ControllerContext,
    Key,
    ReconcileResult,
    cooldown_ns_for,
    cooldown_ns_while_starting,
    earliest_requeue,
    key_of,
    requeue_at,
)
from orchestra.control.controllers.framework.status_throttle import StatusThrottle
from orchestra.control.controllers.framework.writes import OwnWrites, is_namespace_terminating
from orchestra.control.controllers.plans.ownership import controller_of
from orchestra.control.controllers.plans.pods import is_active, is_relevant_pod_change
from orchestra.control.controllers.workloads.backoff import PodBackoff
from orchestra.control.controllers.workloads.dependents import Dependents
from orchestra.control.controllers.workloads.plans import backoff, replica_sets
from orchestra.control.controllers.workloads.plans.replica_sets import (
    ReplicaFailure,
    ReplicasObserved,
    ReplicasPlan,
    UniformPodCounts,
)
from orchestra.control.controllers.workloads.pod_control import PodChanges, PodControl
from orchestra.informers import BY_CONTROLLER, Informer, controller_uids
from orchestra.objects.kinds import DEPLOYMENT, NODE, POD, REPLICA_SET, REPLICATION_CONTROLLER, Kind
from orchestra.objects.kinds.families import ReplicaSetLike
from orchestra.objects.pods.labels import TOPOLOGY_LABELS, labels_of
from orchestra.objects.pods.readiness import is_ready
from orchestra.objects.temporary_replicas import is_silent_original
from orchestra.pb import core

# The source component of the Events that each controller records.
_COMPONENTS: Mapping[Kind, str] = {
    REPLICA_SET: "replicaset-controller",
    REPLICATION_CONTROLLER: "replication-controller",
}
# The name of the index that groups pods that are alike: they have the same controller and the same labels.
_BY_OWNER_AND_LABELS: Final = "alike"
# The name of the index of pods that are inactive or not ready. A key is one of the three prefixes below,
# followed by the uid of the pod's controller.
_NOT_SERVING: Final = "unserving"
_UNREADY = "unready/"
_INACTIVE = "inactive/"
_SILENT = "silent/"


class ReplicasReconciler:
    """Keeps the desired number of pods for every object of one kind."""

    def __init__(self, context: ControllerContext, kind: Kind[ReplicaSetLike]) -> None:
        self.queue: WorkQueue[Key] = WorkQueue(rng=context.rng)
        self._kind = kind
        self._clock = context.clock
        self._writes: OwnWrites[Key] = OwnWrites(context.objects)
        self._dependents = Dependents(context, kind, POD, self.queue, self._writes, is_relevant_pod_change)
        self._owners = self._dependents.owners
        self._pods = self._dependents.cache
        recorder = context.recorder(_COMPONENTS[kind])
        self._backoff = PodBackoff(context, self._dependents, replica_sets.wanted_replicas, recorder)
        self._control = PodControl(context, self._dependents, self._writes, self._backoff, recorder)
        self._pod_counter = PodCounter(self._pods)
        self._throttle = StatusThrottle(context.clock, context.bursts.is_active, self.queue.add)
        # `PodBackoff` reads the informer of Nodes.
        self.informers = (self._owners, self._pods, context.informers.of(NODE))

    def all_keys(self) -> list[Key]:
        return [key_of(owner) for owner in self._owners.list()]

    async def reconcile(self, key: Key) -> ReconcileResult:
        """Creates and deletes pods until their number is spec.replicas, and reports them in the status."""
        await self._writes.wait_until_cached(key, self._owners, self._pods)
        owner = self._owners.get(*key)
        if owner is None:
            self._throttle.forget(key)
            return DONE
        state = self._backoff.state_of(owner)
        observed = await self._observe(owner, state.held)
        now_ns = self._clock.wall_ns()
        plan = await run_time_sliced(replica_sets.plan_in_steps(observed, now_ns))
        self._backoff.set_held(owner, state, plan.held)
        changes = await self._control.apply(owner, plan.actions)
        failure = None
        has_backed_off = state.round > 0
        if changes.error is not None and not is_namespace_terminating(changes.error):
            reason = "FailedCreate" if plan.actions.create else "FailedDelete"
            failure = ReplicaFailure(reason, str(changes.error))
        elif has_backed_off and not plan.complete:
            # Until all desired pods exist and are ready, the owner has the condition ReplicaFailure with the
            # reason "BackOff".
            failure = ReplicaFailure(backoff.REASON, backoff.message_of(state.cause))
        await self._write_status(owner, plan, changes, failure, now_ns)
        if changes.error is not None:
            raise changes.error
        if plan.is_at_limit:
            # One reconcile may create or delete only so many pods, so more may be needed.
            return ReconcileResult(requeue_after_ns=0)
        cooldown_ns = cooldown_ns_for(max(plan.counts.replicas, len(observed.pods)))
        if not (plan.actions.create or plan.actions.delete):
            cooldown_ns = max(
                cooldown_ns, cooldown_ns_while_starting(plan.counts.replicas - plan.counts.ready)
            )
        # Reconcile again when the next ready pod becomes available, or when the back-off ends or is reset.
        availability_requeue = requeue_at(plan.requeue_at_ns, self._clock.wall_ns(), cooldown_ns=cooldown_ns)
        return earliest_requeue(
            availability_requeue, requeue_at(backoff.next_change_ns(state), self._clock.monotonic_ns())
        )

    async def _observe(self, owner: ReplicaSetLike, held: int) -> ReplicasObserved:
        """Collects the input of the plan. If possible, active pods are only counted and not read."""
        counted = self._pod_counter.count(owner.metadata.uid, inactive_max=replica_sets.PODS_PER_STEP)
        if counted is not None:
            uniform_counts, inactive = counted
            if replica_sets.needs_only_counts(owner, uniform_counts) and not self._dependents.orphans_for(
                owner
            ):
                return ReplicasObserved(owner, pods=inactive, held=held, uniform_counts=uniform_counts)
        pods = await self._pods_of(owner) + self._dependents.orphans_for(owner)
        # Used only to choose which pods to delete.
        related = (
            await self._related_pods_by_node(owner)
            if len(pods) > replica_sets.wanted_replicas(owner)
            else None
        )
        return ReplicasObserved(owner, pods, related, held)

    async def _pods_of(self, owner: ReplicaSetLike) -> list[core.Pod]:
        """Returns the pods that an owner controls. While decoding many, it yields to the event loop."""
        uid = owner.metadata.uid
        if self._pods.count_by_index(BY_CONTROLLER, uid) <= replica_sets.PODS_PER_STEP:
            return self._pods.by_index(BY_CONTROLLER, uid)
        return [pod async for pod in self._pods.iterate_by_index(BY_CONTROLLER, uid)]

    async def _related_pods_by_node(self, owner: ReplicaSetLike) -> dict[str, int] | None:
        """Counts by node the active pods of all ReplicaSets of the owner's Deployment; None without one."""
        controller = controller_of(owner.metadata)
        if self._kind is not REPLICA_SET or controller is None or controller.kind != DEPLOYMENT.kind:
            return None
        related = Counter[str]()
        for sibling in self._owners.by_index(BY_CONTROLLER, controller.uid):
            for number, pods in enumerate(batches(await self._pods_of(sibling), replica_sets.PODS_PER_STEP)):
                if number:
                    await yield_if_due()
                related.update(replica_sets.count_by_node([pod for pod in pods if is_active(pod)]))
        return related

    async def _write_status(
        self,
        owner: ReplicaSetLike,
        plan: ReplicasPlan,
        changes: PodChanges,
        failure: ReplicaFailure | None,
        planned_ns: int,
    ) -> None:
        """Writes the status if it has changed, unless the throttle postpones the write.

        The counts include the pods that were just created and deleted, so the next reconcile need not write
        again.
        """
        deleted = [pod for pod in plan.actions.delete if pod.metadata.uid in changes.deleted]
        deleted = [pod for pod in deleted if not is_silent_original(pod)]
        active = plan.counts
        for pods, sign in ((changes.created, 1), (deleted, -1)):
            if pods:
                active = active.plus(replica_sets.counts_of(owner, pods, planned_ns), sign)
        # The pods that were already terminating, and those that this reconcile has deleted but that remain.
        terminating = len(plan.terminating) + len(changes.terminating)
        status = replica_sets.status(owner, active, terminating, failure, self._clock.wall_ns())
        key = key_of(owner)
        is_changed = status != owner.status
        # A complete plan's status is written at once. If the throttle refuses a write, it queues the key
        # again when the write is allowed.
        if (
            is_changed
            and not plan.complete
            and self._can_postpone(owner, status)
            and not self._throttle.may_write(key)
        ):
            return
        self._throttle.forget(key)
        if is_changed:
            await self._writes.write_status(key, owner, status)

    def _can_postpone(self, owner: ReplicaSetLike, status: replica_sets.ReplicasStatus) -> bool:
        """Whether a status write may be postponed: only counts differ, and no rollout depends on them."""
        controller = controller_of(owner.metadata)
        siblings = self._owners.by_index(BY_CONTROLLER, controller.uid) if controller else ()
        # A Deployment is in a rollout while more than one of its ReplicaSets has or wants pods.
        is_rolling = sum(1 for each in siblings if each.spec.replicas or each.status.replicas) > 1
        return not is_rolling and replica_sets.is_only_progress(owner.status, status)


def _owner_and_labels_keys(pod: core.Pod) -> list[str]:
    # The pods of one template get different topology labels from their nodes.
    labels = [label for label in labels_of(pod) if label[0] not in TOPOLOGY_LABELS]
    return [f"{uid}{labels}" for uid in controller_uids(pod)]


def _not_serving_keys(pod: core.Pod) -> list[str]:
    if not is_active(pod):
        prefix = _INACTIVE
    elif not is_ready(pod):
        prefix = _SILENT if is_silent_original(pod) else _UNREADY
    else:
        return []
    return [prefix + uid for uid in controller_uids(pod)]


class PodCounter:
    """Counts pods by two indexes that it adds to the pod informer. Each has at most one entry per pod.

    To save memory, the informer keeps many pods as bytes, and decodes them when they are read. With these
    counts, the ReplicaSet controller can replace one pod of a large ReplicaSet without decoding all the
    others.
    """

    def __init__(self, pods: Informer[core.Pod]) -> None:
        self._pods = pods
        pods.add_index(_BY_OWNER_AND_LABELS, _owner_and_labels_keys, of_metadata=True)
        pods.add_index(_NOT_SERVING, _not_serving_keys)

    def count(self, uid: str, inactive_max: int) -> tuple[UniformPodCounts, list[core.Pod]] | None:
        """Returns the counts of an owner's active pods, and a list of its inactive pods.

        `uid` is the owner's. The result is None, and the caller has to read all pods, if the owner has no
        pods, if their labels differ (are not "uniform"), if more than `inactive_max` are inactive, or if one
        needs a temporary replica.
        """
        pods = self._pods
        total = pods.count_by_index(BY_CONTROLLER, uid)
        inactive = pods.count_by_index(_NOT_SERVING, _INACTIVE + uid)
        if inactive > inactive_max or pods.count_by_index(_NOT_SERVING, _SILENT + uid):
            return None
        # One pod of the owner, the last that was indexed. If all pods have its labels, it stands for them.
        sample = pods.last_by_index(BY_CONTROLLER, uid)
        if sample is None:
            return None
        if pods.count_by_index(_BY_OWNER_AND_LABELS, _owner_and_labels_keys(sample)[0]) != total:
            return None
        active = total - inactive
        ready = active - pods.count_by_index(_NOT_SERVING, _UNREADY + uid)
        uniform_counts = UniformPodCounts(sample=sample, active=active, ready=ready)
        return uniform_counts, pods.by_index(_NOT_SERVING, _INACTIVE + uid)
