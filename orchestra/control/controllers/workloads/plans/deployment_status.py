"""The status of a Deployment: its counts, and its conditions Available, Progressing and ReplicaFailure.

The reason of Progressing is the state of the rollout. Each reason stands for one condition, in `_CONDITIONS`,
so the rules here only choose reasons. They and their messages are Kubernetes', because programs match them.

The parameter `new` is the draft with the Deployment's current template, or None if there is none yet.
`now_ns` is wall time, in nanoseconds since the Unix epoch.
"""

from collections.abc import Sequence
from operator import gt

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
# The reasons of the Available condition.
_ENOUGH = "MinimumReplicasAvailable"
_TOO_FEW = "MinimumReplicasUnavailable"

# The type, status and message of the condition with each reason.
_CONDITIONS = {
    _ENOUGH: (AVAILABLE, "True", "Deployment has minimum availability."),
    _TOO_FEW: (AVAILABLE, "False", "Deployment does not have minimum availability."),
    NEW_CREATED: (PROGRESSING, "True", 'Created new replica set "{name}"'),
    NEW_FOUND: (PROGRESSING, "True", 'Found new replica set "{name}"'),
    UPDATED: (PROGRESSING, "True", '{kind} "{name}" is progressing.'),
    NEW_AVAILABLE: (PROGRESSING, "True", '{kind} "{name}" has successfully progressed.'),
    TIMED_OUT: (PROGRESSING, "False", '{kind} "{name}" has timed out progressing.'),
    PAUSED: (PROGRESSING, "Unknown", "Deployment is paused"),
    RESUMED: (PROGRESSING, "Unknown", "Deployment is resumed"),
}
# The counts that are sums of the ReplicaSets' counts of the same name.
_SUMMED = ("replicas", "readyReplicas", "availableReplicas", "terminatingReplicas")

# As in Kubernetes, this value of progressDeadlineSeconds means that there is no deadline.
_DEADLINE_NONE = 2**31 - 1


def condition(status: apps.DeploymentStatus, type_: str) -> apps.DeploymentCondition | None:
    """Returns the condition of a type, or None if there is none."""
    return next((each for each in status.conditions if each.type == type_), None)


def _replace(status: apps.DeploymentStatus, type_: str, *added: apps.DeploymentCondition) -> None:
    """Removes the conditions of a type, and puts `added` at the end."""
    others = [each for each in status.conditions if each.type != type_]
    del status.conditions[:]
    status.conditions.extend((*others, *added))


def set_condition(
    status: apps.DeploymentStatus, type_: str, value: str, reason: str, message: str, now_ns: int
) -> None:
    """Sets a condition in place, unless it already has this status value and this reason.

    The reason UPDATED is set in any case, so that its lastUpdateTime restarts the progress deadline.
    """
    now = time_from_ns(now_ns)
    wanted = apps.DeploymentCondition(
        type=type_, status=value, reason=reason, message=message, lastUpdateTime=now, lastTransitionTime=now
    )
    present = condition(status, type_)
    if present is not None and present.status == value:
        if present.reason == reason != UPDATED:
            return
        wanted.lastTransitionTime.CopyFrom(present.lastTransitionTime)
    _replace(status, type_, wanted)


def next_status(
    deployment: apps.Deployment,
    drafts: Sequence[ReplicaSetDraft],
    new: ReplicaSetDraft | None,
    now_ns: int,
    *,
    created: apps.ReplicaSet | None,
    is_rolling_out: bool,
) -> apps.DeploymentStatus:
    """Returns the status after a step, which may have `created` the new ReplicaSet.

    Only a step that `is_rolling_out` evaluates the progress, and reports the failures of ReplicaSets.
    """
    status = _counts(deployment, drafts, new)
    status.conditions.extend(deployment.status.conditions)

    def report(reason: str, replica_set: apps.ReplicaSet | None = None) -> None:
        type_, value, template = _CONDITIONS[reason]
        message = template.format(
            kind="Deployment" if replica_set is None else "ReplicaSet",
            name=(replica_set or deployment).metadata.name,
        )
        set_condition(status, type_, value, reason, message, now_ns)

    # A condition that changes moves to the end, so the order of these reports shows in the status.
    existing = new.original if new else None
    if has_deadline(deployment) and not deployment.metadata.HasField("deletionTimestamp"):
        if reason := _reason_from_spec(deployment, has_new=new is not None):
            report(reason, existing)
        if created is not None:
            report(NEW_CREATED, created)
    needed = wanted_replicas(deployment) - deployment_scaling.max_unavailable(deployment)
    report(_TOO_FEW if status.availableReplicas < needed else _ENOUGH)
    if is_rolling_out:
        if not has_deadline(deployment):
            _replace(status, PROGRESSING)
        elif reason := _reason_from_counts(deployment, status, now_ns):
            report(reason, existing)
        failures = _failures(sorted(drafts, key=lambda draft: draft is not new))
        _replace(status, REPLICA_FAILURE, *failures[:1])
    return status


