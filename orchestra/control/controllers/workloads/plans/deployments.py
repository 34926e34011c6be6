"""The plan of Deployments: replace the pods of one template by those of the next, through ReplicaSets.

Source: Kubernetes' pkg/controller/deployment.
"""

from collections.abc import Sequence
from typing import Literal

from orchestra.base.records import dataclass
from orchestra.control.controllers.plans.ownership import OwnershipPlan, controller_of, plan_ownership
from orchestra.control.controllers.plans.pods import is_finished
from orchestra.control.controllers.workloads.plans import (
    deployment_revisions,
    deployment_scaling,
    deployment_status,
)
from orchestra.control.controllers.workloads.plans.deployment_scaling import Draft
from orchestra.control.controllers.workloads.plans.replica_sets import wanted_replicas
from orchestra.pb import apps, core


@dataclass(frozen=True, slots=True)
class DeploymentObserved:
    """A Deployment and the ReplicaSets that it may own.

    replica_sets: those that it controls, and orphans of its namespace.
    pods: the pods of these sets, if the strategy is Recreate.
    """

    deployment: apps.Deployment
    replica_sets: Sequence[apps.ReplicaSet]
    pods: Sequence[core.Pod] = ()


@dataclass(frozen=True, slots=True)
class Change:
    """A ReplicaSet before and after. Its size, annotations and minReadySeconds may differ."""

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
    """The actions, in the order of the fields. Changes scale one set up before they scale another down.

    revision: the Deployment's new revision annotation, None if it stays. status: None if it stays.
    requeue_at_ns: wall time of the progress deadline.
    """

    claim: OwnershipPlan[apps.ReplicaSet]
    create: apps.ReplicaSet | None = None
    changes: tuple[Change, ...] = ()
    delete: tuple[apps.ReplicaSet, ...] = ()
    revision: str | None = None
    status: apps.DeploymentStatus | None = None
    events: tuple[RolloutEvent, ...] = ()
    requeue_at_ns: int | None = None


