"""The replica sets of a deployment, which hold its revisions."""

from collections.abc import Sequence

from orchestra.objects.workloads.templates import same_template
from orchestra.pb import apps

REVISION = "deployment.kubernetes.io/revision"
CHANGE_CAUSE = "kubernetes.io/change-cause"
RESTARTED_AT = "kubectl.kubernetes.io/restartedAt"


def owned_sets(deployment: apps.Deployment, sets: Sequence[apps.ReplicaSet]) -> list[apps.ReplicaSet]:
    """The replica sets that the deployment controls, oldest revision first."""
    uid = deployment.metadata.uid
    own = [s for s in sets if any(o.controller and o.uid == uid for o in s.metadata.ownerReferences)]
    return sorted(own, key=revision_of)


def revision_of(replica_set: apps.ReplicaSet) -> int:
    """The revision number; 0 while the controller has not given it one."""
    text = replica_set.metadata.annotations.get(REVISION, "")
    return int(text) if text.isdecimal() else 0


def newest_of(deployment: apps.Deployment, sets: Sequence[apps.ReplicaSet]) -> apps.ReplicaSet | None:
    """The replica set with the deployment's current template."""
    return next((s for s in sets if same_template(s.spec.template, deployment.spec.template)), None)


def status_of(deployment: apps.Deployment) -> tuple[str, bool]:
    """The state of a rollout as kubectl prints it, and whether the rollout is done.

    Raises: ValueError when it has exceeded its progress deadline.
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
