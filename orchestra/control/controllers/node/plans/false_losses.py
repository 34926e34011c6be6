"""Makes pods ready again if their node counted as lost for a moment, although only its agent had died.

After an agent's crash, the spawner tells the master that the pods still run. On a slow or busy machine, that
call arrives after the master has marked the pods as not ready. They would then get no traffic until a new
agent reports them. These functions apply while a node's agent restarts.
"""

from typing import Final

from orchestra.base.units import NS_PER_SECOND
from orchestra.control.controllers.plans.pods import condition, is_deleting
from orchestra.objects.pods.readiness import is_marked_node_lost
from orchestra.objects.temporary_replicas import mark_returned, replaceable_condition
from orchestra.objects.times import ns_of, time_from_ns
from orchestra.pb import core

# After a longer loss, a pod may have failed unreported, or the node's expiring lease may have stopped it.
_LOSS_MAX_NS: Final = 5 * NS_PER_SECOND


def was_just_marked_lost(pod: core.Pod, wall_ns: int) -> bool:
    """Whether the loss of the pod's node, a moment ago, is the only reason why the pod is not ready."""
    ready = condition(pod, "Ready")
    if ready is None or not is_marked_node_lost(pod) or is_deleting(pod):
        return False
    required = {"ContainersReady", *(gate.conditionType for gate in pod.spec.readinessGates)}
    fulfilled = {each.type for each in pod.status.conditions if each.status == "True"}
    return required <= fulfilled and wall_ns - ns_of(ready.lastTransitionTime) <= _LOSS_MAX_NS


def restore_readiness(pod: core.Pod, wall_ns: int) -> bool:
    """Sets the Ready condition to True if `was_just_marked_lost`. Returns whether the pod has changed."""
    ready = condition(pod, "Ready")
    if ready is None or not was_just_marked_lost(pod, wall_ns):
        return False
    ready.status = "True"
    ready.ClearField("reason")
    ready.ClearField("message")
    ready.lastTransitionTime.CopyFrom(time_from_ns(wall_ns))
    if (replaceable := replaceable_condition(pod.status)) is not None:
        mark_returned(replaceable, ready.lastTransitionTime)
    return True
