"""Works out which nodes are not needed, and the next step of each node that leaves.

Source of the annotations, and of the pods that keep a node: the cluster-autoscaler's FAQ.
"""

from collections import Counter
from collections.abc import Iterator, Sequence
from functools import cached_property
from typing import Final

from orchestra.base.steps import Steps
from orchestra.control.controllers.node.plans.reboots import evictions
from orchestra.control.controllers.plans.pods import is_deleting
from orchestra.control.node_autoscaler.model import Cluster, Model, Plan
from orchestra.control.node_autoscaler.shapes import Shape, shape_name
from orchestra.control.node_autoscaler.state import DRAINING, REMOVED, stage_of
from orchestra.control.scheduling.model.pod_shape import is_for_this_scheduler
from orchestra.objects import volumes
from orchestra.objects.kinds import name_of
from orchestra.objects.pods.readiness import is_ready
from orchestra.objects.pods.static_pods import mirrored_hash
from orchestra.objects.policies.budgets import is_protected, selected
from orchestra.objects.volumes.matching import is_reachable
from orchestra.objects.workloads.replacements import Workload, is_daemon, owner_of
from orchestra.pb import core, policy, storage

SAFE_TO_EVICT: Final = "cluster-autoscaler.kubernetes.io/safe-to-evict"
# This annotation of a pod lists the volumes whose files may be lost, separated by commas.
SAFE_VOLUMES: Final = "cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes"
SCALE_DOWN_DISABLED: Final = "cluster-autoscaler.kubernetes.io/scale-down-disabled"
# One plan tries to move the pods of this many nodes that were needed so far.
TRIED_MAX: Final = 50
# A binding that the scheduler began before a cordon may arrive after it.
SETTLE_SECONDS: Final = 2


