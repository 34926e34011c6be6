"""Properties of pods that workload controllers depend on, and the actions of their plans on pods."""

from collections.abc import Mapping
from dataclasses import field

from orchestra.base.records import dataclass
from orchestra.base.units import NS_PER_SECOND
from orchestra.control.controllers.plans.ownership import Claim, controller_reference
from orchestra.objects.kinds.families import WorkloadObject
from orchestra.objects.pods.labels import labels_of
from orchestra.objects.pods.phases import FINISHED
from orchestra.objects.pods.readiness import is_ready as is_ready
from orchestra.objects.times import ns_of
from orchestra.pb import core

DELETION_COST_ANNOTATION = "controller.kubernetes.io/pod-deletion-cost"

_PHASE_ORDER: Mapping[str, int] = {"Pending": 0, "Unknown": 1, "Running": 2}


@dataclass(frozen=True, slots=True)
class PodActions:
    """The actions of a plan on the pods of one workload. workloads.PodControl carries them out.

    create: new pods; equal ones are the same message. delete: pods to stop gracefully.
    remove: finished pods to remove. reset_ready: pods whose Ready condition has a time in the future, set by
    a master with a fast clock; it becomes the present time.
    """

    claim: Claim[core.Pod] = field(default_factory=lambda: Claim((), (), ()))
    create: tuple[core.Pod, ...] = ()
    delete: tuple[core.Pod, ...] = ()
    remove: tuple[core.Pod, ...] = ()
    reset_ready: tuple[core.Pod, ...] = ()


def pod_from_template(owner: WorkloadObject) -> core.Pod:
    """The pod of a workload's template, controlled by the workload. The store generates its name."""
    template = owner.spec.template
    pod = core.Pod()
    pod.spec.CopyFrom(template.spec)
    metadata = pod.metadata
    metadata.namespace = owner.metadata.namespace
    metadata.generateName = f"{owner.metadata.name}-"
    for key, value in template.metadata.labels.items():
        metadata.labels[key] = value
    for key, value in template.metadata.annotations.items():
        metadata.annotations[key] = value
    metadata.finalizers.extend(template.metadata.finalizers)
    metadata.ownerReferences.append(controller_reference(owner))
    return pod


def pod_matters(old: core.Pod | None, new: core.Pod | None) -> bool:
    """Whether a change of a pod can change what its workload does or reports."""
    if old is None or new is None:
        return True
    # The most frequent changes first. Maps are slow to compare.
    return (
        condition(old, "Ready") != condition(new, "Ready")
        or is_deleting(old) != is_deleting(new)
        or is_finished(old) != is_finished(new)
        or old.metadata.ownerReferences != new.metadata.ownerReferences
        or labels_of(old) != labels_of(new)
    )


def condition(pod: core.Pod, type_: str) -> core.PodCondition | None:
    """The pod's condition of a type, None if it has none."""
    for found in pod.status.conditions[:]:
        if found.type == type_:
            return found
    return None


def is_finished(pod: core.Pod) -> bool:
    """Whether the pod has succeeded or failed: none of its containers starts again."""
    return pod.status.phase in FINISHED


def is_deleting(pod: core.Pod) -> bool:
    """Whether the pod's deletion was requested."""
    return pod.metadata.HasField("deletionTimestamp")


def is_active(pod: core.Pod) -> bool:
    """Whether the pod counts as a replica: neither finished nor being deleted."""
    return not is_finished(pod) and not is_deleting(pod)


def ready_since_ns(pod: core.Pod) -> int | None:
    """When the pod became ready (wall time), None if it is not ready or the time is missing."""
    ready = condition(pod, "Ready")
    if ready is None or ready.status != "True" or not ready.HasField("lastTransitionTime"):
        return None
    return ns_of(ready.lastTransitionTime)


def available_at_ns(pod: core.Pod, min_ready_seconds: int) -> int | None:
    """When a ready pod becomes available (wall time): once ready for min_ready_seconds. None: not ready."""
    if not is_ready(pod):
        return None
    if min_ready_seconds <= 0:
        return 0
    since = ready_since_ns(pod)
    return None if since is None else since + min_ready_seconds * NS_PER_SECOND


def is_available(pod: core.Pod, min_ready_seconds: int, now_ns: int) -> bool:
    """Whether the pod has been ready for min_ready_seconds at now_ns (wall time)."""
    at = available_at_ns(pod, min_ready_seconds)
    return at is not None and at <= now_ns


def restarts(pod: core.Pod) -> int:
    """The restart count of the container that restarted most."""
    return max((status.restartCount for status in pod.status.containerStatuses), default=0)


def deletion_cost(pod: core.Pod) -> int:
    """The pod's deletion cost annotation; 0 if it is missing or no 32-bit integer."""
    value = pod.metadata.annotations.get(DELETION_COST_ANNOTATION, "0")
    try:
        cost = int(value)
    except ValueError:
        return 0
    return cost if -(2**31) <= cost < 2**31 else 0


def deletion_rank(pod: core.Pod, neighbours: int, available: bool = True) -> tuple[int | str, ...]:
    """A sort key: the pod to delete first comes first.

    The order: unassigned, pending, not ready, not yet `available`, lower deletion cost, more pods of the same
    workload on its node (`neighbours`), ready for a shorter time, more restarts, newer.
    Source: Kubernetes, ActivePodsWithRanks, which does not know availability. Without it a rollout with
    minReadySeconds would lose an available pod where it counts on losing an unavailable one.
    """
    since = ready_since_ns(pod)
    ready = is_ready(pod)
    return (
        1 if pod.spec.nodeName else 0,
        _PHASE_ORDER.get(pod.status.phase, 0),
        1 if ready else 0,
        1 if available else 0,
        deletion_cost(pod),
        -neighbours,
        0 if not ready else -(2**63) if since is None else -since,
        -restarts(pod),
        -ns_of(pod.metadata.creationTimestamp),
        pod.metadata.name,
    )
