"""The Deployment controller, which rolls out a pod template by creating and scaling ReplicaSets.

Each reconcile asks `plans/deployments.py` for the next safe step and performs it. The resulting changes of
the ReplicaSets trigger the next reconcile.
"""

from collections.abc import Callable
from dataclasses import replace

from orchestra.aio.workqueue import WorkQueue
from orchestra.apiserver.authors import AUTHOR, writing_as
from orchestra.base.errors import AlreadyExists, ApiError, Conflict
from orchestra.base.log import get_logger
from orchestra.control.controllers.framework.contract import (
    DONE,
    ControllerContext,
    Key,
    ReconcileResult,
    key_of,
    requeue_at,
)
from orchestra.control.controllers.framework.writes import OwnWrites, is_namespace_terminating, unless_gone
from orchestra.control.controllers.plans.ownership import controller_of
from orchestra.control.controllers.workloads.dependents import Dependents
from orchestra.control.controllers.workloads.plans import (
    deployment_revisions,
    deployment_scaling,
    deployment_status,
    deployments,
)
from orchestra.control.controllers.workloads.plans.deployments import DeploymentObserved, ReplicaSetChange
from orchestra.informers import BY_CONTROLLER
from orchestra.objects.kinds import DEPLOYMENT, POD, REPLICA_SET
from orchestra.objects.pods.phases import FINISHED
from orchestra.objects.workloads.templates import same_template
from orchestra.pb import apps, core

log = get_logger("controllers.deployment")


