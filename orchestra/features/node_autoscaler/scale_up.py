"""The node autoscaler's planning for scaling up: which new nodes the pending pods need. No I/O.

The pods are placed on the model, to which *simulated nodes* are added as needed.
"""

from collections import Counter
from collections.abc import Iterator
from typing import Final

from orchestra.control.controllers.plans.pods import is_deleting
from orchestra.control.controllers.workloads.plans.daemon_sets import DaemonSetGeneration
from orchestra.control.scheduling.model.pod_shape import PodShape, is_for_this_scheduler
from orchestra.features.node_autoscaler.shapes import NodeShape
from orchestra.features.node_autoscaler.snapshot import ClusterModel, ScalingInput, ScalingPlan
from orchestra.features.node_autoscaler.state import DRAINING, is_usable, stage_of
from orchestra.objects.kinds import name_of
from orchestra.objects.pods.resources import has_claims, pod_amounts
from orchestra.objects.workloads.replacements import is_daemon
from orchestra.pb import core

# One plan orders at most this many nodes. The next plan can order more.
NODES_PER_PLAN_MAX: Final = 100


class ScaleUpPlanner:
    """Finds a node for each pending pod.

    It prefers a node that exists or is already ordered, then cancels a drain, and only then orders a node.
    """

    def __init__(self, cluster: ScalingInput, model: ClusterModel, plan: ScalingPlan) -> None:
        self._cluster = cluster
        self._model = model
        self._plan = plan
        self._daemons = [
            # The revision does not matter for simulated pods.
            DaemonSetGeneration(each, revision="")
            for each in cluster.daemon_sets
            if not each.metadata.HasField("deletionTimestamp")
        ]
        self._draining = [name for name, node in model.nodes.items() if stage_of(node).name == DRAINING]
        # The names of all simulated nodes, oldest first.
        self._simulated: list[str] = []
        # The DaemonSets' pods on each simulated node.
        self._daemon_pods: dict[str, list[core.Pod]] = {}
        # The simulated nodes that this plan orders, each with the name of its shape.
        self._ordered: dict[str, str] = {}
        # By shape: the number of its nodes, including ordered nodes.
        self._sizes: Counter[str] = Counter()
        # By shape: a usable real node, if there is one, from which the shape's simulated nodes are derived.
        self._examples: dict[str, core.Node | None] = {}
        # By shape: the name of its newest schedulable node, or "".
        self._newest: dict[str, str] = {}
        # Why a pod with these requirements got no node. Placing any pod clears this cache.
        self._failure_reasons: dict[PodShape, str] = {}

    def run(self) -> Iterator[None]:
        """Fills the plan, yielding between short pieces of work. Afterwards the model has only real nodes."""
        for shape in self._cluster.shapes:
            yield from self._prepare_shape(shape)
        # The second element breaks ties, so that sorting never compares pods.
        waiting: list[tuple[object, int, core.Pod]] = []
        for pod in self._model.pods_on(""):
            if _needs_node(pod):
                waiting.append((_placement_sort_key(pod), len(waiting), pod))
            yield
        for _, _, pod in sorted(waiting):
            self._place(pod)
            yield
        while self._simulated:
            self._remove_last_simulated_node()
            yield

    def _prepare_shape(self, shape: NodeShape) -> Iterator[None]:
        """Simulates a shape's already ordered nodes, and orders more if the shape is below its minimum."""
        nodes = self._model.nodes_by_shape[shape.name]
        record = self._cluster.record(shape)
        self._examples[shape.name] = next(filter(is_usable, nodes), None)
        schedulable = [node for node in nodes if is_usable(node) and not node.spec.unschedulable]
        schedulable.sort(key=lambda node: node.metadata.creationTimestamp.seconds)
        self._newest[shape.name] = name_of(schedulable[-1]) if schedulable else ""
        coming = min(record.coming, shape.max_nodes)
        # The ordered nodes that already have a Node object are in `nodes` too, and must not be counted twice.
        registered = record.newcomers(nodes)
        self._sizes[shape.name] = len(nodes) + max(0, coming - len(registered))
        for _ in range(coming):
            self._add_simulated_node(shape)
            yield
        while self._sizes[shape.name] < shape.min_nodes and not self._why_no_more(shape):
            self._order(shape, self._add_simulated_node(shape))
            yield

    def _place(self, pod: core.Pod) -> None:
        node = self._model.choose(pod)
        if node is None and not is_daemon(pod):
            requirements, obstacle = self._model.requirements_of(pod)
            why = obstacle or self._failure_reasons.get(requirements, "")
            node = None if why else self._cancel_drain_for(pod)
            if node is None and _is_unschedulable(pod):
                if not why:
                    node, why = self._new_node_for(pod)
                if node is None:
                    self._plan.unplaceable.append((pod, why))
                    # Pods with equal requirements may still ask for different devices.
                    if not obstacle and not has_claims(pod):
                        self._failure_reasons[requirements] = why
        if node is not None:
            self._failure_reasons.clear()
            self._model.place(pod, node)
            if not is_daemon(pod):
                self._model.needed.add(node)
            if node in self._ordered:
                self._plan.triggering_pods.setdefault(self._ordered[node], []).append(pod)

    def _cancel_drain_for(self, pod: core.Pod) -> str | None:
        """Cancels the drain of a node that the pod fits, which is quicker than ordering. Returns its name."""
        for name in self._draining:
            self._model.set_cordon(name, is_cordoned=False)
            if not self._model.rejection_reason(pod, name):
                self._draining.remove(name)
                self._plan.stages[name] = "", f"pod {name_of(pod)} needs it"
                return name
            self._model.set_cordon(name, is_cordoned=True)
        return None

    def _new_node_for(self, pod: core.Pod) -> tuple[str | None, str]:
        """Orders a node of the first shape that the pod fits. Returns (name, "") or (None, reasons)."""
        reasons = []
        for shape in self._cluster.shapes:
            if not (why := self._why_no_more(shape)):
                name = self._add_simulated_node(shape)
                if not (
                    why := self._model.rejection_reason(pod, name) or self._why_ordering_is_futile(shape, pod)
                ):
                    self._order(shape, name)
                    return name, ""
                self._remove_last_simulated_node()
            reasons.append(f"{shape.name}: {why}")
        return None, "; ".join(reasons)

    def _why_ordering_is_futile(self, shape: NodeShape, pod: core.Pod) -> str:
        """Returns a reason if the shape's newest node is idle, yet rejects a pod that fits a simulated node.

        Real nodes then differ from the simulated nodes, so ordering more would not help. This method also
        protects the idle node from scale-down. If it were removed, the next plan would not notice the
        difference, and would order another useless node.
        """
        model = self._model
        name = self._newest[shape.name]
        # A node is idle unless this plan has placed a pod on it, or it has pods that a drain would move.
        if not name or name in model.needed or model.movable_count[name]:
            return ""
        why = model.rejection_reason(pod, name)
        if not why:
            return ""
        self._plan.kept.setdefault(name, f"it does not take pod {name_of(pod)}, which would order another")
        return f"its newest node {name} is idle and does not take the pod: {why}"

    def _why_no_more(self, shape: NodeShape) -> str:
        """Returns the reason why no further node of a shape can be ordered now, or ""."""
        record = self._cluster.record(shape)
        if self._sizes[shape.name] >= shape.max_nodes:
            return f"the shape is at its max of {shape.max_nodes}"
        if record.is_backing_off(self._cluster.now):
            return record.problem
        if len(self._ordered) >= NODES_PER_PLAN_MAX:
            return f"{NODES_PER_PLAN_MAX} nodes are being ordered first"
        return ""

    def _order(self, shape: NodeShape, name: str) -> None:
        """Orders a real node for a simulated one."""
        self._ordered[name] = shape.name
        self._sizes[shape.name] += 1
        self._plan.add[shape.name] = self._plan.add.get(shape.name, 0) + 1

    def _add_simulated_node(self, shape: NodeShape) -> str:
        """Adds a simulated node to the model, with the DaemonSets' pods for it. Returns its name."""
        # No real node has a space in its name.
        name = f"new {shape.name} {len(self._simulated)}"
        node = shape.template(name, self._examples[shape.name])
        self._model.view.set_node(node)
        self._model.new_nodes[name] = node
        example = self._examples[shape.name]
        if self._model.devices is not None and example is not None:
            self._model.devices.copy_node(name_of(example), name)
        self._simulated.append(name)
        self._daemon_pods[name] = []
        for daemon in self._daemons:
            if daemon.may_start_on(node):
                pod = daemon.pod_for(name)
                pod.metadata.uid = f"{name} {daemon.owner.metadata.uid}"
                _default_requests(pod)
                if not self._model.rejection_reason(pod, name):
                    self._model.place(pod, name)
                    self._daemon_pods[name].append(pod)
        return name

    def _remove_last_simulated_node(self) -> None:
        name = self._simulated.pop()
        for pod in self._daemon_pods.pop(name):
            self._model.release(pod)
        self._model.view.remove_node(name)
        del self._model.new_nodes[name]
        if self._model.devices is not None:
            self._model.devices.remove_node(name)


