"""Decides when a ReplicaSet creates a temporary replica for a pod on a silent node, and how long it stays.

When the node has returned, the temporary replica is normally deleted at once. But both pods stay for up to
SETTLE_NS while only the replica is available, or if the node flaps, so that its next loss needs no new pod.
One of the two is then a *spare*, which does not count as a replica.
"""

from collections.abc import Callable, Sequence

from orchestra.control.controllers.plans.pods import pod_from_template
from orchestra.objects.kinds.families import ReplicaSetLike
from orchestra.objects.pods.readiness import is_marked_node_lost
from orchestra.objects.temporary_replicas import (
    NODE_FLAPPING,
    SETTLE_NS,
    STANDS_IN_FOR,
    replaceable_condition,
)
from orchestra.objects.times import ns_of
from orchestra.pb import core


def is_temporary(pod: core.Pod) -> bool:
    """Whether the pod was created as a temporary replica. Its original may be gone by now."""
    return STANDS_IN_FOR in pod.metadata.annotations


def split_silent(silent: Sequence[core.Pod], wanted: int) -> tuple[Sequence[core.Pod], tuple[core.Pod, ...]]:
    """Returns the silent pods to keep, and those to delete, as after a scale-down.

    The `wanted` oldest stay, and so do their temporary replicas that have fallen silent too.
    """
    by_age = sorted(silent, key=lambda pod: (ns_of(pod.metadata.creationTimestamp), is_temporary(pod)))
    kept = by_age[:wanted]
    names = {pod.metadata.name for pod in kept}
    surplus = []
    for pod in by_age[wanted:]:
        if pod.metadata.annotations.get(STANDS_IN_FOR) in names:
            kept.append(pod)
        else:
            surplus.append(pod)
    return kept, tuple(surplus)


def new_pods(
    owner: ReplicaSetLike, count: int, silent: Sequence[core.Pod], existing: Sequence[core.Pod]
) -> tuple[core.Pod, ...]:
    """Returns `count` new pods, beginning with the missing temporary replicas of the `silent` pods."""
    covered = {pod.metadata.annotations.get(STANDS_IN_FOR) for pod in existing} if silent else set()
    uncovered = [pod.metadata.name for pod in silent if pod.metadata.name not in covered]
    pods = []
    for name in uncovered[:count]:
        pod = pod_from_template(owner)
        pod.metadata.annotations[STANDS_IN_FOR] = name
        pods.append(pod)
    return (*pods, *(pod_from_template(owner),) * (count - len(pods)))


def redundant_pods(
    active: Sequence[core.Pod],
    temporary: Sequence[core.Pod],
    is_available: Callable[[core.Pod], bool],
    now_ns: int,
) -> dict[str, int]:
    """Chooses one pod of each pair of a temporary replica and its original, if both are `active`.

    Returns the wall time until which that pod is a spare, by its name.
    """
    by_name = {pod.metadata.name: pod for pod in active} if temporary else {}
    originals = {pod.metadata.name: pod.metadata.annotations[STANDS_IN_FOR] for pod in temporary}
    redundant = {}
    for replica in temporary:
        name = originals[replica.metadata.name]
        if name not in by_name:
            # It may stand in for another temporary replica, whose node has fallen silent too.
            name = originals.get(name, "")
        original = by_name.get(name)
        if original is None or replica.metadata.name not in by_name:
            continue
        mark = replaceable_condition(original.status) or core.PodCondition()
        is_lost = is_marked_node_lost(original)
        settled_ns = (now_ns if is_lost else ns_of(mark.lastTransitionTime)) + SETTLE_NS
        if is_lost or (is_available(replica) and not is_available(original)):
            redundant[name] = settled_ns
        else:
            redundant[replica.metadata.name] = settled_ns if mark.reason == NODE_FLAPPING else 0
    return redundant