class DeploymentReconciler:
    def __init__(self, context: ControllerContext) -> None:
        self.queue: WorkQueue[Key] = WorkQueue(rng=context.rng)
        self._objects = context.objects
        self._recorder = context.recorder("deployment-controller")
        self._clock = context.clock
        self._writes: OwnWrites[Key] = OwnWrites(context.objects)
        self._dependents = Dependents(context, DEPLOYMENT, REPLICA_SET, self.queue, self._writes)
        self._deployments = self._dependents.owners
        self._sets = self._dependents.cache
        self._pods = context.informers.of(POD)
        self._pods.subscribe(self._pod_changed)
        self.informers = (self._deployments, self._sets, self._pods)

    def all_keys(self) -> list[Key]:
        return [key_of(deployment) for deployment in self._deployments.list()]

    def _pod_changed(self, old: core.Pod | None, new: core.Pod | None) -> None:
        """Queues a Deployment with the strategy Recreate when one of its pods finishes or disappears.

        Such a Deployment creates new pods only after the last old pod has ended.
        """
        if old is None or (new is not None and new.status.phase not in FINISHED):
            return
        controller = controller_of(old.metadata)
        if controller is None or controller.kind != REPLICA_SET.kind:
            return
        replica_set = self._sets.get(old.metadata.namespace, controller.name)
        deployment = self._dependents.owner_of(replica_set) if replica_set is not None else None
        if deployment is not None and not deployment_scaling.is_rolling(deployment):
            self.queue.add(key_of(deployment))

    async def reconcile(self, key: Key) -> ReconcileResult:
        """Takes one step of the rollout."""
        await self._writes.wait_until_cached(key, *self.informers)
        deployment = self._deployments.get(*key)
        if deployment is None:
            return DONE
        plan = deployments.plan(self._observe(deployment), self._clock.wall_ns())
        await self._dependents.adopt_and_release(deployment, plan.ownership)
        if plan.create is not None:
            try:
                await self._create(deployment, plan.create)
            except ApiError as error:
                await self._report_failure(deployment, error)
                raise
        for change in plan.changes:
            await self._apply_change(key, change)
        for replica_set in plan.delete:
            # The plan found it without pods, so delete it only if it still has the same resourceVersion.
            await unless_gone(self._writes.delete(key, replica_set, unchanged=True))
        for event in plan.events:
            self._recorder.record(deployment, event.type, event.reason, event.message)
        if plan.revision is not None:
            # Kubernetes writes the revision annotation through deployments/status, so admission webhooks for
            # plain `deployments` are not called. For the same effect, label this write as one to "status".
            with writing_as(replace(AUTHOR.get(), subresource="status")):
                await self._writes.mutate(key, deployment, _set_revision(plan.revision))
        if plan.status is not None:
            await self._writes.write_status(key, deployment, plan.status)
        return requeue_at(plan.requeue_at_ns, self._clock.wall_ns())

    def _observe(self, deployment: apps.Deployment) -> DeploymentObserved:
        sets = self._dependents.owned_or_adoptable(deployment)
        pods: list[core.Pod] = []
        if not deployment_scaling.is_rolling(deployment):
            for replica_set in sets:
                pods += self._pods.by_index(BY_CONTROLLER, replica_set.metadata.uid)
        return DeploymentObserved(deployment, sets, pods)

    async def _create(self, deployment: apps.Deployment, new: apps.ReplicaSet) -> None:
        try:
            await self._writes.create(key_of(deployment), new, made_from=deployment)
        except AlreadyExists:
            await self._resolve_collision(deployment, new)

    async def _resolve_collision(self, deployment: apps.Deployment, new: apps.ReplicaSet) -> None:
        """Handles a new ReplicaSet whose name is already taken.

        If the existing object is this Deployment's own new ReplicaSet, only the cache was out of date.
        Otherwise the template's hash collides: this increments status.collisionCount, which changes the hash
        for the next reconcile, and raises Conflict.
        """
        key = key_of(deployment)
        live = await self._objects.get(REPLICA_SET, key[0], new.metadata.name)
        controller = controller_of(live.metadata)
        if (
            controller is not None
            and controller.uid == deployment.metadata.uid
            and same_template(live.spec.template, deployment.spec.template)
        ):
            # The next reconcile waits until the cache has this ReplicaSet.
            self._writes.expect(key, live)
            return

        def count_collision(live: apps.Deployment) -> bool:
            live.status.collisionCount += 1
            return True

        await self._writes.mutate(key, deployment, count_collision, subresource="status")
        log.info("hash collision", deployment=key, name=new.metadata.name)
        raise Conflict(f'the name of {REPLICA_SET.resource} "{new.metadata.name}" is taken: trying another')

    async def _report_failure(self, deployment: apps.Deployment, error: ApiError) -> None:
        """Reports in an event and in the status why the new ReplicaSet cannot be created."""
        if isinstance(error, Conflict) or is_namespace_terminating(error):
            return
        self._recorder.record(deployment, "Warning", "ReplicaSetCreateError", str(error))
        # The condition Progressing is kept only for a Deployment with progressDeadlineSeconds.
        if not deployment_status.has_deadline(deployment):
            return
        status = apps.DeploymentStatus()
        status.CopyFrom(deployment.status)
        deployment_status.set_condition(
            status,
            deployment_status.PROGRESSING,
            "False",
            "ReplicaSetCreateError",
            f"Failed to create new replica set: {error}",
            self._clock.wall_ns(),
        )
        if status != deployment.status:
            await self._writes.write_status(key_of(deployment), deployment, status)

    async def _apply_change(self, key: Key, change: ReplicaSetChange) -> None:
        """Scales and annotates a ReplicaSet. Raises Conflict if its size is not the one that the plan saw."""
        before = change.original
        after = change.changed

        def apply(live: apps.ReplicaSet) -> bool:
            if live.spec.replicas != before.spec.replicas:
                raise Conflict(f'{REPLICA_SET.resource} "{live.metadata.name}" was scaled by another client')
            live.spec.replicas = after.spec.replicas
            if live.spec.minReadySeconds != after.spec.minReadySeconds:
                live.spec.minReadySeconds = after.spec.minReadySeconds
            for name, value in after.metadata.annotations.items():
                live.metadata.annotations[name] = value
            return True

        await self._writes.mutate(key, before, apply)


def _set_revision(revision: str) -> Callable[[apps.Deployment], bool]:
    def change(live: apps.Deployment) -> bool:
        live.metadata.annotations[deployment_revisions.REVISION] = revision
        return True

    return change
