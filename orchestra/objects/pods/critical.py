"""Identifies critical pods by their priority. When a node shuts down, they are stopped last."""

from typing import Final

from orchestra.pb import core

# The value of the PriorityClass system-cluster-critical, the lower of the two system classes.
CRITICAL_PRIORITY: Final = 2_000_000_000


def is_critical(pod: core.Pod) -> bool:
    """Whether the pod is critical. Source: Kubernetes' pkg/kubelet/types, IsCriticalPodBasedOnPriority."""
    return pod.spec.priority >= CRITICAL_PRIORITY
