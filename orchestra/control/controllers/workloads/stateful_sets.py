"""The StatefulSet controller: runs pods with stable names and claims, as `plans/stateful_sets.py` decides."""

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
from orchestra.control.controllers.plans.pods import (
    PodActions,
    is_active,
    is_deleting,
    is_ready,
    is_relevant_pod_change,
)
from orchestra.control.controllers.workloads.backoff import PodBackoff
from orchestra.control.controllers.workloads.controller_revisions import History
from orchestra.control.controllers.workloads.dependents import Dependents
from orchestra.control.controllers.workloads.plans import backoff, stateful_sets
from orchestra.control.controllers.workloads.plans.replica_sets import ReplicaFailure, wanted_replicas
from orchestra.control.controllers.workloads.plans.stateful_sets import SetObserved, revision_of
from orchestra.control.controllers.workloads.pod_control import PodChanges, PodControl
from orchestra.control.controllers.workloads.stateful_set_claims import SetClaims
from orchestra.objects.kinds import NODE, POD, STATEFUL_SET
from orchestra.objects.pods.fencing import fence
from orchestra.objects.workloads.stateful_sets import split_ordinal
from orchestra.pb import apps, core
from orchestra.store.change_detection import NO_PART


class StatefulSetReconciler:
    """Keeps the pods, claims and revisions of every StatefulSet."""

    def __init__(self, context: ControllerContext) -> None:
        self.queue: WorkQueue[Key] = WorkQueue(rng=context.objects.rng)
        self._clock = context.clock
        self._writes: OwnWrites[Key] = OwnWrites(context.objects)
        self._dependents = Dependents(
            context, STATEFUL_SET, POD, self.queue, self._writes, is_relevant_pod_change
        )
        self._sets = self._dependents.owners
        self._pods = self._dependents.cache
        self._recorder = recorder = context.recorder("statefulset-controller")
        self._backoff = PodBackoff(context, self._dependents, wanted_replicas, recorder)
        self._control = PodControl(context, self._dependents, self._writes, self._backoff, recorder)
        self._history = History(context, STATEFUL_SET, self.queue, self._writes)
        self._claims = SetClaims(context, self.queue, self._writes, recorder)
        self._pods.subscribe(self._pod_changed, parts=NO_PART)
        nodes = context.informers.of(NODE)
        self.informers = (self._sets, self._pods, self._history.cache, nodes, *self._claims.informers)

    def all_keys(self) -> list[Key]:
        """Every StatefulSet."""
        return [key_of(owner) for owner in self._sets.list()]

    def _pod_changed(self, old: core.Pod | None, new: core.Pod | None) -> None:
        """Queues the set that may be waiting for a deleted pod's name, even if the pod was not its own."""
        if old is not None and new is None:
            key = old.metadata.namespace, split_ordinal(old.metadata.name)[0]
            if self._sets.get(*key) is not None:
                self.queue.add(key)

    async def reconcile(self, key: Key) -> ReconcileResult:
        """Takes one step, and reports it in the status."""
        await self._writes.wait_until_cached(key, *self.informers)
        owner = self._sets.get(*key)
        if owner is None or owner.metadata.HasField("deletionTimestamp"):
            return DONE
        history = await self._history.ensure(owner)
        observed = SetObserved(owner, self._dependents.of(owner), history, self._backoff.of(owner).held)
        plan = stateful_sets.plan(observed, self._clock.wall_ns())
        actions, obstacle = self._unhindered(owner, plan.actions)
        await self._claims.retain(owner, actions, plan.waiting)
        changes = await self._apply(owner, actions)
        pods = [pod for pod in actions.claim.owned if pod.metadata.uid not in changes.deleted]
        pods += [*changes.terminating, *changes.created]
        failure = self._failure(owner, actions, changes.error) or obstacle
        status = stateful_sets.status(observed, pods, failure, self._clock.wall_ns())
        if status != owner.status:
            await self._writes.write_status(key, owner, status)
        if changes.error is not None:
            raise changes.error
        await self._history.truncate(owner, history, {status.currentRevision, *map(revision_of, pods)})
        available = requeue_at(
            plan.requeue_at_ns, self._clock.wall_ns(), cooldown_ns=cooldown_ns_for(len(pods))
        )
        return earliest_requeue(
            available, requeue_at(self._backoff.next_ns(owner), self._clock.monotonic_ns())
        )

    def _unhindered(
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
            elif claim := self._claims.going(owner, name):
                why = f'pod "{name}" waits until the old claim "{claim}" is deleted'
            else:
                create.append(pod)
        return replace(actions, create=tuple(create)), ReplicaFailure("NameTaken", why) if why else None

    async def _apply(self, owner: apps.StatefulSet, actions: PodActions) -> PodChanges:
        # A claim that was deleted before its pod found a node is created again.
        unplaced = [pod for pod in actions.claim.owned if not pod.spec.nodeName and is_active(pod)]
        refusal = None
        create = []

        async def prepare(pod: core.Pod) -> None:
            await self._claims.create(owner, pod)
            fence(pod, has_local_data=self._claims.is_tied(owner, pod))
            create.append(pod)

        try:
            await run_in_batches([partial(prepare, pod) for pod in actions.create])
            for pod in unplaced:
                await self._claims.create(owner, pod)
        except ApiError as error:
            refusal = error
        for pod in actions.remove:
            message = f"Pod {pod.metadata.name} has ended: {backoff.cause_of(pod, None)}"
            self._recorder.record(owner, "Warning", "RecreatingFailedPod", message)
        changes = await self._control.apply(owner, replace(actions, create=tuple(create)))
        changes.error = changes.error or refusal
        return changes

    def _failure(
        self, owner: apps.StatefulSet, actions: PodActions, error: ApiError | None
    ) -> ReplicaFailure | None:
        # AlreadyExists only says that a cache is behind.
        if error is not None and not isinstance(error, AlreadyExists) and not is_namespace_terminating(error):
            is_delete = actions.delete and not actions.create
            return ReplicaFailure("FailedDelete" if is_delete else "FailedCreate", str(error))
        state = self._backoff.of(owner)
        if state.round and sum(map(is_ready, actions.claim.owned)) < owner.spec.replicas:
            return ReplicaFailure(backoff.REASON, backoff.message_of(state.cause))
        return None
