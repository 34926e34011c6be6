"""The scheduler's representation of nodes.

A NodeView corresponds to kube-scheduler's NodeInfo. NumberedNodes gives each node its number in a NodeSet. It
also caches "partitions": groupings of all nodes by the result of a function, such as a label's value or a
filter's verdict. The nodes with the same result form a "class". Plugins use partitions to avoid evaluating
every node for every pod.
"""

from collections import Counter, OrderedDict
from collections.abc import Callable, Hashable, Iterable, Mapping
from copy import copy
from dataclasses import dataclass
from typing import Any, Final, TypeVar

from orchestra.control.scheduling.model.node_sets import ChangeLog, NodesByValue, NodeSet, toggle_nodes
from orchestra.control.scheduling.model.pod_shape import PodShape, Taint
from orchestra.control.scheduling.model.work_budget import WorkBudget
from orchestra.objects.pods.isolation import cdi_devices_of
from orchestra.objects.pods.network import gives_pods_addresses, why_no_policies
from orchestra.objects.pods.resources import amounts_of
from orchestra.objects.volumes.drbd_support import why_unsupported
from orchestra.pb import core

K = TypeVar("K", bound=Hashable)

# The pod capacity of a node that reports none. It is the kubelet's default.
DEFAULT_PODS_ALLOWED: Final = 110
# This many partitions are cached. The least recently used one is dropped.
PARTITIONS_KEPT: Final = 1024


class NodeView:
    """One node, its resources, and what its pods request of them."""

    __slots__ = (
        "allocatable",
        "bit",
        "cdi_devices",
        "features",
        "has_pod_network",
        "host_ports",
        "images",
        "labels",
        "name",
        "number",
        "pod_count",
        "pods_allowed",
        "ready",
        "requested",
        "scored_cpu_millis",
        "scored_memory_bytes",
        "taints",
        "unschedulable",
        "why_no_mirrors",
        "why_no_policies",
    )

    def __init__(self, name: str, number: int = 0) -> None:
        self.name = name
        self.number = number
        # The NodeSet that contains only this node.
        self.bit: NodeSet = 1 << number
        self.labels: Mapping[str, str] = {}
        self.cdi_devices: frozenset[str] = frozenset()
        self.features = frozenset[str]()
        self.taints: tuple[Taint, ...] = ()
        self.unschedulable = False
        self.ready = False
        # Whether pods get IP addresses of their own on this node, instead of sharing the host's network.
        self.has_pod_network = False
        # Why the node cannot enforce NetworkPolicies, or "" if it can.
        self.why_no_policies = ""
        # Why the node cannot hold a copy of a mirrored volume, or "" if it can.
        self.why_no_mirrors = ""
        # The sizes in bytes of the node's images, by each name of an image.
        self.images: dict[str, int] = {}
        # By resource, without "pods". Here and in `requested`, cpu is in millicores and memory in bytes.
        self.allocatable: dict[str, int] = {}
        self.pods_allowed = DEFAULT_PODS_ALLOWED
        # The sum of the requests of the node's pods.
        self.requested: Counter[str] = Counter()
        # The requests as score plugins count them: a pod without a request counts with a default amount.
        self.scored_cpu_millis = 0
        self.scored_memory_bytes = 0
        self.pod_count = 0
        # The number of pods that use each (protocol, host IP, port).
        self.host_ports: Counter[tuple[str, str, int]] = Counter()

    def update(self, node: core.Node) -> bool:
        """Updates the view from a Node object. Returns whether anything has changed that filters read."""
        before = self._fields_read_by_filters()
        self.allocatable = amounts_of(node.status.allocatable)
        self.pods_allowed = self.allocatable.pop("pods", DEFAULT_PODS_ALLOWED)
        self.labels = dict(node.metadata.labels)
        self.cdi_devices = cdi_devices_of(node)
        self.features = frozenset(node.status.declaredFeatures)
        self.taints = tuple(Taint(t.key, t.value, t.effect) for t in node.spec.taints)
        self.unschedulable = node.spec.unschedulable
        self.ready = any(c.type == "Ready" and c.status == "True" for c in node.status.conditions)
        self.has_pod_network = gives_pods_addresses(node)
        self.why_no_policies = why_no_policies(node)
        self.why_no_mirrors = why_unsupported(node)
        self.images = {name: each.sizeBytes for each in node.status.images for name in each.names}
        return self._fields_read_by_filters() != before

    def _fields_read_by_filters(self) -> tuple[object, ...]:
        """Returns those of the filter plugins' inputs that come from the Node object."""
        network = self.has_pod_network, self.why_no_policies
        return (
            self.labels,
            self.cdi_devices,
            self.features,
            self.taints,
            self.unschedulable,
            self.ready,
            self.allocatable,
            self.pods_allowed,
            network,
            self.why_no_mirrors,
        )

    def copy(self) -> "NodeView":
        """Returns a copy on which pods can be added and removed for a dry run."""
        duplicate = copy(self)
        duplicate.requested = self.requested.copy()
        duplicate.host_ports = self.host_ports.copy()
        return duplicate

    def count_pod(self, shape: PodShape, sign: int) -> None:
        """Adds (sign 1) or removes (sign -1) a pod."""
        for resource, amount in shape.requests:
            self.requested[resource] += sign * amount
        self.scored_cpu_millis += sign * shape.scored_cpu_millis
        self.scored_memory_bytes += sign * shape.scored_memory_bytes
        self.pod_count += sign
        for port in shape.host_ports:
            self.host_ports[port] += sign
            if self.host_ports[port] <= 0:
                del self.host_ports[port]

    @property
    def free_percent(self) -> int:
        """The mean of the percentages of cpu and of memory that pods have not requested, from 0 to 100."""
        cpu = self.allocatable.get("cpu") or 1
        memory = self.allocatable.get("memory") or 1
        free_cpu = max(0, cpu - self.scored_cpu_millis)
        free_memory = max(0, memory - self.scored_memory_bytes)
        return 50 * (free_cpu * memory + free_memory * cpu) // (cpu * memory)


