"""The input and the output of the node autoscaler's planning, and the simulated cluster on which it works.

The scheduler's `PodShape` and `shape_of` are unrelated to a `NodeShape`. A pod is *movable* unless it is a
DaemonSet's pod or a static pod.
"""

from collections import Counter
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING

from orchestra.control.controllers.node.plans.lifecycle import UNSCHEDULABLE_TAINT
from orchestra.control.home.applications import Standing
from orchestra.control.scheduling.algorithm.cycle import SchedulingCycle
from orchestra.control.scheduling.model.cluster_view import ClusterView
from orchestra.control.scheduling.model.pod_shape import PodShape, shape_of
from orchestra.control.scheduling.plugins.home import kept_at_home
from orchestra.control.scheduling.volume_constraints import PodClaims, VolumeNeeds
from orchestra.features.node_autoscaler.shapes import NodeShape, shape_name
from orchestra.features.node_autoscaler.state import ShapeRecord
from orchestra.objects.copying import copy_of
from orchestra.objects.kinds import ApiObject, name_of
from orchestra.objects.pods.phases import FINISHED
from orchestra.objects.pods.resources import may_need_claims
from orchestra.objects.pods.static_pods import mirrored_hash
from orchestra.objects.traffic.selecting import PolicySelections
from orchestra.objects.volumes import claim_names
from orchestra.objects.workloads.replacements import is_daemon, owner_of
from orchestra.pb import apps, core, networking, policy, storage

if TYPE_CHECKING:
    from orchestra.control.scheduling.devices.simulation import SimulatedDevices
    from orchestra.objects.kinds.families import ScalableObject


@dataclass(frozen=True, slots=True)
class ScalingInput:
    """The state of the cluster from which one plan is made."""

    # The time, in seconds since the epoch.
    now: int
    # The shapes, in the administrator's order of preference.
    shapes: Sequence[NodeShape]
    nodes: Sequence[core.Node]
    # All pods. It may be an iterator, since it is read only once.
    pods: Iterable[core.Pod]
    # How long to wait for a drain to finish, and for the provider to remove a node.
    timeout_seconds: float = 600
    # By shape name: the ordered nodes that are not usable yet, and the provider's recent failures.
    records: Mapping[str, ShapeRecord] = field(default_factory=dict)
    # The names of the nodes that the last plan found unneeded.
    unneeded: Collection[str] = ()
    # Those nodes in `unneeded` that have been unneeded for long enough to be drained.
    overdue: Collection[str] = ()
    # Counts the plans, so that successive plans examine different nodes of a large cluster.
    plan_number: int = 0
    # Whether a node's machine also runs a master.
    is_master: Callable[[core.Node], bool] = lambda node: False
    daemon_sets: Sequence[apps.DaemonSet] = ()
    # ReplicaSets, ReplicationControllers and StatefulSets, by uid.
    owners: "Mapping[str, ScalableObject]" = field(default_factory=dict)
    budgets: Sequence[policy.PodDisruptionBudget] = ()
    volumes: Sequence[storage.PersistentVolume] = ()
    namespaces: Sequence[core.Namespace] = ()
    policies: Sequence[networking.NetworkPolicy] = ()
    # With None, PersistentVolumeClaims are ignored.
    claims: Callable[[ClusterView], PodClaims] | None = None
    # Returns whether a pod stays at home.
    standing: Callable[[core.Pod], Standing] | None = None
    # Returns the objects of dynamic resource allocation. It is called only if a pod has ResourceClaims.
    device_objects: Callable[[], Iterable[ApiObject]] = tuple

    def record(self, shape: NodeShape) -> ShapeRecord:
        """Returns the record of a shape, which is empty before its first order."""
        return self.records.get(shape.name, ShapeRecord())


@dataclass(slots=True)
class ScalingPlan:
    """The node autoscaler's decisions. Shapes and nodes are given by name."""

    # By shape: how many nodes to order.
    add: dict[str, int] = field(default_factory=dict)
    # By shape: the pending pods for which these nodes are ordered.
    triggering_pods: dict[str, list[core.Pod]] = field(default_factory=dict)
    # The pending pods for which no node can be ordered, each with the reason.
    unplaceable: list[tuple[core.Pod, str]] = field(default_factory=list)
    # The nodes whose pods fit elsewhere.
    unneeded: set[str] = field(default_factory=set)
    # The nodes that must stay even if they are idle, each with the reason, such as a local volume's data. The
    # controller reports the reason in an Event.
    kept: dict[str, str] = field(default_factory=dict)
    # By node: the stage that its removal has now reached, and the reason. The stage "" cancels the removal.
    stages: dict[str, tuple[str, str]] = field(default_factory=dict)
    # The pods to evict from draining nodes.
    evict: list[core.Pod] = field(default_factory=list)
    # By shape: the drained nodes that the provider may now remove.
    drained: dict[str, list[str]] = field(default_factory=dict)
    # The Node objects to delete, because the provider has removed their machines.
    delete: list[str] = field(default_factory=list)
    # One plan examines only some nodes for removal. This is how many successive plans it takes to examine all
    # of them, and so how many plans the controller makes after a change in the cluster.
    rounds: int = 1


def _is_movable(pod: core.Pod) -> bool:
    return not is_daemon(pod) and not mirrored_hash(pod)


