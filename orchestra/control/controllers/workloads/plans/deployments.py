"""Decides the next step of a Deployment's rollout: which ReplicaSets to create, scale and delete.

A plan first chooses the sizes. Annotations, events and the status then follow from them.

The behaviour is that of Kubernetes' pkg/controller/deployment.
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


def plan(observed: DeploymentObserved, now_ns: int) -> DeploymentPlan:
    """Returns the next step of the rollout at the wall time `now_ns`."""
    deployment = observed.deployment
    ownership = plan_ownership(deployment, observed.replica_sets)
    drafts = [ReplicaSetDraft.of(replica_set) for replica_set in ownership.owned]
    matching = deployment_revisions.find_new(deployment, ownership.owned)
    new = next((draft for draft in drafts if draft.original is matching), None)
    old = [draft for draft in drafts if draft is not new]
    old_sets = [draft.original for draft in old]

    is_live = not deployment.metadata.HasField("deletionTimestamp")
    is_paused = is_live and deployment.spec.paused
    # After a change of spec.replicas, the ReplicaSets are scaled first, without advancing the rollout.
    is_rolling_out = is_live and not is_paused and not deployment_scaling.is_scaling(deployment, drafts)
    create = None
    revision = None
    if is_rolling_out:
        create = _advance(observed, old, new)
    elif is_live:
        deployment_scaling.scale(deployment, old, new)
    newest = new.changed if new else create
    if is_live and newest is not None:
        revision = _make_newest(deployment, newest, old_sets)

    resized = [draft for draft in drafts if draft.size != draft.size_before]
    for draft in resized:
        _set_size(deployment, draft.changed, draft.size)
    events = [_scaling_event(draft.name, draft.size_before, draft.size) for draft in resized]
    if create is not None and create.spec.replicas:
        events.append(_scaling_event(create.metadata.name, 0, create.spec.replicas))
    status = deployment_status.next_status(
        deployment, drafts, new, now_ns, created=create, is_rolling_out=is_rolling_out
    )
    is_at_rest = is_paused or (is_rolling_out and deployment_status.is_complete(deployment, status))
    return DeploymentPlan(
        ownership=ownership,
        create=create,
        changes=tuple(
            ReplicaSetChange(draft.original, draft.changed)
            for draft in sorted(drafts, key=lambda draft: draft.size_before - draft.size)
            if draft.changed != draft.original
        ),
        delete=tuple(deployment_revisions.replica_sets_to_delete(deployment, old_sets) if is_at_rest else ()),
        revision=revision,
        status=status if status != deployment.status else None,
        events=tuple(events),
        requeue_at_ns=deployment_status.deadline_ns(deployment, status) if is_rolling_out else None,
    )


def _advance(
    observed: DeploymentObserved, old: Sequence[ReplicaSetDraft], new: ReplicaSetDraft | None
) -> apps.ReplicaSet | None:
    """Gives the drafts their sizes for the rollout's next step, or else returns the ReplicaSet to create."""
    deployment = observed.deployment
    is_rolling = deployment_scaling.is_rolling(deployment)
    if not is_rolling and _has_old_pods(observed.pods, old, new):
        # With Recreate, the new ReplicaSet is neither created nor scaled until they are gone.
        for draft in deployment_scaling.active(old):
            draft.size = 0
        return None
    size = deployment_scaling.new_size(deployment, [*old, new] if new else old, new)
    if new is None:
        create = deployment_revisions.new_set(deployment, size)
        _set_size(deployment, create, size)
        return create
    new.size = size
    # After a scale-up, the old ReplicaSets wait for a later reconcile, when the cache shows the new size.
    if is_rolling and size <= new.size_before:
        deployment_scaling.scale_down_old(deployment, old, new)
    return None


def _has_old_pods(
    pods: Sequence[core.Pod], old: Sequence[ReplicaSetDraft], new: ReplicaSetDraft | None
) -> bool:
    """Whether an old ReplicaSet wants pods, reports some, or still controls one that has not finished."""
    new_uid = new.original.metadata.uid if new else ""
    controllers = (controller_of(pod.metadata) for pod in pods if not is_finished(pod))
    return any(draft.size > 0 or draft.original.status.replicas for draft in old) or any(
        controller is not None and controller.uid != new_uid for controller in controllers
    )


def _make_newest(
    deployment: apps.Deployment, replica_set: apps.ReplicaSet, old_sets: Sequence[apps.ReplicaSet]
) -> str | None:
    """Gives the new ReplicaSet the Deployment's settings and a revision number above all old ones.

    Returns that number if the Deployment's own annotation differs from it.
    """
    if replica_set.spec.minReadySeconds != deployment.spec.minReadySeconds:
        replica_set.spec.minReadySeconds = deployment.spec.minReadySeconds
    deployment_revisions.annotate_new(
        deployment, replica_set, deployment_revisions.max_revision(old_sets) + 1
    )
    number, recorded = (
        each.metadata.annotations.get(deployment_revisions.REVISION) for each in (replica_set, deployment)
    )
    return number if number and number != recorded else None


def _set_size(deployment: apps.Deployment, replica_set: apps.ReplicaSet, size: int) -> None:
    replica_set.spec.replicas = size
    replicas = wanted_replicas(deployment)
    deployment_revisions.annotate_sizes(
        replica_set, desired=replicas, maximum=replicas + deployment_scaling.max_surge(deployment)
    )


def _scaling_event(name: str, before: int, after: int) -> RolloutEvent:
    direction = "up" if after > before else "down"
    message = f"Scaled {direction} replica set {name} from {before} to {after}"
    return RolloutEvent("Normal", "ScalingReplicaSet", message)
