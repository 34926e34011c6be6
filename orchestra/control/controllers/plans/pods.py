"""Pure helpers about pods for the workload and Job controllers."""

from collections.abc import Mapping
from dataclasses import dataclass, field

from orchestra.base.units import NS_PER_SECOND
from orchestra.control.controllers.plans.ownership import OwnershipPlan, controller_reference
from orchestra.objects.kinds.families import WorkloadObject
from orchestra.objects.pods.labels import labels_of
from orchestra.objects.pods.phases import FINISHED, PREDECESSORS, STOPPED_CONTAINERS
from orchestra.objects.pods.readiness import is_ready
from orchestra.objects.temporary_replicas import replaceable_condition
from orchestra.objects.times import ns_of
from orchestra.pb import core

DELETION_COST_ANNOTATION = "controller.kubernetes.io/pod-deletion-cost"

_PHASE_ORDER: Mapping[str, int] = {"Pending": 0, "Unknown": 1, "Running": 2}


@dataclass(frozen=True, slots=True)
class PodActions:
    """The changes to make to the pods of one workload."""

    ownership: OwnershipPlan[core.Pod] = field(
        default_factory=lambda: OwnershipPlan(adopt=(), release=(), owned=())
    )
    # The pods to create. Identical pods are the same message object, repeated.
    create: tuple[core.Pod, ...] = ()
    # The active pods to delete gracefully.
    delete: tuple[core.Pod, ...] = ()
    # The finished pods to delete, which need no grace period.
    remove: tuple[core.Pod, ...] = ()
    # The pods whose Ready condition has a lastTransitionTime in the future, because it was written by a
    # server whose clock was ahead. That time is to be set to the current time.
    reset_ready: tuple[core.Pod, ...] = ()


def pod_from_template(owner: WorkloadObject) -> core.Pod:
    """Builds a pod from a workload's template, controlled by the workload. It has no name yet."""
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
    if STOPPED_CONTAINERS in owner.metadata.annotations or PREDECESSORS in owner.metadata.annotations:
        from orchestra.objects.pods.lifecycle.succession import inherit

        inherit(pod, owner.metadata.annotations)
    metadata.finalizers.extend(template.metadata.finalizers)
    metadata.ownerReferences.append(controller_reference(owner))
    return pod


def is_relevant_pod_change(old: core.Pod | None, new: core.Pod | None) -> bool:
    """Whether a change of a pod can change what its workload does or reports."""
    if old is None or new is None:
        return True
    # The most frequent changes are checked first, and labels last, because maps are slow to compare.
    return (
        condition(old, "Ready") != condition(new, "Ready")
        or is_deleting(old) != is_deleting(new)
        or is_finished(old) != is_finished(new)
        or old.metadata.ownerReferences != new.metadata.ownerReferences
        or replaceable_condition(old.status) != replaceable_condition(new.status)
        or labels_of(old) != labels_of(new)
    )


def condition(pod: core.Pod, type_: str) -> core.PodCondition | None:
    """Returns the pod's condition of a type, or None if it has none."""
    # Iterating over a slice is faster than iterating over the repeated field itself.
    for candidate in pod.status.conditions[:]:
        if candidate.type == type_:
            return candidate
    return None


def is_finished(pod: core.Pod) -> bool:
    """Whether the pod has succeeded or failed, so that none of its containers will start again."""
    return pod.status.phase in FINISHED


def is_deleting(pod: core.Pod) -> bool:
    """Whether the pod's deletion was requested."""
    return pod.metadata.HasField("deletionTimestamp")


def is_active(pod: core.Pod) -> bool:
    """Whether the pod counts as a replica: neither finished nor being deleted."""
    return not is_finished(pod) and not is_deleting(pod)


def has_running_container(pod: core.Pod) -> bool:
    """The phase does not tell: it stays Running while the containers wait to restart."""
    status = pod.status
    containers = (
        *status.initContainerStatuses,
        *status.containerStatuses,
        *status.ephemeralContainerStatuses,
    )
    return any(each.state.HasField("running") for each in containers)


def ready_since_ns(pod: core.Pod) -> int | None:
    """Returns when the pod became ready, in Unix nanoseconds. None if it is unready or has no such time."""
    ready = condition(pod, "Ready")
    if ready is None or ready.status != "True" or not ready.HasField("lastTransitionTime"):
        return None
    return ns_of(ready.lastTransitionTime)


def available_at_ns(pod: core.Pod, min_ready_seconds: int) -> int | None:
    """Returns the wall time at which the pod has been ready for `min_ready_seconds`; None if unready.

    If `min_ready_seconds` is 0, a ready pod is available at once, and the result is 0.
    """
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


def max_restart_count(pod: core.Pod) -> int:
    """Returns the highest restart count among the pod's containers."""
    return max((status.restartCount for status in pod.status.containerStatuses), default=0)


def deletion_cost(pod: core.Pod) -> int:
    """Returns the pod's deletion cost annotation, or 0 if it is missing or is not a 32-bit integer."""
    value = pod.metadata.annotations.get(DELETION_COST_ANNOTATION, "0")
    try:
        cost = int(value)
    except ValueError:
        return 0
    return cost if -(2**31) <= cost < 2**31 else 0


def deletion_rank(pod: core.Pod, neighbours: int, available: bool = True) -> tuple[int | str, ...]:
    """Returns a sort key by which the pod that should be deleted first comes first.

    The criteria, in order: not scheduled, pending, not ready, not yet `available`, lower deletion cost, more
    pods of the same workload on its node (`neighbours`), ready for a shorter time, more restarts, newer.

    Source: Kubernetes' ActivePodsWithRanks, which lacks the criterion `available`. A rollout scales down on
    the assumption that pods which have not been ready for minReadySeconds are deleted before available ones.
    """
    since = ready_since_ns(pod)
    ready = is_ready(pod)
    if not ready:
        ready_time_rank = 0
    elif since is None:
        # A ready pod without a time counts as the most recently ready.
        ready_time_rank = -(2**63)
    else:
        ready_time_rank = -since
    return (
        1 if pod.spec.nodeName else 0,
        _PHASE_ORDER.get(pod.status.phase, 0),
        1 if ready else 0,
        1 if available else 0,
        deletion_cost(pod),
        -neighbours,
        ready_time_rank,
        -max_restart_count(pod),
        -ns_of(pod.metadata.creationTimestamp),
        pod.metadata.name,
    )
