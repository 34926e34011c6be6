"""Asks the scheduler's filters whether pods would fit a node to which their volumes might go."""

from collections.abc import Sequence
from contextlib import ExitStack
from dataclasses import replace

from orchestra.control.scheduling.algorithm.cycle import SchedulingCycle
from orchestra.control.scheduling.model.cluster_view import ClusterView
from orchestra.control.scheduling.model.pod_shape import shape_of, without_inter_pod_rules
from orchestra.objects.pods.phases import FINISHED
from orchestra.objects.traffic.selecting import PolicySelections
from orchestra.pb import core


def why_unplaced(
    pods: Sequence[core.Pod],
    node: core.Node,
    present: Sequence[core.Pod],
    policies: PolicySelections | None = None,
    cluster: SchedulingCycle | None = None,
) -> str:
    """Names a pod that would not fit beside the others and the node's `present` ones, and why; else "".

    Pods that are being deleted count only until they have replacements. Pods that would be preempted do not.
    The rules of affinity and spread are checked only with the cycle of the whole `cluster`.
    """
    staying = [pod for pod in pods if not pod.metadata.HasField("deletionTimestamp")] or pods
    uids = {pod.metadata.uid for pod in pods}
    priority = min(map(_preempts_below, staying), default=0)
    view = ClusterView()
    name = node.metadata.name
    view.set_node(node)
    for pod in present:
        if (
            pod.metadata.uid not in uids
            and pod.status.phase not in FINISHED
            and pod.spec.priority >= priority
        ):
            view.place(pod.metadata.uid, name, shape_of(pod))
    for pod in staying:
        shape = without_inter_pod_rules(shape_of(pod, "" if policies is None else policies.first_of(pod)))
        if why := SchedulingCycle(view).rejection_reason(shape, view.nodes[name]):
            return f'pod "{pod.metadata.name}" ({why})'
        view.place(pod.metadata.uid, name, shape)
    return _why_excluded(cluster, pods, staying, name) if cluster and name in cluster.view.nodes else ""


def _why_excluded(
    cycle: SchedulingCycle, pods: Sequence[core.Pod], staying: Sequence[core.Pod], name: str
) -> str:
    view = cycle.view
    target = cycle.view.nodes[name]
    placed = [(view.node_of(pod.metadata.uid), view.placed_shape(pod.metadata.uid)) for pod in pods]
    with (
        view.without((view.nodes[node], shape) for node, shape in placed if node and shape),
        ExitStack() as undo,
    ):
        rest = [(pod.metadata.name, replace(shape_of(pod), is_terminating=False)) for pod in staying]
        while rest:
            # A pod may need another one of these beside it, so any that fits goes next.
            whys = [
                next((b.reason for b in cycle.exclusions(s) if b.nodes & target.bit), "") for _, s in rest
            ]
            if all(whys):
                return f'pod "{rest[0][0]}" ({whys[0]})'
            _, shape = rest.pop(whys.index(""))
            view.count(target, shape, 1)
            undo.callback(view.count, target, shape, -1)
    return ""


def _preempts_below(pod: core.Pod) -> int:
    return -(1 << 31) if pod.spec.preemptionPolicy == "Never" else pod.spec.priority
