"""The StatefulSet controller, which runs pods with stable names and PersistentVolumeClaims ("claims").

It performs the plan's actions on pods, creates the claims and ControllerRevisions that the pods need, and
writes the status.

Unlike in Kubernetes, if a set's pods keep ending soon after their creation, `PodBackoff` delays their
replacements.
"""

from dataclasses import replace
from functools import partial

from orchestra.aio.workqueue import WorkQueue
from orchestra.base.errors import AlreadyExists, ApiError
from orchestra.control.controllers.framework.contract import (
    DONE,
    ControllerContext,
    Key,
    ReconcileResult,
    cooldown_ns_for,
    earliest_requeue,
    key_of,
    requeue_at,
)
from orchestra.control.controllers.framework.writes import OwnWrites, is_namespace_terminating, run_in_batches
from orchestra.control.controllers.plans.failover import fence
from orchestra.control.controllers.plans.pods import (
    PodActions,
    is_active,
    is_deleting,
    is_relevant_pod_change,
)
from orchestra.control.controllers.workloads.backoff import PodBackoff
from orchestra.control.controllers.workloads.controller_revisions import RevisionHistory
from orchestra.control.controllers.workloads.dependents import Dependents
from orchestra.control.controllers.workloads.plans import backoff, stateful_sets
from orchestra.control.controllers.workloads.plans.replica_sets import ReplicaFailure, wanted_replicas
from orchestra.control.controllers.workloads.plans.stateful_sets import StatefulSetObserved
from orchestra.control.controllers.workloads.pod_control import PodChanges, PodControl
from orchestra.control.controllers.workloads.stateful_set_claims import StatefulSetClaims
from orchestra.informers.change_detection import NO_PART
from orchestra.objects.kinds import NODE, POD, STATEFUL_SET
from orchestra.objects.pods.readiness import is_ready
from orchestra.objects.workloads.controller_revisions import revision_of
from orchestra.objects.workloads.stateful_sets import split_ordinal
from orchestra.pb import apps, core


