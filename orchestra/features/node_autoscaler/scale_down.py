"""The node autoscaler's planning for scaling down: finds unneeded nodes, and advances their removal. No I/O.

A node is *unneeded* if its movable pods fit on other nodes of the model. A node that has been unneeded for
long enough is *overdue*, and is removed in the stages DRAINING, REMOVING and REMOVED. Messages call the
provider "the program". The plan for scaling up must have been made already.

Source of the annotations, and of the pods that prevent a node's removal: the cluster-autoscaler's FAQ.
"""

import math
from collections import Counter
from collections.abc import Iterator, Sequence
from functools import cached_property
from typing import Final

from orchestra.base.steps import Steps
from orchestra.control.controllers.plans.pods import is_deleting
from orchestra.control.scheduling.model.pod_shape import is_for_this_scheduler
from orchestra.features.maintenance.control.plans.drains import choose_evictions
from orchestra.features.node_autoscaler.shapes import NodeShape, shape_name
from orchestra.features.node_autoscaler.snapshot import ClusterModel, ScalingInput, ScalingPlan
from orchestra.features.node_autoscaler.state import DRAINING, REMOVED, stage_of
from orchestra.objects import volumes
from orchestra.objects.kinds import name_of
from orchestra.objects.pods.readiness import is_ready
from orchestra.objects.pods.static_pods import mirrored_hash
from orchestra.objects.policies.budgets import is_protected, selected_pods
from orchestra.objects.volumes.matching import is_reachable
from orchestra.objects.workloads.replacements import Workload, is_daemon, owner_of
from orchestra.pb import core, policy, storage

SAFE_TO_EVICT: Final = "cluster-autoscaler.kubernetes.io/safe-to-evict"
# This annotation of a pod lists the volumes whose files may be lost, separated by commas.
SAFE_VOLUMES: Final = "cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes"
SCALE_DOWN_DISABLED: Final = "cluster-autoscaler.kubernetes.io/scale-down-disabled"
# One plan examines at most this many nodes that have movable pods and were not unneeded in the last plan.
CANDIDATES_MAX: Final = 50
# How long an empty node stays cordoned before its removal: a binding in flight may still put a pod on it.
SETTLE_SECONDS: Final = 2


