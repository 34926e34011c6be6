"""Checks with the scheduler's filters whether a set of pods would fit on a given node together.

Unlike Kubernetes, Orchestra can move a local PersistentVolume to another node, and the volume's pods have to
follow. This check helps to choose the target node.
"""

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
    """Returns the name of a pod that would not fit on `node` and the reason, or "" if all `pods` fit.

    present: the pods that are on the node now. One is ignored if each of `pods` could preempt it.
    cluster: a cycle whose ClusterView has all nodes. Without it, pod affinity and spread are not checked.
    """
    # Terminating pods need no room, and are left out. But if all of `pods` are terminating, they are checked
    # anyway, because the pods that replace them will need the same room.
    to_place = [pod for pod in pods if not pod.metadata.HasField("deletionTimestamp")] or pods
    uids = {pod.metadata.uid for pod in pods}
    preemptible_below = min(map(_preempts_below, to_place), default=0)
    view = ClusterView()
    name = node.metadata.name
    view.set_node(node)
    for pod in present:
        if (
            pod.metadata.uid not in uids
            and pod.status.phase not in FINISHED
            and pod.spec.priority >= preemptible_below
        ):
            view.place(pod.metadata.uid, name, shape_of(pod))
    for pod in to_place:
        policy_name = "" if policies is None else policies.first_of(pod)
        # Pod affinity and spread depend on other nodes, which `view` lacks. `_why_excluded` checks them.
        shape = without_inter_pod_rules(shape_of(pod, policy_name))
        if why := SchedulingCycle(view).rejection_reason(shape, view.nodes[name]):
            return f'pod "{pod.metadata.name}" ({why})'
        view.place(pod.metadata.uid, name, shape)
    return _why_excluded(cluster, pods, to_place, name) if cluster and name in cluster.view.nodes else ""


def _why_excluded(
    cycle: SchedulingCycle, pods: Sequence[core.Pod], to_place: Sequence[core.Pod], name: str
) -> str:
    """Checks affinity and spread by temporarily removing `pods`, and adding `to_place` to node `name`."""
    view = cycle.view
    target = cycle.view.nodes[name]
    # Each pod's present node and shape, which are None if it is on no node.
    placed = [(view.node_of(pod.metadata.uid), view.placed_shape(pod.metadata.uid)) for pod in pods]
    with (
        view.without((view.nodes[node], shape) for node, shape in placed if node and shape),
        ExitStack() as undo,
    ):
        remaining = [(pod.metadata.name, replace(shape_of(pod), is_terminating=False)) for pod in to_place]
        while remaining:
            # A pod may have an affinity to another one of these, so any pod that fits is added next.
            reasons = [
                next((each.reason for each in cycle.exclusions(shape) if each.nodes & target.bit), "")
                for _, shape in remaining
            ]
            if all(reasons):
                return f'pod "{remaining[0][0]}" ({reasons[0]})'
            _, shape = remaining.pop(reasons.index(""))
            # Add the pod to the node's totals and the topology counts, and subtract it at the end.
            view.count(target, shape, sign=1)
            undo.callback(view.count, target, shape, sign=-1)
    return ""


def _preempts_below(pod: core.Pod) -> int:
    """Returns the priority below which a pod may preempt: the lowest possible one if it never preempts."""
    return -(1 << 31) if pod.spec.preemptionPolicy == "Never" else pod.spec.priority
