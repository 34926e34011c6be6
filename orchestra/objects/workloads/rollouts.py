"""Computes from a workload's status how far its rollout has come."""

from typing import TYPE_CHECKING, Final, NamedTuple

from orchestra.objects.kinds import DAEMON_SET, DEPLOYMENT, STATEFUL_SET, Kind
from orchestra.objects.workloads.revisions import deployment_rollout_status
from orchestra.pb import apps

if TYPE_CHECKING:
    from orchestra.objects.kinds.families import RevisionedObject, ScalableObject

# The kinds that replace their pods when the template changes.
ROLLOUT_KINDS: "Final[tuple[Kind[RevisionedObject], ...]]" = (DEPLOYMENT, DAEMON_SET, STATEFUL_SET)


class RolloutProgress(NamedTuple):
    """How many of a workload's wanted pods are available."""

    available: int
    wanted: int
    # Whether all wanted pods are available, and the controller has none left to replace.
    complete: bool


def keeps_pods_running(kind: Kind) -> bool:
    """Whether objects of this kind keep a number of pods running. Jobs do not, because their pods finish."""
    # A custom resource may have the subresource `scale` without running any pods.
    return (kind.scalable and kind.is_built_in) or kind is DAEMON_SET


def progress_of(obj: "ScalableObject | apps.DaemonSet") -> RolloutProgress:
    """Returns the progress of a Deployment, StatefulSet, DaemonSet, ReplicaSet or ReplicationController.

    A Deployment's `available` is capped at its updatedReplicas, because availableReplicas also counts the
    pods of old revisions.
    """
    if isinstance(obj, apps.DaemonSet):
        available = obj.status.numberAvailable
        wanted = obj.status.desiredNumberScheduled
        replaced = not _has_rolling_update(obj) or obj.status.updatedNumberScheduled >= wanted
    else:
        available = obj.status.availableReplicas
        wanted = obj.spec.replicas
        replaced = True
    if isinstance(obj, apps.Deployment):
        available = min(available, obj.status.updatedReplicas)
        replaced = obj.status.replicas == obj.status.updatedReplicas
    elif isinstance(obj, apps.StatefulSet):
        replaced = obj.status.replicas <= wanted and (
            not _has_rolling_update(obj) or _stateful_set_status(obj)[1]
        )
    observed = obj.status.observedGeneration >= obj.metadata.generation
    return RolloutProgress(available, wanted, observed and replaced and available >= wanted)


def rollout_status(obj: "RevisionedObject") -> tuple[str, bool]:
    """Returns the state of a rollout as kubectl prints it, and whether the rollout is done.

    Raises: ValueError if the rollout will not finish by itself.
    """
    if isinstance(obj, apps.Deployment):
        return deployment_rollout_status(obj)
    if not _has_rolling_update(obj):
        raise ValueError(
            "rollout status is only available for RollingUpdate strategy type: "
            "with OnDelete a pod is updated when you delete it"
        )
    return _daemon_set_status(obj) if isinstance(obj, apps.DaemonSet) else _stateful_set_status(obj)


def _has_rolling_update(obj: apps.DaemonSet | apps.StatefulSet) -> bool:
    return obj.spec.updateStrategy.type == "RollingUpdate"


def _daemon_set_status(obj: apps.DaemonSet) -> tuple[str, bool]:
    name = obj.metadata.name
    status = obj.status
    wanted = obj.status.desiredNumberScheduled
    if obj.metadata.generation > status.observedGeneration:
        return "Waiting for daemon set spec update to be observed...", False
    waiting = f'Waiting for daemon set "{name}" rollout to finish: '
    if status.updatedNumberScheduled < wanted:
        return (
            f"{waiting}{status.updatedNumberScheduled} out of {wanted} new pods have been updated...",
            False,
        )
    if status.numberAvailable < wanted:
        return f"{waiting}{status.numberAvailable} of {wanted} updated pods are available...", False
    return f'daemon set "{name}" successfully rolled out', True


def _stateful_set_status(obj: apps.StatefulSet) -> tuple[str, bool]:
    status = obj.status
    wanted = obj.spec.replicas
    updated = obj.status.updatedReplicas
    if obj.metadata.generation > status.observedGeneration:
        return "Waiting for statefulset spec update to be observed...", False
    if status.readyReplicas < wanted:
        return f"Waiting for {wanted - status.readyReplicas} pods to be ready...", False
    if partition := obj.spec.updateStrategy.rollingUpdate.partition:
        if updated < wanted - partition:
            counts = f"{updated} out of {wanted - partition} new pods have been updated"
            return f"Waiting for partitioned roll out to finish: {counts}...", False
        return f"partitioned roll out complete: {updated} new pods have been updated...", True
    counts = f"{updated} pods at revision {status.updateRevision}..."
    # kubectl tests `currentRevision == updateRevision` here, which can report success too early. Rolling back
    # an unfinished update from A to B makes both fields A at once, while some pods still run B.
    if updated < max(wanted, status.replicas):
        return f"waiting for statefulset rolling update to complete {counts}", False
    return f"statefulset rolling update complete {counts}", True
