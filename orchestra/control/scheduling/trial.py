"""Asks the scheduler's filters whether pods would fit a node to which their volumes might go."""

from collections.abc import Sequence

from orchestra.control.scheduling.plugins import FILTERS
from orchestra.control.scheduling.view import NodeView, shape_of
from orchestra.objects.pods.phases import FINISHED
from orchestra.objects.traffic.selecting import PolicySelections
from orchestra.pb import core


def why_unplaced(
    pods: Sequence[core.Pod],
    node: core.Node,
    present: Sequence[core.Pod],
    policies: PolicySelections | None = None,
) -> str:
    """Names a pod that would not fit beside the others and the node's `present` ones, and why; else "".

    Pods that are being deleted count only until they have replacements. Pods that would be preempted do not.
    """
    staying = [pod for pod in pods if not pod.metadata.HasField("deletionTimestamp")] or pods
    uids, priority = {pod.metadata.uid for pod in pods}, min(map(_preempts_below, staying), default=0)
    view = NodeView(node.metadata.name)
    view.update(node)
    for pod in present:
        if (
            pod.metadata.uid not in uids
            and pod.status.phase not in FINISHED
            and pod.spec.priority >= priority
        ):
            view.count_pod(shape_of(pod), 1)
    for pod in staying:
        shape = shape_of(pod, "" if policies is None else policies.first_of(pod))
        if why := next(filter(None, (plugin.refusal(shape, view) for plugin in FILTERS)), ""):
            return f'pod "{pod.metadata.name}" ({why})'
        view.count_pod(shape, 1)
    return ""


def _preempts_below(pod: core.Pod) -> int:
    return -(1 << 31) if pod.spec.preemptionPolicy == "Never" else pod.spec.priority
