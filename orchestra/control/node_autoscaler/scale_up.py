"""Works out how many new nodes of which shape let the waiting pods run."""

from collections import Counter
from collections.abc import Iterator
from typing import Final

from orchestra.control.controllers.plans.pods import is_deleting
from orchestra.control.controllers.workloads.plans.daemon_sets import DaemonSetGeneration
from orchestra.control.node_autoscaler.model import Cluster, Model, Plan
from orchestra.control.node_autoscaler.shapes import Shape
from orchestra.control.node_autoscaler.state import DRAINING, is_usable, stage_of
from orchestra.control.scheduling.model.pod_shape import PodShape, is_for_this_scheduler
from orchestra.objects.kinds import name_of
from orchestra.objects.pods.resources import pod_amounts
from orchestra.objects.workloads.replacements import is_daemon
from orchestra.pb import core

# One plan orders at most this many nodes. The next one orders more.
ADDED_MAX: Final = 100


class Growth:
    """Places the waiting pods on the model: on present or ordered nodes, draining ones, or else new ones."""

    def __init__(self, cluster: Cluster, model: Model, plan: Plan) -> None:
        self._cluster = cluster
        self._model = model
        self._plan = plan
        self._daemons = [
            DaemonSetGeneration(each, "")
            for each in cluster.daemon_sets
            if not each.metadata.HasField("deletionTimestamp")
        ]
        self._draining = [name for name, node in model.nodes.items() if stage_of(node)[0] == DRAINING]
        # The nodes that do not exist yet, and the shape of each that this plan orders.
        self._imagined: list[str] = []
        self._new: dict[str, str] = {}
        self._sizes: Counter[str] = Counter()
        self._examples: dict[str, core.Node | None] = {}
        # The name of each shape's youngest node that is open to pods, or "".
        self._newest: dict[str, str] = {}
        # Why pods that ask for the same got no node. It holds until another pod is placed.
        self._refused: dict[PodShape, str] = {}

    def run(self) -> Iterator[None]:
        """Fills the plan in short pieces of work, and leaves the model with real nodes only."""
        for shape in self._cluster.shapes:
            yield from self._begin(shape)
        waiting: list[tuple[object, int, core.Pod]] = []
        for pod in self._model.pods_on(""):
            if _waits(pod):
                waiting.append((_rank(pod), len(waiting), pod))
            yield
        for _, _, pod in sorted(waiting):
            self._place(pod)
            yield
        while self._imagined:
            self._forget_last()
            yield

    def _begin(self, shape: Shape) -> Iterator[None]:
        """Adds the nodes that are on their way, and orders those that the shape's minimum lacks."""
        nodes = self._model.of_shape[shape.name]
        record = self._cluster.record(shape)
        self._examples[shape.name] = next(filter(is_usable, nodes), None)
        open_ones = [node for node in nodes if is_usable(node) and not node.spec.unschedulable]
        open_ones.sort(key=lambda node: node.metadata.creationTimestamp.seconds)
        self._newest[shape.name] = name_of(open_ones[-1]) if open_ones else ""
        coming = min(record.coming, shape.most)
        self._sizes[shape.name] = len(nodes) + max(0, coming - len(record.newcomers(nodes)))
        for _ in range(coming):
            self._imagine(shape)
            yield
        while self._sizes[shape.name] < shape.least and not self._why_no_more(shape):
            self._order(shape, self._imagine(shape))
            yield

    def _place(self, pod: core.Pod) -> None:
        node = self._model.choose(pod)
        if node is None and not is_daemon(pod):
            wanted, obstacle = self._model.wants(pod)
            why = obstacle or self._refused.get(wanted, "")
            node = None if why else self._take_back(pod)
            if node is None and _is_refused(pod):
                node, why = (None, why) if why else self._new_node_for(pod)
                if node is None:
                    self._plan.unhelped.append((pod, why))
                    if not obstacle:
                        self._refused[wanted] = why
        if node is not None:
            self._refused.clear()
            self._model.place(pod, node)
            if not is_daemon(pod):
                self._model.needed.add(node)
            if node in self._new:
                self._plan.helped.setdefault(self._new[node], []).append(pod)

    def _take_back(self, pod: core.Pod) -> str | None:
        """Opens a draining node that the pod fits, which is quicker than ordering one."""
        for name in self._draining:
            self._model.set_cordon(name, is_cordoned=False)
            if not self._model.refusal(pod, name):
                self._draining.remove(name)
                self._plan.stages[name] = "", f"pod {name_of(pod)} needs it"
                return name
            self._model.set_cordon(name, is_cordoned=True)
        return None

    def _new_node_for(self, pod: core.Pod) -> tuple[str | None, str]:
        """Orders a node of the first shape that the pod fits. Without a node, it returns the reasons."""
        reasons = []
        for shape in self._cluster.shapes:
            if not (why := self._why_no_more(shape)):
                name = self._imagine(shape)
                if not (why := self._model.refusal(pod, name) or self._why_in_vain(shape, pod)):
                    self._order(shape, name)
                    return name, ""
                self._forget_last()
            reasons.append(f"{shape.name}: {why}")
        return None, "; ".join(reasons)

    def _why_in_vain(self, shape: Shape, pod: core.Pod) -> str:
        """Says so if the shape's newest node is idle and still refuses a pod that the template would take.

        Real nodes then differ from the template, and no number of them helps. That node stays as the proof,
        or else it would be removed and ordered in turns.
        """
        model = self._model
        name = self._newest[shape.name]
        if (
            not name
            or name in model.needed
            or model.movable_count[name]
            or not (why := model.refusal(pod, name))
        ):
            return ""
        self._plan.kept.setdefault(name, f"it does not take pod {name_of(pod)}, which would order another")
        return f"its newest node {name} is idle and does not take the pod: {why}"

    def _why_no_more(self, shape: Shape) -> str:
        record = self._cluster.record(shape)
        if self._sizes[shape.name] >= shape.most:
            return f"the shape is at its max of {shape.most}"
        if record.is_resting(self._cluster.now):
            return record.problem
        return f"{ADDED_MAX} nodes are being ordered first" if len(self._new) >= ADDED_MAX else ""

    def _order(self, shape: Shape, name: str) -> None:
        self._new[name] = shape.name
        self._sizes[shape.name] += 1
        self._plan.add[shape.name] = self._plan.add.get(shape.name, 0) + 1

    def _imagine(self, shape: Shape) -> str:
        """Adds a node of a shape to the model, with the pods of its DaemonSets, and returns its name."""
        # No real node has a space in its name.
        name = f"new {shape.name} {len(self._imagined)}"
        node = shape.template(name, self._examples[shape.name])
        self._model.view.set_node(node)
        self._imagined.append(name)
        for daemon in self._daemons:
            if daemon.may_start_on(node):
                pod = daemon.pod_for(name)
                pod.metadata.uid = f"{name} {daemon.owner.metadata.uid}"
                _default_requests(pod)
                if not self._model.refusal(pod, name):
                    self._model.place(pod, name)
        return name

    def _forget_last(self) -> None:
        name = self._imagined.pop()
        for uid in list(self._model.view.pods_on(name)):
            self._model.view.release(uid)
        self._model.view.remove_node(name)


def _waits(pod: core.Pod) -> bool:
    """Whether this scheduler looks for a node for the pod. One that preempts has its node already."""
    return is_for_this_scheduler(pod.spec) and not is_deleting(pod) and not pod.status.nominatedNodeName


def _is_refused(pod: core.Pod) -> bool:
    """Whether the scheduler has found no node. Until it has tried, it may still preempt for the pod."""
    return any(
        each.type == "PodScheduled" and each.reason == "Unschedulable" for each in pod.status.conditions
    )


def _rank(pod: core.Pod) -> tuple[bool, int, int, int, str]:
    """Sorts daemons and important pods first, and then large ones, which packs the nodes well."""
    amounts = pod_amounts(pod.spec)
    size = -amounts.get("cpu", 0), -amounts.get("memory", 0)
    return not is_daemon(pod), -pod.spec.priority, *size, name_of(pod)


def _default_requests(pod: core.Pod) -> None:
    """Lets a limit stand for a missing request, as the API does for a pod but not for a template."""
    for container in (*pod.spec.initContainers, *pod.spec.containers):
        for name, quantity in container.resources.limits.items():
            if name not in container.resources.requests:
                container.resources.requests[name].CopyFrom(quantity)
