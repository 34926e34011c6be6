"""The state of the cluster that the plans of drains and reboots read."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass

from orchestra.features.volume_copies.control.plans.model import VolumeObserved
from orchestra.objects import volumes
from orchestra.objects.workloads.replacements import Workload, owner_of
from orchestra.pb import batch, core, policy, storage


@dataclass(frozen=True, slots=True)
class ClusterObserved:
    # In seconds since the epoch.
    now: int
    nodes: Sequence[core.Node]
    # Returns the pods on the node with a given name.
    pods_on: Callable[[str], Sequence[core.Pod]]
    # Returns a ReplicaSet, ReplicationController or StatefulSet with its pods, by its uid.
    workload: Callable[[str], Workload | None]
    job_of: Callable[[core.Pod], batch.Job | None] = lambda pod: None
    volumes: Callable[[], Sequence[storage.PersistentVolume]] = tuple
    # Returns the volume that is bound to a claim, given as NAMESPACE/NAME.
    volume_of: Callable[[str], storage.PersistentVolume | None] = lambda claim: None
    # Returns None unless the volume is a provisioned one that has data.
    observe: Callable[[storage.PersistentVolume], VolumeObserved | None] = lambda volume: None
    # Returns why the scheduler would not place a pod on a node that has the given pods, or "".
    why_unplaced: Callable[[core.Pod, core.Node, Sequence[core.Pod]], str] = lambda pod, node, present: ""
    budgets: Callable[[], Sequence[policy.PodDisruptionBudget]] = tuple


def controller_uid(pod: core.Pod) -> str:
    """Returns the uid of the pod's controller, or "" if it has none."""
    owner = owner_of(pod)
    return owner.uid if owner else ""


def lasting_claims(pod: core.Pod) -> list[str]:
    """Returns the claims that the pod's replacement would use too, as NAMESPACE/NAME."""
    named = (each for each in pod.spec.volumes if each.volumeSource.HasField("persistentVolumeClaim"))
    return [f"{pod.metadata.namespace}/{volumes.claim_name(pod, each)}" for each in named]
