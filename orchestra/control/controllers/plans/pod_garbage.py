"""Pods that no agent will finish, and finished pods beyond a number.

Source: Kubernetes' pkg/controller/podgc.
"""

from collections.abc import Iterable

from orchestra.base.units import NS_PER_SECOND
from orchestra.control.controllers.plans.pods import is_deleting, is_finished
from orchestra.objects.times import ns_of
from orchestra.pb import core

# Finished pods are kept for their logs and exit codes, up to this many; the oldest are removed first.
FINISHED_PODS_MAX = 12_500
UNKNOWN_NODE_SECONDS = 40


def garbage_reason(pod: core.Pod, node_exists: bool) -> str | None:
    """Why no agent will ever finish the pod, None if one will. node_exists: whether its node does."""
    if pod.spec.nodeName:
        return None if node_exists else f"node {pod.spec.nodeName} {_absence(pod)}"
    if is_deleting(pod) and pod.metadata.deletionGracePeriodSeconds:
        return "it is being deleted and was never bound to a node"
    return None


def _absence(pod: core.Pod) -> str:
    return "does not exist" if _names_its_node(pod) else "no longer exists"


def _names_its_node(pod: core.Pod) -> bool:
    """Whether a pod has its node from its manifest, and neither the scheduler nor an agent has seen it."""
    return not pod.status.conditions and not pod.status.HasField("startTime")


def waits_for_node_until_ns(pod: core.Pod) -> int:
    """Returns the Unix time until which a pod is kept although its node is unknown, or 0.

    A manifest may name a node that is just joining.
    """
    is_kept = pod.spec.nodeName and _names_its_node(pod) and not is_deleting(pod)
    return ns_of(pod.metadata.creationTimestamp) + UNKNOWN_NODE_SECONDS * NS_PER_SECOND if is_kept else 0


def surplus_pods(pods: Iterable[core.Pod], limit: int = FINISHED_PODS_MAX) -> list[core.Pod]:
    """The oldest finished pods beyond the limit."""
    finished = [pod for pod in pods if is_finished(pod) and not is_deleting(pod)]
    finished.sort(key=lambda pod: (ns_of(pod.metadata.creationTimestamp), pod.metadata.name))
    return finished[: max(0, len(finished) - limit)]
