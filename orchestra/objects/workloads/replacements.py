"""Reports how far a workload has come in replacing its evicted pods, so that pods can be evicted step by
step.
"""

from collections.abc import Iterable
from typing import TYPE_CHECKING, NamedTuple

from orchestra.objects.kinds import ApiObject, name_of
from orchestra.objects.pods.phases import FINISHED
from orchestra.objects.policies.budgets import is_healthy
from orchestra.objects.temporary_replicas import is_silent_original
from orchestra.objects.workloads.jobs import runs_once
from orchestra.pb import batch, core

if TYPE_CHECKING:
    from orchestra.objects.kinds.families import ScalableObject


class PodOwner(NamedTuple):
    """Identifies the object that controls a pod, such as its ReplicaSet."""

    kind: str
    namespace: str
    name: str
    uid: str


def owner_of(pod: ApiObject) -> PodOwner | None:
    """Returns the pod's controller, or None if it has none and so would not be replaced."""
    for each in pod.metadata.ownerReferences:
        if each.controller:
            return PodOwner(each.kind, pod.metadata.namespace, each.name, each.uid)
    return None


def job_name_of(pod: core.Pod) -> str:
    """Returns the name of the Job that controls the pod, or ""."""
    owner = owner_of(pod)
    return owner.name if owner and owner.kind == "Job" else ""


def why_not_replaced(pod: core.Pod, job: batch.Job | None) -> str:
    """Returns why no pod would follow this one after its deletion, or "". `job` is its Job, if it has one."""
    if owner_of(pod) is None:
        return "it has no controller, and is not replaced"
    return "it runs only once, and is not started again" if job and runs_once(job) else ""


def why_needs_force(pod: core.Pod, job: batch.Job | None) -> str:
    """Returns why a move or a restore of its volume deletes a pod only with --force, or ""."""
    is_over = pod.metadata.HasField("deletionTimestamp") or pod.status.phase in FINISHED
    why = "" if is_over else why_not_replaced(pod, job)
    return f"pod {name_of(pod)} would have to stop, but {why} (use --force to delete it)" if why else ""


def is_daemon(pod: core.Pod) -> bool:
    """Whether the pod runs for a DaemonSet, which would put it on the same node again."""
    owner = owner_of(pod)
    return pod.status.phase not in FINISHED and owner is not None and owner.kind == "DaemonSet"


def _unschedulable_message(pod: core.Pod) -> str:
    """Returns a message if the scheduler has found no node for the pod, otherwise ""."""
    if not pod.spec.nodeName and not pod.status.nominatedNodeName:
        for each in pod.status.conditions:
            if (each.type, each.status) == ("PodScheduled", "False"):
                return f"pod {name_of(pod)} has nowhere to go: {each.message}"
    return ""


def _is_controlled_by(pod: core.Pod, workload: ApiObject) -> bool:
    controller = owner_of(pod)
    return controller is not None and controller.uid == workload.metadata.uid


class Workload:
    """A snapshot of a workload that has replicas, such as a ReplicaSet, and of its pods.

    `owner` is the workload's API object. `pods` may include the pods of other controllers, which are ignored.
    """

    def __init__(self, owner: "ScalableObject", pods: Iterable[core.Pod]) -> None:
        self.owner = owner
        self.replicas: int = 0 if owner.metadata.HasField("deletionTimestamp") else owner.spec.replicas
        # The workload's unfinished pods, including terminating ones, but without silent originals.
        self.pods = [
            pod
            for pod in pods
            if pod.status.phase not in FINISHED
            and _is_controlled_by(pod, owner)
            and not is_silent_original(pod)
        ]
        active = [pod for pod in self.pods if not pod.metadata.HasField("deletionTimestamp")]
        self.ready = [pod for pod in active if is_healthy(pod)]
        # A message about a pod that cannot be scheduled, or "" if there is none.
        self.unschedulable_message: str = next(filter(None, map(_unschedulable_message, active)), "")
        # A message about a pod that is worth waiting for, because it is starting or yet to be created, or "".
        self.pending_message = ""
        if starting := [pod for pod in active if not is_healthy(pod) and not _unschedulable_message(pod)]:
            self.pending_message = f"pod {name_of(starting[0])} is not ready yet"
        elif len(active) < self.replicas and not self.unschedulable_message:
            # The missing pods are likely to appear, because the controller retries a failed creation. For
            # example, a full ResourceQuota admits the replacement once the evicted pod is gone.
            self.pending_message = f"{name_of(owner)} has {len(active)} of {self.replicas} pods"

    @property
    def is_settled(self) -> bool:
        """Whether `self.pods` has exactly the desired number of pods, all ready and none being deleted."""
        return len(self.ready) == len(self.pods) == self.replicas

    @property
    def can_spare_one(self) -> bool:
        """Whether the rebalancer may evict one of the pods, so that it is recreated on a better node."""
        return self.is_settled and self.replicas > 1

    def has_fewer_ready_pods(self, ready_before: int) -> bool:
        """Whether the workload has yet to regain the `ready_before` ready pods it had before an eviction.

        If it now wants fewer replicas than that, it only has to reach that lower number.
        """
        return len(self.ready) < min(ready_before, self.replicas)

    def why_not_to_evict(self, pod: core.Pod) -> str:
        """Returns why the pod should not be evicted yet, or "" if there is no reason to wait.

        The only reason is that it is the last ready pod, while another one is starting or yet to be created.
        """
        if self.pending_message and [each.metadata.uid for each in self.ready] == [pod.metadata.uid]:
            return f"it is the last ready pod of {name_of(self.owner)}"
        return ""