def _counts(
    deployment: apps.Deployment, drafts: Sequence[ReplicaSetDraft], new: ReplicaSetDraft | None
) -> apps.DeploymentStatus:
    """Returns a status without conditions."""
    counts = {field: sum(getattr(draft.original.status, field) for draft in drafts) for field in _SUMMED}
    counts["updatedReplicas"] = new.original.status.replicas if new else 0
    counts["unavailableReplicas"] = max(0, sum(draft.size for draft in drafts) - counts["availableReplicas"])
    counts["observedGeneration"] = deployment.metadata.generation
    status = apps.DeploymentStatus()
    for field, count in counts.items():
        if count or field == "terminatingReplicas":
            setattr(status, field, count)
    if deployment.status.HasField("collisionCount"):
        status.collisionCount = deployment.status.collisionCount
    return status


def _reason_from_spec(deployment: apps.Deployment, *, has_new: bool) -> str | None:
    """Returns the state to enter because spec.paused has changed, or because there is no state yet."""
    progressing = condition(deployment.status, PROGRESSING)
    state = progressing.reason if progressing else None
    if deployment.spec.paused:
        return None if state in (PAUSED, TIMED_OUT) else PAUSED
    if state is None and has_new:
        return NEW_FOUND
    return RESUMED if state == PAUSED else None


def _reason_from_counts(
    deployment: apps.Deployment, status: apps.DeploymentStatus, now_ns: int
) -> str | None:
    """Returns the state that the counts of `status` lead to, or None if it stays."""
    progressing = condition(status, PROGRESSING)
    if progressing and progressing.reason == NEW_AVAILABLE and status.replicas == status.updatedReplicas:
        # No new rollout has begun, so a pod that becomes unavailable does not restart the deadline.
        return None
    if is_complete(deployment, status):
        return NEW_AVAILABLE
    if any(map(gt, _achievements(status), _achievements(deployment.status))):
        return UPDATED
    deadline = deadline_ns(deployment, status)
    return TIMED_OUT if deadline is not None and deadline <= now_ns else None


def _achievements(status: apps.DeploymentStatus) -> tuple[int, ...]:
    """Returns the numbers whose increase is progress. Pods with an earlier template count negatively."""
    outdated = status.replicas - status.updatedReplicas
    return status.updatedReplicas, status.readyReplicas, status.availableReplicas, -outdated


def _failures(drafts: Sequence[ReplicaSetDraft]) -> list[apps.DeploymentCondition]:
    """Returns the ReplicaFailure conditions of the ReplicaSets, as conditions of a Deployment."""
    return [
        apps.DeploymentCondition(
            type=each.type,
            status=each.status,
            reason=each.reason,
            message=each.message,
            lastUpdateTime=each.lastTransitionTime,
            lastTransitionTime=each.lastTransitionTime,
        )
        for draft in drafts
        for each in draft.original.status.conditions
        if each.type == REPLICA_FAILURE
    ]


def has_deadline(deployment: apps.Deployment) -> bool:
    """Whether the rollout has a progress deadline."""
    spec = deployment.spec
    return spec.HasField("progressDeadlineSeconds") and spec.progressDeadlineSeconds < _DEADLINE_NONE


def is_complete(deployment: apps.Deployment, status: apps.DeploymentStatus) -> bool:
    """Whether all desired pods have the current template and are available, and no others are left."""
    counts = {status.replicas, status.updatedReplicas, status.availableReplicas}
    is_current = status.observedGeneration >= deployment.metadata.generation
    return is_current and counts == {wanted_replicas(deployment)}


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
