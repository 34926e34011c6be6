"""Graceful node shutdown: decides which pods to evict from a machine that is shutting down, and when.

Ordinary pods are evicted first, and critical pods (with at least the priority of system-cluster-critical)
last. Evicting means a graceful delete here, so that each pod leaves its Services before it stops, and is
replaced on another node.

Source: Kubernetes' documentation "Node Shutdowns", and pkg/kubelet/nodeshutdown.
"""

from collections.abc import Sequence
from dataclasses import dataclass

from orchestra.base.units import NS_PER_SECOND
from orchestra.control.controllers.plans.pods import is_deleting, is_finished
from orchestra.objects.pods.critical import is_critical
from orchestra.objects.pods.fencing import default_grace_seconds
from orchestra.objects.pods.static_pods import mirrored_hash
from orchestra.pb import core


@dataclass(frozen=True, slots=True)
class ShutdownDeadlines:
    """The two deadlines of a node's shutdown, on the monotonic clock."""

    # When the critical pods are evicted, even if ordinary pods are still left.
    critical_at_ns: int
    # When the machine will be down.
    ends_ns: int
    # The uids of the pods that the agent stops itself, and starts again after the boot.
    staying: frozenset[str] = frozenset()


def pods_to_evict(
    pods: Sequence[core.Pod], deadlines: ShutdownDeadlines, now_ns: int
) -> tuple[tuple[core.Pod, int], ...]:
    """Returns the pods to delete now, each with its grace period in seconds.

    Critical pods are due once no ordinary pods are left, or at `critical_at_ns`. The mirror pods of static
    pods are skipped, because the node's agent stops static pods itself.
    """
    unfinished = [pod for pod in pods if not is_finished(pod) and not mirrored_hash(pod)]
    unfinished = [pod for pod in unfinished if pod.metadata.uid not in deadlines.staying]
    ordinary = [pod for pod in unfinished if not is_critical(pod)]
    due = ordinary
    until_ns = deadlines.critical_at_ns
    if not ordinary or now_ns >= deadlines.critical_at_ns:
        due = unfinished
        until_ns = deadlines.ends_ns
    seconds_left = max(1, (until_ns - now_ns) // NS_PER_SECOND)
    # A pod gets its own terminationGracePeriodSeconds, but no more than the time that is left.
    return tuple((pod, min(default_grace_seconds(pod), seconds_left)) for pod in due if not is_deleting(pod))