class StatefulSetReconciler:
    """Creates and deletes the pods, claims and ControllerRevisions of every StatefulSet."""

    def __init__(self, context: ControllerContext) -> None:
        self.queue: WorkQueue[Key] = WorkQueue(rng=context.rng)
        self._clock = context.clock
        self._settings = context.settings
        self._writes: OwnWrites[Key] = OwnWrites(context.objects)
        self._dependents = Dependents(
            context, STATEFUL_SET, POD, self.queue, self._writes, is_relevant_pod_change
        )
        self._sets = self._dependents.owners
        self._pods = self._dependents.cache
        self._recorder = recorder = context.recorder("statefulset-controller")
        self._backoff = PodBackoff(context, self._dependents, wanted_replicas, recorder)
        self._control = PodControl(context, self._dependents, self._writes, self._backoff, recorder)
        self._history = RevisionHistory(context, STATEFUL_SET, self.queue, self._writes)
        self._claims = StatefulSetClaims(context, self.queue, self._writes, recorder)
        self._pods.subscribe(self._pod_changed, parts=NO_PART)
        # `PodBackoff` reads this cache, to report why a pod has ended.
        nodes = context.informers.of(NODE)
        self.informers = (self._sets, self._pods, self._history.cache, nodes, *self._claims.informers)

    def all_keys(self) -> list[Key]:
        return [key_of(owner) for owner in self._sets.list()]

    def _pod_changed(self, old: core.Pod | None, new: core.Pod | None) -> None:
        """When a pod such as `db-0` is gone, queues the set `db`, which can now create a pod of that name."""
        if old is not None and new is None:
            key = old.metadata.namespace, split_ordinal(old.metadata.name)[0]
            if self._sets.get(*key) is not None:
                self.queue.add(key)

    async def reconcile(self, key: Key) -> ReconcileResult:
        """Performs the next step of scaling or updating, and reports the result in the status."""
        await self._writes.wait_until_cached(key, *self.informers)
        owner = self._sets.get(*key)
        if owner is None or owner.metadata.HasField("deletionTimestamp"):
            return DONE
        history = await self._history.ensure(owner)
        state = self._backoff.state_of(owner)
        observed = StatefulSetObserved(owner, self._dependents.owned_or_adoptable(owner), history, state.held)
        plan = stateful_sets.plan(observed, self._clock.wall_ns())
        actions, name_conflict = self._without_blocked_pods(owner, plan.actions)
        await self._claims.apply_retention_policy(owner, actions, plan.waiting)
        changes = await self._apply(owner, actions)
        # The status counts the pods as they are after these changes, which the cache does not show yet.
        pods = [pod for pod in actions.ownership.owned if pod.metadata.uid not in changes.deleted]
        pods += [*changes.terminating, *changes.created]
        failure = self._failure(owner, actions, state, changes.error) or name_conflict
        status = stateful_sets.status(observed, pods, failure, self._clock.wall_ns())
        if status != owner.status:
            await self._writes.write_status(key, owner, status)
        if changes.error is not None:
            raise changes.error
        await self._history.truncate(owner, history, {status.currentRevision, *map(revision_of, pods)})
        availability_requeue = requeue_at(
            plan.requeue_at_ns, self._clock.wall_ns(), cooldown_ns=cooldown_ns_for(len(pods))
        )
        # The set is also reconciled when the delay of its replacements ends, or its back-off is reset.
        return earliest_requeue(
            availability_requeue, requeue_at(backoff.next_change_ns(state), self._clock.monotonic_ns())
        )

    def _without_blocked_pods(
        self, owner: apps.StatefulSet, actions: PodActions
    ) -> tuple[PodActions, ReplicaFailure | None]:
        """Drops from the actions the new pods that must wait until an old pod or claim is gone.

        Returns the remaining actions, and the reason why one of those pods waits.
        """
        create = []
        why = ""
        for pod in actions.create:
            name = pod.metadata.name
            if (other := self._pods.get(*key_of(pod))) is not None:
                if not is_deleting(other):
                    why = f'pod "{name}" exists and does not belong to the set'
            elif claim := self._claims.blocking_claim(owner, name):
                why = f'pod "{name}" waits until the old claim "{claim}" is deleted'
            else:
                create.append(pod)
        return replace(actions, create=tuple(create)), ReplicaFailure("NameTaken", why) if why else None

    async def _apply(self, owner: apps.StatefulSet, actions: PodActions) -> PodChanges:
        """Creates the claims of new pods, then performs the actions. A pod whose claims failed is skipped."""
        # If a claim was deleted before its pod was scheduled, it is created again.
        unscheduled = [pod for pod in actions.ownership.owned if not pod.spec.nodeName and is_active(pod)]
        claim_error = None
        create = []

        async def prepare(pod: core.Pod) -> None:
            await self._claims.create(owner, pod)
            fence(pod, self._claims.uses(owner, pod), wants_fast_failover=self._settings.wants_fast_failover)
            create.append(pod)

        try:
            await run_in_batches([partial(prepare, pod) for pod in actions.create])
            for pod in unscheduled:
                await self._claims.create(owner, pod)
        except ApiError as error:
            claim_error = error
        for pod in actions.remove:
            # `cause_of` needs no node for a Failed or Succeeded pod: it reads the pod's status.
            message = f"Pod {pod.metadata.name} has ended: {backoff.cause_of(pod, node=None)}"
            self._recorder.record(owner, "Warning", "RecreatingFailedPod", message)
        changes = await self._control.apply(owner, replace(actions, create=tuple(create)))
        changes.error = changes.error or claim_error
        return changes

    def _failure(
        self,
        owner: apps.StatefulSet,
        actions: PodActions,
        state: backoff.BackoffState,
        error: ApiError | None,
    ) -> ReplicaFailure | None:
        """Returns the content of the ReplicaFailure condition, or None if there is no failure to report."""
        # AlreadyExists only means that a cache is out of date.
        if error is not None and not isinstance(error, AlreadyExists) and not is_namespace_terminating(error):
            is_delete = actions.delete and not actions.create
            return ReplicaFailure("FailedDelete" if is_delete else "FailedCreate", str(error))
        if state.round and sum(map(is_ready, actions.ownership.owned)) < owner.spec.replicas:
            return ReplicaFailure(backoff.REASON, backoff.message_of(state.cause))
        return None
