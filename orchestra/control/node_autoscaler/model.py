"""What the plan for nodes reads, what it answers, and the copy of the cluster on which it tries pods."""

from collections import Counter
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import field, replace
from typing import TYPE_CHECKING

from orchestra.base.records import dataclass
from orchestra.control.controllers.node.plans.lifecycle import UNSCHEDULABLE_TAINT
from orchestra.control.node_autoscaler.shapes import Shape, shape_name
from orchestra.control.node_autoscaler.state import Record
from orchestra.control.scheduling.algorithm.cycle import SchedulingCycle
from orchestra.control.scheduling.model.cluster_view import ClusterView
from orchestra.control.scheduling.model.pod_shape import PodShape, shape_of
from orchestra.control.scheduling.volume_constraints import PodClaims, VolumeNeeds
from orchestra.objects.copying import copy_of
from orchestra.objects.kinds import name_of
from orchestra.objects.pods.phases import FINISHED
from orchestra.objects.pods.static_pods import mirrored_hash
from orchestra.objects.traffic.selecting import PolicySelections
from orchestra.objects.volumes import claim_names
from orchestra.objects.workloads.replacements import is_daemon, owner_of
from orchestra.pb import apps, core, networking, policy, storage

if TYPE_CHECKING:
    from orchestra.objects.kinds.families import ScalableObject


@dataclass(frozen=True, slots=True)
class Cluster:
    """The state of the cluster that the plan reads."""

    # The time, in seconds since the epoch.
    now: int
    # The shapes, in the order in which the owner prefers them.
    shapes: Sequence[Shape]
    nodes: Sequence[core.Node]
    # They are read once.
    pods: Iterable[core.Pod]
    # How long a drain or a removal may take.
    timeout_seconds: float = 600
    records: Mapping[str, Record] = field(default_factory=dict)
    # The nodes that the last plan found unneeded, and those of them that have been so for long enough.
    unneeded: Collection[str] = ()
    overdue: Collection[str] = ()
    # Counts the plans, so that each tries other nodes of a large cluster.
    turn: int = 0
    is_master: Callable[[core.Node], bool] = lambda node: False
    daemon_sets: Sequence[apps.DaemonSet] = ()
    # ReplicaSets, ReplicationControllers and StatefulSets, by uid.
    owners: "Mapping[str, ScalableObject]" = field(default_factory=dict)
    budgets: Sequence[policy.PodDisruptionBudget] = ()
    volumes: Sequence[storage.PersistentVolume] = ()
    namespaces: Sequence[core.Namespace] = ()
    policies: Sequence[networking.NetworkPolicy] = ()
    # Makes what knows the needs of claims on the nodes of a view. None if no pod has claims.
    claims: Callable[[ClusterView], PodClaims] | None = None

    def record(self, shape: Shape) -> Record:
        """Returns the record of a shape, which is empty before its first order."""
        return self.records.get(shape.name, Record())


@dataclass(slots=True)
class Plan:
    """What to do about nodes. Shapes and nodes are given by name."""

    # How many nodes of each shape to order, and for which pods.
    add: dict[str, int] = field(default_factory=dict)
    helped: dict[str, list[core.Pod]] = field(default_factory=dict)
    # The waiting pods that get no node, each with the reason.
    unhelped: list[tuple[core.Pod, str]] = field(default_factory=list)
    # The nodes whose pods fit elsewhere.
    unneeded: set[str] = field(default_factory=set)
    # The nodes that stay for another reason than their load, with that reason.
    kept: dict[str, str] = field(default_factory=dict)
    # The new stage of nodes, with the reason. The stage "" takes a node back into service.
    stages: dict[str, tuple[str, str]] = field(default_factory=dict)
    evict: list[core.Pod] = field(default_factory=list)
    # The empty nodes of each shape that the program may remove.
    drained: dict[str, list[str]] = field(default_factory=dict)
    # The Nodes whose machines the program has removed.
    gone: list[str] = field(default_factory=list)
    # How many plans it takes until every node has been tried.
    rounds: int = 1


def _is_movable(pod: core.Pod) -> bool:
    return not is_daemon(pod) and not mirrored_hash(pod)


