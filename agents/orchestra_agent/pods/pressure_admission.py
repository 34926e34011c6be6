"""Decides whether a node that is short of memory, disk space or process IDs admits a new pod.

The scheduler avoids such a node, but a DaemonSet's pods and pods with `nodeName` still arrive, and could be
evicted soon after they start.

Source: Kubernetes' pkg/kubelet/eviction/eviction_manager.go (Admit).
"""

from collections.abc import Collection
from typing import Final

from orchestra.objects.pods.qos import qos_class
from orchestra.pb import core
from orchestra_agent.node.pressure import is_never_evicted
from orchestra_agent.pod_model.lifecycle.events import EVICTED, REJECTED

_MEMORY_TAINT: Final = "node.kubernetes.io/memory-pressure"


def pressure_failure(pod: core.Pod, conditions: Collection[str]) -> tuple[str, str] | None:
    """Returns the reason and the message with which the node rejects a pod, or None if it admits the pod.

    A rejected pod fails with that reason and message. `conditions` has the types of the node's pressure
    conditions that are true, such as DiskPressure.
    """
    if not conditions or is_never_evicted(pod):
        return None
    if set(conditions) == {"MemoryPressure"}:
        is_tolerated = any(map(_tolerates_memory_pressure, pod.spec.tolerations))
        if is_tolerated or qos_class(pod.spec) != "BestEffort":
            return None
    # As in the kubelet, the reason is "Evicted" although the pod never ran.
    return EVICTED, f"{REJECTED}The node had condition: [{' '.join(sorted(conditions))}]. "


def _tolerates_memory_pressure(toleration: core.Toleration) -> bool:
    # The memory-pressure taint has an empty value, so the operator Equal matches only with an empty value.
    matches_value = toleration.operator == "Exists" or not toleration.value
    return toleration.key in ("", _MEMORY_TAINT) and toleration.effect in ("", "NoSchedule") and matches_value