class _Planner:
    """Builds one plan."""

    def __init__(self, observed: DeploymentObserved, now_ns: int) -> None:
        self.deployment = observed.deployment
        self.pods = observed.pods
        self.claim = plan_ownership(observed.deployment, observed.replica_sets)
        self.now_ns = now_ns
        self.drafts = [Draft.of(found) for found in self.claim.owned]
        found = deployment_revisions.find_new(self.deployment, self.claim.owned)
        self.new = next((draft for draft in self.drafts if draft.original is found), None)
        self.old = [draft for draft in self.drafts if draft is not self.new]
        self.create: apps.ReplicaSet | None = None
        self.delete: list[apps.ReplicaSet] = []
        self.revision: str | None = None
        self.events: list[RolloutEvent] = []
        # A copy whose conditions are updated before the counts are taken.
        self.status_before = apps.DeploymentStatus()
        self.status_before.CopyFrom(self.deployment.status)

    def sync_new(self, *, create: bool) -> None:
        """Annotates the set of the present template. Creates it if there is none and `create` is set."""
        deployment = self.deployment
        revision = deployment_revisions.max_revision(draft.original for draft in self.old) + 1
        if self.new is not None:
            changed = self.new.changed
            deployment_revisions.annotate_new(deployment, changed, revision, exists=True)
            if changed.spec.minReadySeconds != deployment.spec.minReadySeconds:
                changed.spec.minReadySeconds = deployment.spec.minReadySeconds
            self._take_revision(changed)
            if deployment_status.condition(self.status_before, deployment_status.PROGRESSING) is None:
                message = f'Found new replica set "{self.new.name}"'
                self._progressing(deployment_status.NEW_FOUND, message)
            return
        if not create:
            return
        new = deployment_revisions.new_set(
            deployment, deployment_scaling.new_size(deployment, self.drafts, None)
        )
        deployment_revisions.annotate_new(deployment, new, revision, exists=False)
        replicas = wanted_replicas(deployment)
        deployment_revisions.annotate_sizes(
            new, replicas, replicas + deployment_scaling.max_surge(deployment)
        )
        self.create = new
        self._take_revision(new)
        if new.spec.replicas:
            self._scaled(new.metadata.name, 0, new.spec.replicas)
        self._progressing(deployment_status.NEW_CREATED, f'Created new replica set "{new.metadata.name}"')

    def _take_revision(self, new: apps.ReplicaSet) -> None:
        revision = new.metadata.annotations.get(deployment_revisions.REVISION, "")
        if (
            revision
            and self.deployment.metadata.annotations.get(deployment_revisions.REVISION, "") != revision
        ):
            self.revision = revision

    def _progressing(self, reason: str, message: str) -> None:
        if deployment_status.has_deadline(self.deployment):
            deployment_status.set_condition(
                self.status_before, deployment_status.PROGRESSING, "True", reason, message, self.now_ns
            )

    def _scaled(self, name: str, before: int, after: int) -> None:
        direction = "up" if after > before else "down"
        self.events.append(
            RolloutEvent(
                "Normal",
                "ScalingReplicaSet",
                f"Scaled {direction} replica set {name} from {before} to {after}",
            )
        )

    def roll(self) -> None:
        """RollingUpdate: scales the new set up, then the old ones down as far as availability allows."""
        self.sync_new(create=True)
        if self.new is None:
            return
        self.new.size = deployment_scaling.new_size(self.deployment, self.drafts, self.new)
        if self.new.size > self.new.size_before:
            # The old sets are scaled down once the cache shows the new size: one safe step at a time.
            return
        deployment_scaling.scale_down_old(self.deployment, self.old, self.new)

    def recreate(self) -> None:
        """Recreate: scales the old sets to 0, waits until their pods are gone, then scales the new one up."""
        self.sync_new(create=False)
        busy = deployment_scaling.active(self.old)
        for draft in busy:
            draft.size = 0
        if busy or self._old_pods_remain():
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
        """Deletes old sets beyond the history limit."""
        self.delete = deployment_revisions.to_clean_up(
            self.deployment, [draft.original for draft in self.old]
        )

    def changes(self) -> tuple[Change, ...]:
        """The sets that change. Those that are scaled up come first."""
        replicas = wanted_replicas(self.deployment)
        maximum = replicas + deployment_scaling.max_surge(self.deployment)
        found: list[tuple[int, Change]] = []
        for draft in self.drafts:
            if draft.size != draft.size_before:
                draft.changed.spec.replicas = draft.size
                deployment_revisions.annotate_sizes(draft.changed, replicas, maximum)
                self._scaled(draft.name, draft.size_before, draft.size)
            if draft.changed != draft.original:
                found.append((draft.size_before - draft.size, Change(draft.original, draft.changed)))
        found.sort(key=lambda pair: pair[0])
        return tuple(change for _, change in found)

    def finish(self, *, progress: bool) -> DeploymentPlan:
        """The plan."""
        deployment = apps.Deployment()
        deployment.CopyFrom(self.deployment)
        deployment.status.CopyFrom(self.status_before)
        changes = self.changes()
        status = deployment_status.counts(deployment, self.drafts, self.new, self.now_ns)
        if progress:
            deployment_status.report_progress(deployment, status, self.new, self.now_ns)
            deployment_status.report_failure(status, self.drafts, self.new)
            if deployment_status.is_complete(deployment, status):
                self.clean_up()
        deadline = deployment_status.deadline_ns(self.deployment, status) if progress else None
        return DeploymentPlan(
            claim=self.claim,
            create=self.create,
            changes=changes,
            delete=tuple(self.delete),
            revision=self.revision,
            status=status if status != self.deployment.status else None,
            events=tuple(self.events),
            requeue_at_ns=deadline,
        )


def plan(observed: DeploymentObserved, now_ns: int) -> DeploymentPlan:
    """The next safe step of the rollout. now_ns: wall time."""
    deployment = observed.deployment
    planner = _Planner(observed, now_ns)
    if deployment.metadata.HasField("deletionTimestamp"):
        return planner.finish(progress=False)
    deployment_status.report_pause(deployment, planner.status_before, now_ns)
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