class Model:
    """A view of the cluster in which pods are placed and nodes come and go, as the scheduler would see it."""

    def __init__(self, cluster: Cluster) -> None:
        self.view = ClusterView()
        self.cycle = SchedulingCycle(self.view)
        self.nodes = {name_of(node): node for node in cluster.nodes}
        self.of_shape: dict[str, list[core.Node]] = {shape.name: [] for shape in cluster.shapes}
        # The unfinished pods of each node, and the pods of each controller by its uid. They are kept encoded,
        # which takes a fifth of the memory.
        self._on_node: dict[str, list[bytes]] = {}
        self._of_owner: dict[str, list[bytes]] = {}
        # How many pods `movable` returns for each node.
        self.movable_count: Counter[str] = Counter()
        # The nodes on which the plan has placed a pod.
        self.needed: set[str] = set()
        self._cluster = cluster
        self._selections = PolicySelections(cluster.policies)
        self._claims = cluster.claims(self.view) if cluster.claims else None

    def fill(self) -> Iterator[None]:
        """Enters the nodes and their pods. It yields between short pieces of work."""
        for namespace in self._cluster.namespaces:
            self.view.set_namespace(namespace.metadata.name, dict(namespace.metadata.labels))
        for node in self._cluster.nodes:
            self.view.set_node(node)
            yield
        for name in sorted(self.nodes):
            self.of_shape.get(shape_name(self.nodes[name]), []).append(self.nodes[name])
            yield
        for pod in self._cluster.pods:
            encoded = pod.SerializeToString()
            if owner := owner_of(pod):
                self._of_owner.setdefault(owner.uid, []).append(encoded)
            if pod.status.phase not in FINISHED:
                self._on_node.setdefault(pod.spec.nodeName, []).append(encoded)
                self.movable_count[pod.spec.nodeName] += _is_movable(pod)
                if node_name := pod.spec.nodeName or pod.status.nominatedNodeName:
                    self.view.place(pod.metadata.uid, node_name, shape_of(pod))
                    if not pod.spec.nodeName:
                        self.needed.add(node_name)
            yield

    def pods_on(self, node: str) -> Iterator[core.Pod]:
        """Yields the unfinished pods of a node, and for "" those that have none."""
        return map(core.Pod.FromString, self._on_node.get(node, ()))

    def pods_of(self, owner: str) -> list[core.Pod]:
        """Returns the pods of the controller with this uid."""
        return list(map(core.Pod.FromString, self._of_owner.get(owner, ())))

    def movable(self, node: str) -> list[core.Pod]:
        """Returns a node's pods without those of DaemonSets and the static ones."""
        return list(filter(_is_movable, self.pods_on(node)))

    def wants(self, pod: core.Pod) -> tuple[PodShape, str]:
        """Returns what a pod asks of the present nodes, and why its claims rule out all nodes, or ""."""
        shape = shape_of(pod, self._selections.first_of(pod))
        needs = self._claims.needs(pod) if self._claims and claim_names(pod) else VolumeNeeds()
        return (replace(shape, volume_nodes=tuple(needs.nodes)) if needs.nodes else shape), needs.obstacle

    def choose(self, pod: core.Pod) -> str | None:
        """Returns the node that the scheduler would choose for a pod, or None."""
        shape, obstacle = self.wants(pod)
        return None if obstacle else self.cycle.choose(shape).node

    def refusal(self, pod: core.Pod, node: str) -> str:
        """Returns why a pod does not fit a node, or ""."""
        shape, obstacle = self.wants(pod)
        return obstacle or self.cycle.rejection_reason(shape, self.view.nodes[node]) or ""

    def place(self, pod: core.Pod, node: str) -> None:
        """Counts a pod on a node."""
        self.view.place(pod.metadata.uid, node, shape_of(pod))

    def set_cordon(self, name: str, *, is_cordoned: bool) -> None:
        """Closes a node of the cluster to new pods, or opens it."""
        node = copy_of(self.nodes[name])
        node.spec.unschedulable = is_cordoned
        for taint in [each for each in node.spec.taints if each.key == UNSCHEDULABLE_TAINT]:
            node.spec.taints.remove(taint)
        self.view.set_node(node)