def _needs_node(pod: core.Pod) -> bool:
    """Whether the default scheduler still has to find a node for the pod, and has not nominated one."""
    return is_for_this_scheduler(pod.spec) and not is_deleting(pod) and not pod.status.nominatedNodeName


def _is_unschedulable(pod: core.Pod) -> bool:
    """Whether the scheduler has tried the pod, and found no node. Only such a pod causes an order."""
    return any(
        each.type == "PodScheduled" and each.reason == "Unschedulable" for each in pod.status.conditions
    )


def _placement_sort_key(pod: core.Pod) -> tuple[bool, int, int, int, str]:
    """Returns a sort key: DaemonSets' pods first, then by priority, then by size, to pack tightly."""
    amounts = pod_amounts(pod.spec)  # The pod's total requests, as integers by resource.
    size = -amounts.get("cpu", 0), -amounts.get("memory", 0)
    return not is_daemon(pod), -pod.spec.priority, *size, name_of(pod)


def _default_requests(pod: core.Pod) -> None:
    """Defaults each missing request to its limit, as the API does for a pod but not for a pod template."""
    for container in (*pod.spec.initContainers, *pod.spec.containers):
        for name, quantity in container.resources.limits.items():
            if name not in container.resources.requests:
                container.resources.requests[name].CopyFrom(quantity)