class ClusterModel:
    """A simulated cluster, in which pods are placed with the scheduler's own filters and scores."""

    def __init__(self, cluster: ScalingInput) -> None:
        self.view = ClusterView()
        self.cycle = SchedulingCycle(self.view)
        self.nodes = {name_of(node): node for node in cluster.nodes}
        # The nodes in `view` that do not exist yet.
        self.new_nodes: dict[str, core.Node] = {}
        # The nodes of each shape, sorted by name.
        self.nodes_by_shape: dict[str, list[core.Node]] = {shape.name: [] for shape in cluster.shapes}
        # The unfinished pods of each node, and the pods of each controller by its uid. They are kept encoded,
        # which takes a fifth of the memory.
        self._on_node: dict[str, list[bytes]] = {}
        self._of_owner: dict[str, list[bytes]] = {}
        # The number of movable pods on each node.
        self.movable_count: Counter[str] = Counter()
        # The nodes that must not be removed, because the plan counts on them for pods that do not run there
        # yet. `fill` adds each pending pod's nominatedNodeName, and the callers of `place` add the nodes that
        # they choose.
        self.needed: set[str] = set()
        self._cluster = cluster
        # A pod that a NetworkPolicy selects needs a node that can enforce it, which not all nodes can.
        self._selections = PolicySelections(cluster.policies)
        self._claims = cluster.claims(self.view) if cluster.claims else None
        # The devices and their ResourceClaims. None unless a pod has such a claim.
        self.devices: SimulatedDevices | None = None

    def fill(self) -> Iterator[None]:
        """Loads the nodes and their pods. It yields often, so that the caller can run other tasks."""
        for namespace in self._cluster.namespaces:
            self.view.set_namespace(namespace.metadata.name, dict(namespace.metadata.labels))
        for node in self._cluster.nodes:
            self.view.set_node(node)
            yield
        for name in sorted(self.nodes):
            nodes_of_shape = self.nodes_by_shape.get(shape_name(self.nodes[name]))
            if nodes_of_shape is not None:
                nodes_of_shape.append(self.nodes[name])
            yield
        for pod in self._cluster.pods:
            if self.devices is None and may_need_claims(pod):
                from orchestra.control.scheduling.devices import simulation

                self.devices = simulation.SimulatedDevices(self._cluster.device_objects())
            encoded = pod.SerializeToString()
            if owner := owner_of(pod):
                self._of_owner.setdefault(owner.uid, []).append(encoded)
            if pod.status.phase not in FINISHED:
                self._on_node.setdefault(pod.spec.nodeName, []).append(encoded)
                if _is_movable(pod):
                    self.movable_count[pod.spec.nodeName] += 1
                if node_name := pod.spec.nodeName or pod.status.nominatedNodeName:
                    self.view.place(pod.metadata.uid, node_name, shape_of(pod))
                    if not pod.spec.nodeName:
                        self.needed.add(node_name)
            yield

    def pods_on(self, node: str) -> Iterator[core.Pod]:
        """Yields the unfinished pods of a node. For the name "", it yields the unscheduled pods."""
        return map(core.Pod.FromString, self._on_node.get(node, ()))

    def pods_of(self, owner: str) -> list[core.Pod]:
        """Returns the pods of the controller with this uid."""
        return list(map(core.Pod.FromString, self._of_owner.get(owner, ())))

    def movable_pods(self, node: str) -> list[core.Pod]:
        """Returns a node's unfinished pods, without DaemonSets' pods and static pods."""
        return list(filter(_is_movable, self.pods_on(node)))

    def requirements_of(self, pod: core.Pod) -> tuple[PodShape, str]:
        """Returns what a pod requires of a node, and the reason if its claims rule out all nodes, or ""."""
        pod_shape = shape_of(pod, self._selections.first_of(pod))
        needs = self._claims.needs(pod) if self._claims and claim_names(pod) else VolumeNeeds()
        if needs.nodes:
            pod_shape = replace(pod_shape, claim_constraints=tuple(needs.nodes))
        standing = self._cluster.standing and self._cluster.standing(pod)
        if standing and standing.stays_at_home:
            pod_shape = kept_at_home(pod_shape, pod, standing, self.nodes | self.new_nodes)
        if self.devices is None or not may_need_claims(pod) or needs.obstacle:
            return pod_shape, needs.obstacle
        of_devices = self.devices.needs(self.cycle, pod, pod_shape)
        if of_devices.is_partial:
            # A node that was not searched may fit, so that ordering another would be a waste.
            return pod_shape, "the search for its devices takes too long"
        return of_devices.constrain(pod_shape), of_devices.obstacle

    def choose(self, pod: core.Pod) -> str | None:
        """Returns the node that the scheduler would choose for a pod, or None."""
        pod_shape, obstacle = self.requirements_of(pod)
        return None if obstacle else self.cycle.choose(pod_shape).node

    def rejection_reason(self, pod: core.Pod, node: str) -> str:
        """Returns the reason why a pod does not fit a node, or "" if it fits."""
        pod_shape, obstacle = self.requirements_of(pod)
        return obstacle or self.cycle.rejection_reason(pod_shape, self.view.nodes[node]) or ""

    def place(self, pod: core.Pod, node: str) -> None:
        self.view.place(pod.metadata.uid, node, shape_of(pod))
        if self.devices is not None and may_need_claims(pod):
            self.devices.place(self.cycle, pod, node)

    def release(self, pod: core.Pod) -> None:
        """Takes a pod off its node, and frees its devices."""
        self.view.release(pod.metadata.uid)
        if self.devices is not None and may_need_claims(pod):
            self.devices.release(pod)

    def set_cordon(self, name: str, *, is_cordoned: bool) -> None:
        """Cordons or uncordons one of the cluster's existing nodes, in the model only."""
        node = copy_of(self.nodes[name])
        node.spec.unschedulable = is_cordoned
        # The taint only mirrors `spec.unschedulable`, and would keep pods off a node that is uncordoned here.
        for taint in [each for each in node.spec.taints if each.key == UNSCHEDULABLE_TAINT]:
            node.spec.taints.remove(taint)
        self.view.set_node(node)
