"""Decides the next step of a Deployment's rollout: which ReplicaSets to create, scale and delete.

Source: Kubernetes' pkg/controller/deployment.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Literal

from orchestra.control.controllers.plans.ownership import OwnershipPlan, controller_of, plan_ownership
from orchestra.control.controllers.plans.pods import is_finished
from orchestra.control.controllers.workloads.plans import (
    deployment_revisions,
    deployment_scaling,
    deployment_status,
)
from orchestra.control.controllers.workloads.plans.deployment_scaling import ReplicaSetDraft
from orchestra.control.controllers.workloads.plans.replica_sets import wanted_replicas
from orchestra.pb import apps, core


@dataclass(frozen=True, slots=True)
class DeploymentObserved:
    """The input of the plan: a Deployment and the ReplicaSets that it may own."""

    deployment: apps.Deployment
    # The ReplicaSets that the Deployment controls, and those without a controller that it may adopt.
    replica_sets: Sequence[apps.ReplicaSet]
    # The pods of these ReplicaSets. They are only needed, and only given, if the strategy is Recreate.
    pods: Sequence[core.Pod] = ()


@dataclass(frozen=True, slots=True)
class ReplicaSetChange:
    """A ReplicaSet before and after the plan. Its size, annotations and minReadySeconds may differ."""

    original: apps.ReplicaSet
    changed: apps.ReplicaSet


@dataclass(frozen=True, slots=True)
class RolloutEvent:
    """An Event to record for the Deployment."""

    type: Literal["Normal", "Warning"]
    reason: str
    message: str


@dataclass(frozen=True, slots=True)
class DeploymentPlan:
    """The actions of one reconcile. The controller changes the ReplicaSets in the order of these fields."""

    # The ReplicaSets to adopt and to release.
    ownership: OwnershipPlan[apps.ReplicaSet]
    create: apps.ReplicaSet | None = None
    # ReplicaSets that are scaled up come before those that are scaled down.
    changes: tuple[ReplicaSetChange, ...] = ()
    delete: tuple[apps.ReplicaSet, ...] = ()
    # The Deployment's new revision annotation, or None if it is unchanged.
    revision: str | None = None
    # The Deployment's new status, or None if it is unchanged.
    status: apps.DeploymentStatus | None = None
    events: tuple[RolloutEvent, ...] = ()
    # The wall time of the progress deadline, at which to reconcile again; None if no deadline is running.
    requeue_at_ns: int | None = None


class _Planner:
    def __init__(self, observed: DeploymentObserved, now_ns: int) -> None:
        self.deployment = observed.deployment
        self.pods = observed.pods
        self.ownership = plan_ownership(observed.deployment, observed.replica_sets)
        self.now_ns = now_ns
        self.drafts = [ReplicaSetDraft.of(replica_set) for replica_set in self.ownership.owned]
        replica_set = deployment_revisions.find_new(self.deployment, self.ownership.owned)
        self.new = next((draft for draft in self.drafts if draft.original is replica_set), None)
        self.old = [draft for draft in self.drafts if draft is not self.new]
        self.create: apps.ReplicaSet | None = None
        self.delete: list[apps.ReplicaSet] = []
        self.revision: str | None = None
        self.events: list[RolloutEvent] = []
        # A copy of the status. Its conditions are updated during planning, and `finish` then adds the counts.
        self.draft_status = apps.DeploymentStatus()
        self.draft_status.CopyFrom(self.deployment.status)

    def sync_new(self, *, create: bool) -> None:
        """Annotates the new ReplicaSet. If there is none and `create` is set, it plans its creation.

        The ReplicaSet gets a copy of the Deployment's annotations, and a revision number above all old ones.
        """
        deployment = self.deployment
        revision = deployment_revisions.max_revision(draft.original for draft in self.old) + 1
        if self.new is not None:
            changed = self.new.changed
            # After a rollback, an existing ReplicaSet becomes the new one and gets a higher revision number.
            deployment_revisions.annotate_new(deployment, changed, revision, exists=True)
            if changed.spec.minReadySeconds != deployment.spec.minReadySeconds:
                changed.spec.minReadySeconds = deployment.spec.minReadySeconds
            self._copy_revision_number(changed)
            if deployment_status.condition(self.draft_status, deployment_status.PROGRESSING) is None:
                message = f'Found new replica set "{self.new.name}"'
                self._set_progressing(deployment_status.NEW_FOUND, message)
            return
        if not create:
            return
        size = deployment_scaling.new_size(deployment, self.drafts, new=None)
        new = deployment_revisions.new_set(deployment, replicas=size)
        deployment_revisions.annotate_new(deployment, new, revision, exists=False)
        replicas = wanted_replicas(deployment)
        deployment_revisions.annotate_sizes(
            new, desired=replicas, maximum=replicas + deployment_scaling.max_surge(deployment)
        )
        self.create = new
        self._copy_revision_number(new)
        if new.spec.replicas:
            self._add_scaling_event(new.metadata.name, 0, new.spec.replicas)
        self._set_progressing(deployment_status.NEW_CREATED, f'Created new replica set "{new.metadata.name}"')

    def _copy_revision_number(self, new: apps.ReplicaSet) -> None:
        """Plans to copy the new ReplicaSet's revision number to the Deployment, if they differ."""
        revision = new.metadata.annotations.get(deployment_revisions.REVISION, "")
        if (
            revision
            and self.deployment.metadata.annotations.get(deployment_revisions.REVISION, "") != revision
        ):
            self.revision = revision

    def _set_progressing(self, reason: str, message: str) -> None:
        """Sets the condition Progressing, unless the Deployment has no progressDeadlineSeconds."""
        if deployment_status.has_deadline(self.deployment):
            deployment_status.set_condition(
                self.draft_status, deployment_status.PROGRESSING, "True", reason, message, self.now_ns
            )

    def _add_scaling_event(self, name: str, before: int, after: int) -> None:
        direction = "up" if after > before else "down"
        self.events.append(
            RolloutEvent(
                "Normal",
                "ScalingReplicaSet",
                f"Scaled {direction} replica set {name} from {before} to {after}",
            )
        )

    def roll(self) -> None:
        """RollingUpdate: scales the new ReplicaSet up, then the old ones down as availability allows."""
        self.sync_new(create=True)
        if self.new is None:
            # Its creation has only just been planned. A later reconcile continues the rollout.
            return
        self.new.size = deployment_scaling.new_size(self.deployment, self.drafts, self.new)
        if self.new.size > self.new.size_before:
            # The old ReplicaSets are scaled down in a later reconcile, once the cache shows the new size.
            return
        deployment_scaling.scale_down_old(self.deployment, self.old, self.new)

    def recreate(self) -> None:
        """Recreate: scales old ReplicaSets to 0, and the new one up once their pods are gone."""
        self.sync_new(create=False)
        active_old = deployment_scaling.active(self.old)
        for draft in active_old:
            draft.size = 0
        if active_old or self._old_pods_remain():
            return
        self.sync_new(create=True)
        if self.new is not None:
            self.new.size = wanted_replicas(self.deployment)

    def _old_pods_remain(self) -> bool:
        if any(draft.original.status.replicas for draft in self.old):
            return True
        new_uid = self.new.original.metadata.uid if self.new else ""
        for pod in self.pods:
            controller = controller_of(pod.metadata)
            if controller is not None and controller.uid != new_uid and not is_finished(pod):
                return True
        return False

    def clean_up(self) -> None:
        """Plans to delete the old ReplicaSets beyond the history limit."""
        self.delete = deployment_revisions.replica_sets_to_delete(
            self.deployment, [draft.original for draft in self.old]
        )

    def changes(self) -> tuple[ReplicaSetChange, ...]:
        """Returns the changes of ReplicaSets, scale-ups first, and adds an event for each scaling."""
        replicas = wanted_replicas(self.deployment)
        maximum = replicas + deployment_scaling.max_surge(self.deployment)
        changed_drafts = []
        for draft in self.drafts:
            if draft.size != draft.size_before:
                draft.changed.spec.replicas = draft.size
                deployment_revisions.annotate_sizes(draft.changed, replicas, maximum)
                self._add_scaling_event(draft.name, draft.size_before, draft.size)
            if draft.changed != draft.original:
                changed_drafts.append(draft)
        changed_drafts.sort(key=lambda draft: draft.size_before - draft.size)
        return tuple(ReplicaSetChange(draft.original, draft.changed) for draft in changed_drafts)

    def finish(self, *, progress: bool) -> DeploymentPlan:
        """Returns the plan. With `progress`, it updates the conditions Progressing and ReplicaFailure."""
        deployment = apps.Deployment()
        deployment.CopyFrom(self.deployment)
        deployment.status.CopyFrom(self.draft_status)
        changes = self.changes()
        status = deployment_status.status_with_counts(deployment, self.drafts, self.new, self.now_ns)
        if progress:
            deployment_status.report_progress(deployment, status, self.new, self.now_ns)
            deployment_status.report_failure(status, self.drafts, self.new)
            if deployment_status.is_complete(deployment, status):
                self.clean_up()
        deadline = deployment_status.deadline_ns(self.deployment, status) if progress else None
        return DeploymentPlan(
            ownership=self.ownership,
            create=self.create,
            changes=changes,
            delete=tuple(self.delete),
            revision=self.revision,
            status=status if status != self.deployment.status else None,
            events=tuple(self.events),
            requeue_at_ns=deadline,
        )


def plan(observed: DeploymentObserved, now_ns: int) -> DeploymentPlan:
    """Returns the next step of the rollout at the wall time `now_ns`."""
    deployment = observed.deployment
    planner = _Planner(observed, now_ns)
    if deployment.metadata.HasField("deletionTimestamp"):
        return planner.finish(progress=False)
    deployment_status.report_pause(deployment, planner.draft_status, now_ns)
    # After a change of spec.replicas, the ReplicaSets are scaled first, without advancing the rollout.
    if deployment.spec.paused or deployment_scaling.is_scaling(deployment, planner.drafts):
        planner.sync_new(create=False)
        deployment_scaling.scale(deployment, planner.old, planner.new)
        if deployment.spec.paused:
            planner.clean_up()
        return planner.finish(progress=False)
    if deployment_scaling.is_rolling(deployment):
        planner.roll()
    else:
        planner.recreate()
    return planner.finish(progress=True)
