"""The marks on a silent node's pod that may be replaced before its eviction, and on its temporary replica.

The node lifecycle controller sets the pod condition REPLACEABLE to True, and the agent's next report sets it
to False. The condition then stays, because its lastTransitionTime shows whether the node flaps.
"""

from typing import Final

from orchestra.base.units import NS_PER_SECOND
from orchestra.objects.pods.readiness import is_marked_node_lost
from orchestra.objects.times import ns_of, time_from_ns
from orchestra.pb import core, meta

REPLACEABLE: Final = "orchestra.dev/Replaceable"
# The condition's reasons. With the first two, the pod gets a temporary replica.
NODE_SILENT: Final = "NodeSilent"
NODE_FLAPPING: Final = "NodeFlapping"
VOLUME_FAILOVER: Final = "VolumeFailover"
# The annotation of a temporary replica. Its value is the name of the original pod.
STANDS_IN_FOR: Final = "orchestra.dev/stands-in-for"
# A node flaps if it falls silent again within this time after its return.
SETTLE_NS: Final = 60 * NS_PER_SECOND


def replaceable_condition(status: core.PodStatus) -> core.PodCondition | None:
    """Returns the condition REPLACEABLE, whatever its status."""
    for condition in status.conditions[:]:
        if condition.type == REPLACEABLE:
            return condition
    return None


def why_replaceable(pod: core.Pod) -> str:
    """Returns the reason of the condition REPLACEABLE while the pod's node is silent, and otherwise ""."""
    condition = replaceable_condition(pod.status)
    # The condition may still be True on a pod whose node has returned.
    if condition is None or condition.status != "True" or not is_marked_node_lost(pod):
        return ""
    return condition.reason


def is_silent_original(pod: core.Pod) -> bool:
    """Whether the pod gets a temporary replica, which counts in its place for its owner, quotas and rules."""
    return why_replaceable(pod) in (NODE_SILENT, NODE_FLAPPING)


def mark_replaceable(status: core.PodStatus, reason: str, wall_ns: int) -> None:
    """Sets REPLACEABLE to True. NODE_SILENT becomes NODE_FLAPPING if the node had only just returned."""
    condition = replaceable_condition(status)
    if condition is None:
        condition = status.conditions.add(type=REPLACEABLE)
    elif reason == NODE_SILENT and wall_ns < ns_of(condition.lastTransitionTime) + SETTLE_NS:
        reason = NODE_FLAPPING
    condition.status = "True"
    condition.reason = reason
    condition.lastTransitionTime.CopyFrom(time_from_ns(wall_ns))


def mark_returned(condition: core.PodCondition, now: meta.Time) -> None:
    """Sets the condition REPLACEABLE to False, and keeps its reason."""
    if condition.status == "True":
        condition.status = "False"
        condition.lastTransitionTime.CopyFrom(now)