@dataclass(slots=True)
class _Partition:
    """One cached result of `NumberedNodes.partition`."""

    # The nodes of each class, by the value that `class_of` returns for them.
    classes: dict[Any, NodeSet]
    # What `class_of` has returned for each node, by the node's number.
    values: list[Any]
    # How far the partition has read the log of changed nodes, `NumberedNodes._changes`.
    position: int
    # The numbers of the nodes still to be classified. Some remain if `partition` ran out of its CPU budget.
    unclassified: list[int]


# In `_Partition.values`, marks a number that no node has, or whose node is not classified yet.
_ABSENT: Final = object()


class NumberedNodes:
    """Gives each node a number, and caches partitions of the nodes by the fields of their Node objects."""

    def __init__(self) -> None:
        self.by_name: dict[str, NodeView] = {}
        # None stands for a number that is free.
        self.by_number: list[NodeView | None] = []
        self.all: NodeSet = 0
        # Which nodes have each image: {image name: {size in bytes: the nodes that report this size}}.
        self.images: dict[str, NodesByValue] = {}
        self.work_budget = WorkBudget()
        # The numbers of the nodes that were added, removed or updated. Changes of a node's pods are left out.
        self._changes = ChangeLog()
        self._partitions: OrderedDict[Hashable, _Partition] = OrderedDict()

    def add(self, name: str) -> NodeView:
        """Adds a node under the lowest free number."""
        # Finds the lowest bit that is not set.
        number = (~self.all & (self.all + 1)).bit_length() - 1
        node = self.by_name[name] = NodeView(name, number)
        self.by_number[number : number + 1] = [node]
        self.all |= node.bit
        self._changes.record(number)
        return node

    def update(self, node: NodeView, node_object: core.Node) -> bool:
        """Updates a node from its Node object. Returns whether anything has changed that filters read."""
        images = node.images
        has_changed = node.update(node_object)
        self._toggle_images(node, images.items() ^ node.images.items())
        if has_changed:
            self._changes.record(node.number)
        return has_changed

    def remove(self, node: NodeView) -> None:
        """Removes a node, and frees its number."""
        del self.by_name[node.name]
        self.by_number[node.number] = None
        self.all ^= node.bit
        self._toggle_images(node, node.images.items())
        self._changes.record(node.number)

    def _toggle_images(self, node: NodeView, images: Iterable[tuple[str, int]]) -> None:
        """Adds the node to `self.images` for each (name, size), or removes it if it is there already."""
        for name, size in images:
            toggle_nodes(self.images.setdefault(name, {}), size, node.bit)
            if not self.images[name]:
                del self.images[name]

    def __getitem__(self, number: int) -> NodeView:
        node = self.by_number[number]
        assert node is not None
        return node

    def partition(self, key: Hashable, class_of: Callable[[NodeView], K]) -> dict[K, NodeSet]:
        """Groups all nodes by their result of `class_of`. The caller must not change the returned dict.

        The dict is cached under `key`, so `class_of` is called once for each node, and later only for nodes
        that have changed. `class_of` must not depend on a node's pods or images, and `key` must include
        everything that it depends on besides the node.

        Raises: DecisionPaused if the work budget runs out. The next call continues the work.
        """
        cached = self._partitions.get(key)
        position = self._changes.position
        if cached is not None:
            self._partitions.move_to_end(key)
            if cached.position == position and not cached.unclassified:
                return cached.classes
        # If the log has dropped entries that the partition has not read yet, the partition is rebuilt.
        changed = None if cached is None else self._changes.changed_since(cached.position)
        if cached is None or changed is None:
            cached = self._partitions[key] = _Partition({}, [], position, [])
            if len(self._partitions) > PARTITIONS_KEPT:
                self._partitions.popitem(last=False)
        cached.position = position
        classes = cached.classes
        values = cached.values
        values += [_ABSENT] * (len(self.by_number) - len(values))
        cached.unclassified += reversed(range(len(values))) if changed is None else changed
        while cached.unclassified:
            number = cached.unclassified.pop()
            if values[number] is not _ABSENT:
                toggle_nodes(classes, values[number], 1 << number)
                values[number] = _ABSENT
            if (node := self.by_number[number]) is not None:
                value = values[number] = class_of(node)
                classes[value] = classes.get(value, 0) | node.bit
                self.work_budget.spend(5)
        return classes

    def domains(self, label: str) -> dict[str | None, NodeSet]:
        """Returns the topology domains of a label: the nodes by its value, under None if they lack it."""
        return self.partition(("label", label), lambda node: node.labels.get(label))

    def with_label(self, label: str) -> NodeSet:
        """Returns the nodes that have a label."""
        return self.all ^ self.domains(label).get(None, 0)