class Shrinkage:
    """Moves the pods of removable nodes to other nodes of the model, as far as they fit there together."""

    def __init__(self, cluster: Cluster, model: Model, plan: Plan) -> None:
        self._cluster = cluster
        self._model = model
        self._plan = plan
        self._shapes = {shape.name: shape for shape in cluster.shapes if shape.removable}
        # How many working nodes each shape would still have.
        self._staying: Counter[str] = Counter()
        self._is_evicting = False

    def run(self) -> Iterator[None]:
        """Fills the plan. It yields between short pieces of work."""
        for node in self._cluster.nodes:
            self._staying[shape_name(node)] += is_ready(node) and not node.spec.unschedulable
            yield
        for name, node in sorted(self._model.nodes.items()):
            if stage_of(node)[0] and name not in self._plan.stages:
                self._advance(node)
            yield
        for node in (yield from self._candidates()):
            self._consider(node)
            yield

    def _candidates(self) -> Steps[list[core.Node]]:
        """Returns the nodes to try: the empty ones, those that were unneeded, and some of the others."""
        names = []
        count = self._model.movable_count
        unneeded = self._cluster.unneeded
        for shape in self._shapes.values():
            if not self._plan.add.get(shape.name) and not self._cluster.record(shape).coming:
                for node in self._model.of_shape[shape.name]:
                    if is_ready(node) and not node.spec.unschedulable and not stage_of(node)[0]:
                        names.append(name_of(node))
                    yield
        first: list[str] = []
        others: list[str] = []
        for name in sorted(names, key=count.__getitem__):
            (first if name in unneeded or not count[name] else others).append(name)
        self._plan.rounds = max(1, -(-len(others) // TRIED_MAX))
        start = self._cluster.turn % self._plan.rounds * TRIED_MAX
        # Among equals, nodes whose time is running go first, so that the plan does not change its mind.
        first.sort(key=lambda name: (bool(count[name]), name not in unneeded))
        return [self._model.nodes[name] for name in first + others[start : start + TRIED_MAX]]

    def _consider(self, node: core.Node) -> None:
        name = name_of(node)
        shape = self._shapes[shape_name(node)]
        if name in self._model.needed or name in self._plan.kept or self._staying[shape.name] <= shape.least:
            return
        if why := self._why_kept(node) or self._spent_budget(node):
            self._plan.kept[name] = why
        elif self._move_pods(node) is None:
            self._staying[shape.name] -= 1
            self._plan.unneeded.add(name)
            has_pods = bool(self._movable(node))
            # Pods are moved off one node at a time. The scheduler may not put them where the model did.
            may_begin = not self._cluster.record(shape).is_resting(self._cluster.now)
            if name in self._cluster.overdue and may_begin and not (has_pods and self._is_evicting):
                self._is_evicting |= has_pods
                self._plan.stages[name] = DRAINING, "its pods fit elsewhere" if has_pods else "it is idle"

    def _advance(self, node: core.Node) -> None:
        name = name_of(node)
        (stage, since) = stage_of(node)
        age = abs(self._cluster.now - since)
        shape = self._shapes.get(shape_name(node))
        if not node.spec.unschedulable:
            self._plan.stages[name] = "", "somebody has uncordoned it"
        elif shape is None:
            self._plan.stages[name] = "", "it has no removable shape"
        elif stage == DRAINING:
            if why := self._drain(node, shape, age):
                self._plan.stages[name] = "", why
        elif stage == REMOVED and not is_ready(node) and not self._why_kept(node):
            self._plan.gone.append(name)
        elif age > self._cluster.timeout_seconds:
            self._plan.stages[name] = DRAINING, "the program was told to remove it, and it is still there"

    def _drain(self, node: core.Node, shape: Shape, age: int) -> str:
        """Plans the next step of a drain. Returns the reason if the node has to stay after all."""
        if why := self._why_kept(node):
            return why
        if self._staying[shape.name] < shape.least and is_ready(node):
            self._staying[shape.name] += 1
            return f"its shape has a min of {shape.least}"
        pods = self._movable(node)
        if pods and age > self._cluster.timeout_seconds:
            return f"pod {name_of(pods[0])} has not left in time"
        if (stuck := self._move_pods(node)) is not None:
            return f"pod {name_of(stuck)} no longer fits elsewhere"
        if pods:
            self._is_evicting = True
            self._plan.evict += evictions(self._workload, pods)[0]
        elif age >= SETTLE_SECONDS and not self._cluster.record(shape).is_resting(self._cluster.now):
            self._plan.drained.setdefault(shape.name, []).append(name_of(node))
        return ""

    def _movable(self, node: core.Node) -> list[core.Pod]:
        return self._model.movable(name_of(node))

    def _move_pods(self, node: core.Node) -> core.Pod | None:
        """Cordons a node of the model and moves its pods, or else returns a pod that does not fit."""
        model = self._model
        name = name_of(node)
        pods = [pod for pod in self._movable(node) if not is_deleting(pod)]
        model.set_cordon(name, is_cordoned=True)
        for pod in pods:
            model.view.release(pod.metadata.uid)
        targets = set()
        for pod in pods:
            # A pod that tolerates a cordon could come back.
            target = model.choose(pod)
            if target is None or not model.refusal(pod, name):
                for each in pods:
                    model.place(each, name)
                model.view.set_node(node)
                return pod
            model.place(pod, target)
            targets.add(target)
        model.needed |= targets
        return None

    def _why_kept(self, node: core.Node) -> str:
        """Returns why a node must not be removed however idle it is, or ""."""
        if self._cluster.is_master(node):
            return "a master runs on it"
        if node.metadata.annotations.get(SCALE_DOWN_DISABLED) == "true":
            return f"it has the annotation {SCALE_DOWN_DISABLED}"
        held, limited = self._volumes
        near = (name_of(each) for each in limited if self._depends_on(each, node))
        if volume := held.get(name_of(node)) or next(near, ""):
            return f"it has the data of persistentvolume {volume}"
        for pod in self._model.pods_on(name_of(node)):
            if not is_deleting(pod) and (why := self._why_stays(pod)):
                return f"pod {name_of(pod)} {why}"
        return ""

    def _depends_on(self, volume: storage.PersistentVolume, node: core.Node) -> bool:
        """Whether a volume may be on a node's disk. A CSI driver's is taken to be if no other reaches it."""
        if not is_reachable(volume, node.metadata):
            return False
        others = (each.metadata for each in self._cluster.nodes if name_of(each) != name_of(node))
        return _is_local(volume) or not any(is_reachable(volume, each) for each in others)

    def _why_stays(self, pod: core.Pod) -> str:
        consent = pod.metadata.annotations.get(SAFE_TO_EVICT)
        owner = owner_of(pod)
        if is_daemon(pod) or mirrored_hash(pod):
            return ""
        if consent == "false":
            return f'has the annotation {SAFE_TO_EVICT}: "false"'
        workload = self._cluster.owners.get(owner.uid) if owner else None
        if workload is not None and workload.spec.template.spec.nodeName:
            return "names its node"
        if consent == "true":
            return ""
        if owner is None:
            return "has no controller"
        if not is_for_this_scheduler(pod.spec):
            return "has another scheduler"
        if pod.metadata.namespace == "kube-system" and not self._budgets_of(pod):
            return "is in kube-system and has no disruption budget"
        safe = pod.metadata.annotations.get(SAFE_VOLUMES, "").split(",")
        for volume in pod.spec.volumes:
            source = volume.volumeSource
            is_on_disk = source.HasField("emptyDir") and source.emptyDir.medium != "Memory"
            if (is_on_disk or source.HasField("hostPath")) and volume.name not in safe:
                return f'has files on the node, in its volume "{volume.name}"'
        return ""

    def _spent_budget(self, node: core.Node) -> str:
        for pod in filter(is_protected, self._movable(node)):
            for budget in self._budgets_of(pod):
                if budget.status.disruptionsAllowed < 1:
                    return f"budget {name_of(budget)} allows no disruption"
        return ""

    def _budgets_of(self, pod: core.Pod) -> list[policy.PodDisruptionBudget]:
        return [each for each in self._budgets.get(pod.metadata.namespace, ()) if selected(each, [pod])]

    def _workload(self, uid: str) -> Workload | None:
        owner = self._cluster.owners.get(uid)
        return None if owner is None else Workload(owner, self._model.pods_of(uid))

    @cached_property
    def _budgets(self) -> dict[str, list[policy.PodDisruptionBudget]]:
        found: dict[str, list[policy.PodDisruptionBudget]] = {}
        for budget in self._cluster.budgets:
            found.setdefault(budget.metadata.namespace, []).append(budget)
        return found

    @cached_property
    def _volumes(self) -> tuple[dict[str, str], Sequence[storage.PersistentVolume]]:
        """A provisioned volume of each node that holds any, and one of the others for each node affinity."""
        held = {}
        limited = {}
        for volume in self._cluster.volumes:
            if holders := volumes.holders(volume):
                held.update(dict.fromkeys(holders, name_of(volume)))
            elif volume.spec.HasField("nodeAffinity"):
                limited[volume.spec.nodeAffinity.SerializeToString(), _is_local(volume)] = volume
        return held, list(limited.values())


def _is_local(volume: storage.PersistentVolume) -> bool:
    source = volume.spec.persistentVolumeSource
    return source.HasField("local") or source.HasField("hostPath")
