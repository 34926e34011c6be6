"""The status of a Deployment: its counts, and its conditions Available, Progressing and ReplicaFailure.

The parameter `new` is the draft with the Deployment's current template, or None if there is none yet.
`now_ns` is wall time, in nanoseconds since the Unix epoch.

Source: Kubernetes' pkg/controller/deployment/progress.go and util/deployment_util.go.
"""

from collections.abc import Sequence

from orchestra.base.units import NS_PER_SECOND
from orchestra.control.controllers.workloads.plans import deployment_scaling
from orchestra.control.controllers.workloads.plans.deployment_scaling import ReplicaSetDraft
from orchestra.control.controllers.workloads.plans.replica_sets import REPLICA_FAILURE, wanted_replicas
from orchestra.objects.times import ns_of, time_from_ns
from orchestra.pb import apps

AVAILABLE = "Available"
PROGRESSING = "Progressing"

# The reasons of the Progressing condition.
NEW_CREATED = "NewReplicaSetCreated"
NEW_FOUND = "FoundNewReplicaSet"
NEW_AVAILABLE = "NewReplicaSetAvailable"
UPDATED = "ReplicaSetUpdated"
TIMED_OUT = "ProgressDeadlineExceeded"
PAUSED = "DeploymentPaused"
RESUMED = "DeploymentResumed"

# As in Kubernetes, this value of progressDeadlineSeconds means that there is no deadline.
_DEADLINE_NONE = 2**31 - 1


def condition(status: apps.DeploymentStatus, type_: str) -> apps.DeploymentCondition | None:
    """Returns the condition of a type, or None if there is none."""
    return next((each for each in status.conditions if each.type == type_), None)


def drop_condition(status: apps.DeploymentStatus, type_: str) -> None:
    """Removes a condition, in place."""
    kept = [each for each in status.conditions if each.type != type_]
    if len(kept) != len(status.conditions):
        del status.conditions[:]
        status.conditions.extend(kept)


def set_condition(
    status: apps.DeploymentStatus,
    type_: str,
    value: str,
    reason: str,
    message: str,
    now_ns: int,
    *,
    refresh: bool = False,
) -> None:
    """Sets a condition in place, unless it already has this status value and this reason.

    With `refresh` it is set in any case, so that its lastUpdateTime restarts the progress deadline.
    """
    before = condition(status, type_)
    if before is not None and before.status == value and before.reason == reason and not refresh:
        return
    now = time_from_ns(now_ns)
    updated = apps.DeploymentCondition(
        type=type_,
        status=value,
        reason=reason,
        message=message,
        lastUpdateTime=now,
        lastTransitionTime=before.lastTransitionTime if before and before.status == value else now,
    )
    drop_condition(status, type_)
    status.conditions.append(updated)


def status_with_counts(
    deployment: apps.Deployment, drafts: Sequence[ReplicaSetDraft], new: ReplicaSetDraft | None, now_ns: int
) -> apps.DeploymentStatus:
    """Returns a copy of the Deployment's status with new counts and a new Available condition."""
    old = deployment.status
    status = apps.DeploymentStatus()
    statuses = [draft.original.status for draft in drafts]
    available = sum(each.availableReplicas for each in statuses)
    values = {
        "observedGeneration": deployment.metadata.generation,
        "replicas": sum(each.replicas for each in statuses),
        "updatedReplicas": new.original.status.replicas if new else 0,
        "readyReplicas": sum(each.readyReplicas for each in statuses),
        "availableReplicas": available,
        "unavailableReplicas": max(0, sum(draft.size for draft in drafts) - available),
    }
    # These fields are left unset if they are 0, whereas terminatingReplicas is always set.
    for field, value in values.items():
        if value:
            setattr(status, field, value)
    status.terminatingReplicas = sum(each.terminatingReplicas for each in statuses)
    if old.HasField("collisionCount"):
        status.collisionCount = old.collisionCount
    status.conditions.extend(old.conditions)
    if available >= wanted_replicas(deployment) - deployment_scaling.max_unavailable(deployment):
        set_condition(
            status,
            AVAILABLE,
            "True",
            "MinimumReplicasAvailable",
            "Deployment has minimum availability.",
            now_ns,
        )
    else:
        set_condition(
            status,
            AVAILABLE,
            "False",
            "MinimumReplicasUnavailable",
            "Deployment does not have minimum availability.",
            now_ns,
        )
    return status


