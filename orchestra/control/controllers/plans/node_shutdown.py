"""Which pods a node that is shutting down loses, and when: critical pods last.

They are deleted gracefully, so that each leaves its Services before it stops, and is replaced on another
node.
Source: Kubernetes, "Node Shutdowns", and pkg/kubelet/nodeshutdown.
"""

from collections.abc import Sequence

from orchestra.base.records import dataclass
from orchestra.base.units import NS_PER_SECOND
from orchestra.control.controllers.plans.pods import is_deleting, is_finished
from orchestra.objects.pods.critical import is_critical
from orchestra.objects.pods.fencing import default_grace_seconds
from orchestra.objects.pods.static_pods import mirrored_hash
from orchestra.pb import core


@dataclass(frozen=True, slots=True)
class ShutdownDeadlines:
    """The two deadlines of a node's shutdown, on the monotonic clock."""

    # When the critical pods are evicted too.
    critical_at_ns: int
    # When the machine is down.
    ends_ns: int


def pods_to_evict(
    pods: Sequence[core.Pod], deadlines: ShutdownDeadlines, now_ns: int
) -> tuple[tuple[core.Pod, int], ...]:
    """The pods to delete now, each with its grace period in seconds.

    Critical pods follow once no others are left. Static pods are stopped by their node.
    """
    present = [pod for pod in pods if not is_finished(pod) and not mirrored_hash(pod)]
    ordinary = [pod for pod in present if not is_critical(pod)]
    due = ordinary
    until_ns = deadlines.critical_at_ns
    if not ordinary or now_ns >= deadlines.critical_at_ns:
        due = present
        until_ns = deadlines.ends_ns
    left_s = max(1, (until_ns - now_ns) // NS_PER_SECOND)
    return tuple((pod, min(default_grace_seconds(pod), left_s)) for pod in due if not is_deleting(pod))