class ScaleDownPlanner:
    """Moves the pods of removable nodes to other nodes of the model, as far as they fit there together."""

    def __init__(self, cluster: ScalingInput, model: ClusterModel, plan: ScalingPlan) -> None:
        self._cluster = cluster
        self._model = model
        self._plan = plan
        self._shapes = {shape.name: shape for shape in cluster.shapes if shape.removable}
        # By shape: how many ready, uncordoned nodes remain if the plan so far is carried out.
        self._remaining_nodes: Counter[str] = Counter()
        # Whether the plan already drains a node that has pods.
        self._is_evicting = False

    def run(self) -> Iterator[None]:
        """Fills the plan. It is a generator that yields between short pieces of work."""
        for node in self._cluster.nodes:
            if is_ready(node) and not node.spec.unschedulable:
                self._remaining_nodes[shape_name(node)] += 1
            yield
        for name, node in sorted(self._model.nodes.items()):
            if stage_of(node).name and name not in self._plan.stages:
                self._advance(node)
            yield
        candidates = yield from self._candidates()
        for node in candidates:
            self._consider(node)
            yield

    def _candidates(self) -> Steps[list[core.Node]]:
        """Returns the nodes to examine: all that are empty or were unneeded, and one batch of the rest.

        Like `run`, it is a generator that yields between short pieces of work.
        """
        names = []
        count = self._model.movable_count
        unneeded = self._cluster.unneeded
        for shape in self._shapes.values():
            # A shape that is growing loses no nodes.
            if not self._plan.add.get(shape.name) and not self._cluster.record(shape).coming:
                for node in self._model.nodes_by_shape[shape.name]:
                    if is_ready(node) and not node.spec.unschedulable and not stage_of(node).name:
                        names.append(name_of(node))
                    yield
        first: list[str] = []
        others: list[str] = []
        for name in sorted(names, key=count.__getitem__):
            if name in unneeded or not count[name]:
                first.append(name)
            else:
                others.append(name)
        # Successive plans examine successive batches of `others`.
        self._plan.rounds = max(1, math.ceil(len(others) / CANDIDATES_MAX))
        start = self._cluster.plan_number % self._plan.rounds * CANDIDATES_MAX
        # Empty nodes come first. Within both groups, the last plan's unneeded nodes come first, so that the
        # same nodes stay unneeded until they are overdue.
        first.sort(key=lambda name: (bool(count[name]), name not in unneeded))
        return [self._model.nodes[name] for name in first + others[start : start + CANDIDATES_MAX]]

    def _consider(self, node: core.Node) -> None:
        """Checks whether a ready, uncordoned node is unneeded, and starts its drain if it is overdue."""
        name = name_of(node)
        shape = self._shapes[shape_name(node)]
        if (
            name in self._model.needed
            or name in self._plan.kept
            or self._remaining_nodes[shape.name] <= shape.min_nodes
        ):
            return
        if why := self._why_kept(node) or self._why_budget_blocks(node):
            self._plan.kept[name] = why
        elif self._move_pods(node) is None:
            self._remaining_nodes[shape.name] -= 1
            self._plan.unneeded.add(name)
            has_pods = bool(self._movable(node))
            # After the provider has failed for a shape, no removal of that shape's nodes begins for a while.
            may_begin = not self._cluster.record(shape).is_backing_off(self._cluster.now)
            # Only one node with pods is drained at a time: the scheduler may not place them as the model did.
            if name in self._cluster.overdue and may_begin and not (has_pods and self._is_evicting):
                self._is_evicting |= has_pods
                reason = "its pods fit elsewhere" if has_pods else "it is idle"
                self._plan.stages[name] = DRAINING, reason

    def _advance(self, node: core.Node) -> None:
        """Plans the next step for a node that is being removed. The new stage "" cancels the removal."""
        name = name_of(node)
        stage, since = stage_of(node)
        # The absolute value keeps a clock that was set back from postponing the timeouts.
        age_seconds = abs(self._cluster.now - since)
        shape = self._shapes.get(shape_name(node))
        if not node.spec.unschedulable:
            self._plan.stages[name] = "", "a user has uncordoned it"
        elif shape is None:
            self._plan.stages[name] = "", "it has no removable shape"
        elif stage == DRAINING:
            if why := self._drain(node, shape, age_seconds):
                self._plan.stages[name] = "", why
        elif stage == REMOVED and not is_ready(node) and not self._why_kept(node):
            self._plan.delete.append(name)
        elif age_seconds > self._cluster.timeout_seconds:
            self._plan.stages[name] = DRAINING, "the program was told to remove it, and it is still there"

    def _drain(self, node: core.Node, shape: NodeShape, age_seconds: int) -> str:
        """Plans the next step of a drain. Returns "", or the reason to cancel the drain."""
        if why := self._why_kept(node):
            return why
        if self._remaining_nodes[shape.name] < shape.min_nodes and is_ready(node):
            self._remaining_nodes[shape.name] += 1
            return f"its shape has a min of {shape.min_nodes}"
        pods = self._movable(node)
        if pods and age_seconds > self._cluster.timeout_seconds:
            return f"pod {name_of(pods[0])} has not left in time"
        if (stuck := self._move_pods(node)) is not None:
            return f"pod {name_of(stuck)} no longer fits elsewhere"
        if pods:
            self._is_evicting = True
            # This chooses at most one healthy pod of each workload at a time.
            evictions, _why_others_wait = choose_evictions(workload_of=self._workload, pods=pods)
            self._plan.evict += evictions
        elif age_seconds >= SETTLE_SECONDS and not self._cluster.record(shape).is_backing_off(
            self._cluster.now
        ):
            self._plan.drained.setdefault(shape.name, []).append(name_of(node))
        return ""

    def _movable(self, node: core.Node) -> list[core.Pod]:
        return self._model.movable_pods(name_of(node))

    def _move_pods(self, node: core.Node) -> core.Pod | None:
        """Cordons a node in the model, and moves its pods to other nodes.

        Returns None on success. Otherwise it undoes the changes, and returns a pod that cannot be moved.
        """
        model = self._model
        name = name_of(node)
        pods = [pod for pod in self._movable(node) if not is_deleting(pod)]
        model.set_cordon(name, is_cordoned=True)
        checkpoint = 0 if model.devices is None else model.devices.checkpoint()
        for pod in pods:
            model.release(pod)
        targets = set()
        for pod in pods:
            target = model.choose(pod)
            # The pod is stuck if no node takes it, or if it tolerates the cordon and still fits its old node.
            # In the second case the scheduler could put it back there after an eviction.
            if target is None or model.rejection_reason(pod, name) == "":
                for each in pods:
                    model.place(each, name)
                if model.devices is not None:
                    model.devices.roll_back(checkpoint)
                # Restoring the original Node undoes the cordon.
                model.view.set_node(node)
                return pod
            model.place(pod, target)
            targets.add(target)
        model.needed |= targets
        return None

    def _why_kept(self, node: core.Node) -> str:
        """Returns the reason why a node must be kept even if it is idle, or ""."""
        if self._cluster.is_master(node):
            return "a master runs on it"
        if node.metadata.annotations.get(SCALE_DOWN_DISABLED) == "true":
            return f"it has the annotation {SCALE_DOWN_DISABLED}"
        volume_by_node, with_affinity = self._volumes
        dependent = (name_of(each) for each in with_affinity if self._depends_on(each, node))
        if volume := volume_by_node.get(name_of(node)) or next(dependent, ""):
            return f"it has the data of persistentvolume {volume}"
        for pod in self._model.pods_on(name_of(node)):
            if is_deleting(pod):
                continue
            if why := self._why_not_evictable(pod):
                return f"pod {name_of(pod)} {why}"
        return ""

    def _depends_on(self, volume: storage.PersistentVolume, node: core.Node) -> bool:
        """Whether a volume's data may be on a node's disk.

        For a volume that is not local, such as a CSI volume, that is assumed if no other node can mount it.
        """
        if not is_reachable(volume, node.metadata):
            return False
        others = (each.metadata for each in self._cluster.nodes if name_of(each) != name_of(node))
        return _is_local(volume) or not any(is_reachable(volume, each) for each in others)

    def _why_not_evictable(self, pod: core.Pod) -> str:
        """Returns why a pod must not be evicted, as the rest of a sentence about the pod, or ""."""
        safe_to_evict = pod.metadata.annotations.get(SAFE_TO_EVICT)
        owner = owner_of(pod)
        if is_daemon(pod) or mirrored_hash(pod):
            return ""
        if safe_to_evict == "false":
            return f'has the annotation {SAFE_TO_EVICT}: "false"'
        workload = self._cluster.owners.get(owner.uid) if owner else None
        if workload is not None and workload.spec.template.spec.nodeName:
            # The pod template sets nodeName, so a replacement would run on the same node.
            return "names its node"
        if safe_to_evict == "true":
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
            is_on_disk = source.HasField("emptyDir") and not source.emptyDir.medium
            if (is_on_disk or source.HasField("hostPath")) and volume.name not in safe:
                return f'has files on the node, in its volume "{volume.name}"'
        return ""

    def _why_budget_blocks(self, node: core.Node) -> str:
        """Returns a message if a PodDisruptionBudget forbids evicting one of the node's pods, or ""."""
        # Budgets do not protect pods that are pending, finished or being deleted.
        for pod in filter(is_protected, self._movable(node)):
            for budget in self._budgets_of(pod):
                if budget.status.disruptionsAllowed < 1:
                    return f"budget {name_of(budget)} allows no disruption"
        return ""

    def _budgets_of(self, pod: core.Pod) -> list[policy.PodDisruptionBudget]:
        return [each for each in self._budgets.get(pod.metadata.namespace, ()) if selected_pods(each, [pod])]

    def _workload(self, uid: str) -> Workload | None:
        """Returns the pod controller with this uid, such as a ReplicaSet, together with its pods."""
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
        """The volumes that may prevent a node's removal, in two parts.

        The built-in storage keeps a volume on one node's disk and may copy it to others. The first part maps
        the name of each such node to the name of one of its volumes, for the message.

        The second part lists the other volumes that have a node affinity. Volumes with the same affinity and
        the same `_is_local` depend on the same nodes, so only one of them is listed.
        """
        volume_by_node = {}
        by_affinity = {}
        for volume in self._cluster.volumes:
            if nodes_with_data := volumes.holders(volume):
                volume_by_node.update(dict.fromkeys(nodes_with_data, name_of(volume)))
            elif volume.spec.HasField("nodeAffinity"):
                by_affinity[volume.spec.nodeAffinity.SerializeToString(), _is_local(volume)] = volume
        return volume_by_node, list(by_affinity.values())


def _is_local(volume: storage.PersistentVolume) -> bool:
    source = volume.spec.persistentVolumeSource
    return bool(volumes.data_path(volume)) or source.HasField("hostPath")