def has_deadline(deployment: apps.Deployment) -> bool:
    """Whether the rollout has a progress deadline."""
    spec = deployment.spec
    return spec.HasField("progressDeadlineSeconds") and spec.progressDeadlineSeconds < _DEADLINE_NONE


def is_complete(deployment: apps.Deployment, status: apps.DeploymentStatus) -> bool:
    """Whether all desired pods have the current template and are available, and no others are left."""
    replicas = wanted_replicas(deployment)
    return (
        status.updatedReplicas == replicas
        and status.replicas == replicas
        and status.availableReplicas == replicas
        and status.observedGeneration >= deployment.metadata.generation
    )


def has_progressed(before: apps.DeploymentStatus, after: apps.DeploymentStatus) -> bool:
    """Whether more pods are updated, ready or available than before, or fewer have an earlier template."""
    return (
        after.updatedReplicas > before.updatedReplicas
        or after.replicas - after.updatedReplicas < before.replicas - before.updatedReplicas
        or after.readyReplicas > before.readyReplicas
        or after.availableReplicas > before.availableReplicas
    )


def deadline_ns(deployment: apps.Deployment, status: apps.DeploymentStatus) -> int | None:
    """Returns the wall time of the progress deadline.

    Returns None if the rollout has no deadline, or is complete, timed out or paused.
    """
    progressing = condition(status, PROGRESSING)
    if not has_deadline(deployment) or progressing is None:
        return None
    if progressing.reason in (NEW_AVAILABLE, TIMED_OUT, PAUSED):
        return None
    return ns_of(progressing.lastUpdateTime) + deployment.spec.progressDeadlineSeconds * NS_PER_SECOND


def report_progress(
    deployment: apps.Deployment, status: apps.DeploymentStatus, new: ReplicaSetDraft | None, now_ns: int
) -> None:
    """Updates the Progressing condition of `status`, in place."""
    if not has_deadline(deployment):
        drop_condition(status, PROGRESSING)
        return
    before = condition(status, PROGRESSING)
    finished_before = before is not None and before.reason == NEW_AVAILABLE
    if finished_before and status.replicas == status.updatedReplicas:
        # No new rollout has begun, so a pod that becomes unavailable does not restart the deadline.
        return
    subject = f'ReplicaSet "{new.name}"' if new else f'Deployment "{deployment.metadata.name}"'
    if is_complete(deployment, status):
        message = f"{subject} has successfully progressed."
        set_condition(status, PROGRESSING, "True", NEW_AVAILABLE, message, now_ns)
    elif has_progressed(deployment.status, status):
        message = f"{subject} is progressing."
        set_condition(status, PROGRESSING, "True", UPDATED, message, now_ns, refresh=True)
    else:
        deadline = deadline_ns(deployment, status)
        if deadline is not None and now_ns >= deadline:
            message = f"{subject} has timed out progressing."
            set_condition(status, PROGRESSING, "False", TIMED_OUT, message, now_ns)


def report_pause(deployment: apps.Deployment, status: apps.DeploymentStatus, now_ns: int) -> None:
    """Reports a pause or its end in the Progressing condition, in place."""
    if not has_deadline(deployment):
        return
    before = condition(status, PROGRESSING)
    if before is not None and before.reason == TIMED_OUT:
        return
    was_paused = before is not None and before.reason == PAUSED
    if deployment.spec.paused and not was_paused:
        set_condition(status, PROGRESSING, "Unknown", PAUSED, "Deployment is paused", now_ns)
    elif not deployment.spec.paused and was_paused:
        set_condition(status, PROGRESSING, "Unknown", RESUMED, "Deployment is resumed", now_ns)


def report_failure(
    status: apps.DeploymentStatus, drafts: Sequence[ReplicaSetDraft], new: ReplicaSetDraft | None
) -> None:
    """Copies a ReplicaSet's ReplicaFailure condition into `status`, preferring that of the new ReplicaSet."""
    ordered = ([new] if new else []) + [draft for draft in drafts if draft is not new]
    for draft in ordered:
        for each in draft.original.status.conditions:
            if each.type == REPLICA_FAILURE:
                drop_condition(status, REPLICA_FAILURE)
                status.conditions.add(
                    type=each.type,
                    status=each.status,
                    reason=each.reason,
                    message=each.message,
                    lastUpdateTime=each.lastTransitionTime,
                    lastTransitionTime=each.lastTransitionTime,
                )
                return
    drop_condition(status, REPLICA_FAILURE)
