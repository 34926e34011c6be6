"""Reads a Deployment's revisions from its ReplicaSets, and reports the status of its rollout."""

from collections.abc import Sequence

from orchestra.objects.workloads.templates import same_template
from orchestra.pb import apps

# The annotation with a ReplicaSet's revision number.
REVISION = "deployment.kubernetes.io/revision"
CHANGE_CAUSE = "kubernetes.io/change-cause"
# `rollout restart` sets this annotation of the pod template to the current time, to force a new revision.
RESTARTED_AT = "kubectl.kubernetes.io/restartedAt"


def owned_replica_sets(deployment: apps.Deployment, sets: Sequence[apps.ReplicaSet]) -> list[apps.ReplicaSet]:
    """Returns the ReplicaSets that the Deployment controls, oldest revision first."""
    uid = deployment.metadata.uid
    own = [
        replica_set
        for replica_set in sets
        if any(owner.controller and owner.uid == uid for owner in replica_set.metadata.ownerReferences)
    ]
    return sorted(own, key=revision_of)


def revision_of(replica_set: apps.ReplicaSet) -> int:
    """Returns the revision number, or 0 if the annotation is missing or malformed."""
    text = replica_set.metadata.annotations.get(REVISION, "")
    # A revision is an int64 in Kubernetes, and int() would raise an error for thousands of digits.
    return int(text) if text.isdecimal() and len(text) <= 19 else 0


def current_replica_set(
    deployment: apps.Deployment, sets: Sequence[apps.ReplicaSet]
) -> apps.ReplicaSet | None:
    """Returns the ReplicaSet that has the Deployment's current pod template, or None."""
    # The comparison ignores the label pod-template-hash, which only the ReplicaSet's template has.
    return next((s for s in sets if same_template(s.spec.template, deployment.spec.template)), None)


def deployment_rollout_status(deployment: apps.Deployment) -> tuple[str, bool]:
    """Returns the state of a rollout as kubectl prints it, and whether the rollout is done.

    Raises: ValueError if the rollout has exceeded its progress deadline.
    """
    name = deployment.metadata.name
    spec = deployment.spec
    status = deployment.status
    if deployment.metadata.generation > status.observedGeneration:
        return "Waiting for deployment spec update to be observed...", False
    progressing = next((c for c in status.conditions if c.type == "Progressing"), None)
    if progressing is not None and progressing.reason == "ProgressDeadlineExceeded":
        raise ValueError(f'deployment "{name}" exceeded its progress deadline')
    waiting = f'Waiting for deployment "{name}" rollout to finish: '
    if status.updatedReplicas < spec.replicas:
        return (
            f"{waiting}{status.updatedReplicas} out of {spec.replicas} new replicas have been updated...",
            False,
        )
    if status.replicas > status.updatedReplicas:
        pending = status.replicas - status.updatedReplicas
        return f"{waiting}{pending} old replicas are pending termination...", False
    if status.availableReplicas < status.updatedReplicas:
        available = f"{status.availableReplicas} of {status.updatedReplicas} updated replicas are available"
        return f"{waiting}{available}...", False
    return f'deployment "{name}" successfully rolled out', True
