"""The rules of the pod garbage collector: which pods are abandoned, and which finished pods are surplus.

A pod is finished if its phase is Succeeded or Failed. It is abandoned if no agent is responsible for it: its
node does not exist, or it is terminating and was never scheduled.

Source: Kubernetes' pkg/controller/podgc.
"""

from bisect import bisect_left, insort

from orchestra.base.units import NS_PER_SECOND
from orchestra.control.controllers.plans.pods import is_deleting, is_finished
from orchestra.objects.pods.phases import AUTO_REMOVE, OWN_SERVICES
from orchestra.objects.times import ns_of
from orchestra.pb import core

# Finished pods are kept for their logs and exit codes, up to this many; the oldest are removed first.
FINISHED_PODS_MAX = 12_500
# How long a pod whose manifest names an unknown node waits for that node to join.
UNKNOWN_NODE_SECONDS = 40


def garbage_reason(pod: core.Pod, node_exists: bool) -> str | None:
    """Returns why the pod is abandoned, or None if it is not."""
    if pod.spec.nodeName:
        return None if node_exists else f"node {pod.spec.nodeName} {_describe_missing_node(pod)}"
    # The collector deletes an abandoned pod with a grace period of 0. A pod that already has that grace
    # period remains only because of its finalizers, so deleting it again would change nothing.
    if is_deleting(pod) and pod.metadata.deletionGracePeriodSeconds:
        return "it is being deleted and was never bound to a node"
    return None


def needs_clean_up(pod: core.Pod) -> bool:
    """Whether a pod has finished, and asks for its own removal or for that of its Services."""
    annotations = pod.metadata.annotations
    return is_finished(pod) and (AUTO_REMOVE in annotations or OWN_SERVICES in annotations)


def asks_for_removal(pod: core.Pod) -> bool:
    """Whether a finished pod is removed at its own request."""
    return pod.metadata.annotations.get(AUTO_REMOVE) == "true" and not is_deleting(pod)


def _describe_missing_node(pod: core.Pod) -> str:
    return "does not exist" if _was_created_with_node_name(pod) else "no longer exists"


def _was_created_with_node_name(pod: core.Pod) -> bool:
    """Whether the pod was created with its nodeName set, instead of being scheduled.

    This is inferred from its status: the scheduler would have added a condition, and an agent a startTime.
    """
    return not pod.status.conditions and not pod.status.HasField("startTime")


def waits_for_node_until_ns(pod: core.Pod) -> int:
    """Returns the Unix time until which a pod is kept although its node is unknown, or 0.

    A manifest may name a node that is just joining.
    """
    is_kept = pod.spec.nodeName and _was_created_with_node_name(pod) and not is_deleting(pod)
    return ns_of(pod.metadata.creationTimestamp) + UNKNOWN_NODE_SECONDS * NS_PER_SECOND if is_kept else 0


class FinishedPods:
    """The finished pods that are not being deleted, the oldest first."""

    def __init__(self, limit: int = FINISHED_PODS_MAX) -> None:
        self._limit = limit
        # Sorted tuples of (creation time, name, namespace).
        self._order: list[tuple[int, str, str]] = []

    def changed(self, old: core.Pod | None, new: core.Pod | None) -> bool:
        """Records a change of a pod. Returns whether the finished pods have changed and exceed the limit."""
        before = _sort_key(old)
        after = _sort_key(new)
        if before == after:
            return False
        if before is not None:
            del self._order[bisect_left(self._order, before)]
        if after is not None:
            insort(self._order, after)
        return len(self._order) > self._limit

    def surplus(self, count_max: int) -> list[tuple[str, str]]:
        """Returns the namespaces and names of up to `count_max` of the oldest pods beyond the limit."""
        count = min(count_max, max(0, len(self._order) - self._limit))
        return [(namespace, name) for _, name, namespace in self._order[:count]]


def _sort_key(pod: core.Pod | None) -> tuple[int, str, str] | None:
    if pod is None or not is_finished(pod) or is_deleting(pod):
        return None
    return ns_of(pod.metadata.creationTimestamp), pod.metadata.name, pod.metadata.namespace
