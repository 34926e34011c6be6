"""The state that the scheduler decides on: nodes with their used resources, and the shapes of pods.

The Scheduler updates its ClusterView, and plugins read it. Every change of a node gives it a new version.
Changes that can make a node better are also recorded in order, so that a Cycle scores only these nodes again.
A placed pod makes its node worse, which the Cycle notices by the version.
"""

from collections import Counter
from collections.abc import Iterable, Mapping
from copy import copy
from dataclasses import dataclass, field
from functools import lru_cache
from heapq import heappop, heappush
from typing import TypeVar

from orchestra.objects.pods.images import images_of
from orchestra.objects.pods.isolation import needs, why_own_network
from orchestra.objects.pods.network import gives_addresses, why_no_policies
from orchestra.objects.pods.resources import amounts_of, pod_amounts
from orchestra.pb import core

SCHEDULER_NAME = "default-scheduler"
# Requests that scores assume for a pod without requests, so that such pods spread too.
# Source: Kubernetes' DefaultMilliCPURequest and DefaultMemoryRequest.
DEFAULT_CPU_MILLIS = 100
DEFAULT_MEMORY_BYTES = 200 * 1024 * 1024
PODS_ALLOWED = 110
# The address of a hostPort without hostIP. It conflicts with every address.
ANY_ADDRESS = "0.0.0.0"

K = TypeVar("K")

# At least this many changes are kept. A Cycle that is further behind scores all nodes again.
CHANGES_KEPT = 20_000


@dataclass(frozen=True, slots=True)
class Taint:
    """One taint of a node."""

    key: str
    value: str
    effect: str


@dataclass(frozen=True, slots=True)
class Toleration:
    """One toleration of a pod. An empty key tolerates every key, an empty effect every effect."""

    key: str
    exists: bool
    value: str
    effect: str

    def tolerates(self, taint: Taint) -> bool:
        """Whether this toleration matches the taint. Source: Kubernetes' Toleration.ToleratesTaint."""
        if self.effect and self.effect != taint.effect:
            return False
        if self.key and self.key != taint.key:
            return False
        return self.exists or self.value == taint.value


@dataclass(frozen=True, slots=True)
class PodShape:
    """Everything about a pod that scheduling depends on. Pods of one template have equal shapes.

    requests: (resource, amount), cpu in millicores, everything else in units.
    scored_*: the requests for scores, with a default for pods without requests.
    host_ports: (protocol, address, port). owner: the uid of the controller.
    isolation: what the pod needs of the node's runtime. needs_pod_network: for what, or "".
    policy: the name of a NetworkPolicy that selects the pod, or "". Only a pod to be placed needs it.
    volume_nodes: for each need of its claims, the nodes that meet it, and why the others do not.
    """

    requests: tuple[tuple[str, int], ...] = ()
    scored_cpu_millis: int = DEFAULT_CPU_MILLIS
    scored_memory_bytes: int = DEFAULT_MEMORY_BYTES
    node_selector: tuple[tuple[str, str], ...] = ()
    tolerations: tuple[Toleration, ...] = ()
    host_ports: tuple[tuple[str, str, int], ...] = ()
    owner: str = ""
    isolation: tuple[str, ...] = ()
    needs_pod_network: str = ""
    policy: str = ""
    images: tuple[str, ...] = ()
    volume_nodes: tuple[tuple[frozenset[str], str], ...] = ()
    affinity_bytes: bytes = b""
    affinity: core.NodeAffinity | None = field(default=None, compare=False, hash=False)

    def tolerates(self, taint: Taint) -> bool:
        """Whether the pod tolerates the taint."""
        return any(toleration.tolerates(taint) for toleration in self.tolerations)


# Pods that request or limit resources tolerate memory pressure. Source: Kubernetes, "Taints and Tolerations".
_MEMORY_PRESSURE = Toleration("node.kubernetes.io/memory-pressure", True, "", "NoSchedule")


def _requests(pod: core.Pod) -> dict[str, int]:
    """The pod's requests. After a resize that its node can never grant, the allocated resources."""
    refused = any(c.type == "PodResizePending" and c.reason == "Infeasible" for c in pod.status.conditions)
    if not refused:
        return pod_amounts(pod.spec)
    spec = core.PodSpec()
    spec.CopyFrom(pod.spec)
    allocated = {status.name: status.allocatedResources for status in pod.status.containerStatuses}
    for container in spec.containers:
        if container.name in allocated:
            container.resources.ClearField("requests")
            for name, quantity in allocated[container.name].items():
                container.resources.requests[name].CopyFrom(quantity)
    return pod_amounts(spec)


# Every pod has the two default ones.
_toleration = lru_cache(64)(Toleration)


def shape_of(pod: core.Pod, policy: str = "") -> PodShape:
    """The shape of a pod that `policy` selects."""
    requests = _requests(pod)
    owners = [reference.uid for reference in pod.metadata.ownerReferences if reference.controller]
    affinity = pod.spec.affinity.nodeAffinity if pod.spec.affinity.HasField("nodeAffinity") else None
    return PodShape(
        requests=tuple(sorted((name, amount) for name, amount in requests.items() if amount)),
        scored_cpu_millis=requests.get("cpu") or DEFAULT_CPU_MILLIS,
        scored_memory_bytes=requests.get("memory") or DEFAULT_MEMORY_BYTES,
        node_selector=tuple(sorted(pod.spec.nodeSelector.items())),
        tolerations=(
            *[_toleration(t.key, t.operator == "Exists", t.value, t.effect) for t in pod.spec.tolerations[:]],
            *(() if pod.status.qosClass in ("", "BestEffort") else (_MEMORY_PRESSURE,)),
        ),
        host_ports=tuple(
            (port.protocol or "TCP", port.hostIP or ANY_ADDRESS, port.hostPort)
            for container in pod.spec.containers
            for port in container.ports
            if port.hostPort
        ),
        owner=owners[0] if owners else "",
        isolation=needs(pod),
        needs_pod_network=why_own_network(pod),
        policy=policy,
        images=tuple(images_of(pod.spec)),
        affinity_bytes=affinity.SerializeToString(deterministic=True) if affinity is not None else b"",
        affinity=affinity,
    )


class NodeView:
    """One node, its resources, and what its pods request of them."""

    __slots__ = (
        "allocatable",
        "failures",
        "has_pod_network",
        "host_ports",
        "images",
        "labels",
        "name",
        "owners",
        "pod_count",
        "pods_allowed",
        "ready",
        "requested",
        "scored_cpu_millis",
        "scored_memory_bytes",
        "taints",
        "unschedulable",
        "version",
        "why_no_policies",
    )

    def __init__(self, name: str) -> None:
        self.name = name
        self.labels: Mapping[str, str] = {}
        self.taints: tuple[Taint, ...] = ()
        self.unschedulable = False
        self.ready = False
        self.has_pod_network = False
        self.why_no_policies = ""
        # Sizes in bytes, by each name of an image.
        self.images: dict[str, int] = {}
        self.allocatable: dict[str, int] = {}
        self.pods_allowed = PODS_ALLOWED
        self.requested: Counter[str] = Counter()
        self.scored_cpu_millis = 0
        self.scored_memory_bytes = 0
        self.pod_count = 0
        self.owners: Counter[str] = Counter()
        self.host_ports: Counter[tuple[str, str, int]] = Counter()
        # Owner uid -> until when a failure of one of its pods on this node counts.
        self.failures: dict[str, int] = {}
        self.version = 0

    def update(self, node: core.Node) -> bool:
        """Updates the view from a Node object. Returns whether anything has changed."""
        allocatable = amounts_of(node.status.allocatable)
        pods_allowed = allocatable.pop("pods", PODS_ALLOWED)
        values = (
            dict(node.metadata.labels),
            tuple(Taint(t.key, t.value, t.effect) for t in node.spec.taints),
            node.spec.unschedulable,
            any(c.type == "Ready" and c.status == "True" for c in node.status.conditions),
            allocatable,
            pods_allowed,
        )
        network = gives_addresses(node), why_no_policies(node)
        images = {name: each.sizeBytes for each in node.status.images for name in each.names}
        if (*network, images) == (self.has_pod_network, self.why_no_policies, self.images) and values == (
            self.labels, self.taints, self.unschedulable, self.ready, self.allocatable, self.pods_allowed,
        ):  # fmt: skip
            return False
        self.labels, self.taints, self.unschedulable, self.ready, self.allocatable, self.pods_allowed = values
        (self.has_pod_network, self.why_no_policies), self.images = network, images
        return True

    def copy(self) -> "NodeView":
        """A view on which pods can be added and removed for a trial."""
        trial = copy(self)
        trial.requested, trial.owners = self.requested.copy(), self.owners.copy()
        trial.host_ports = self.host_ports.copy()
        return trial

    def count_pod(self, shape: PodShape, sign: int) -> None:
        """Adds (sign 1) or removes (sign -1) a pod."""
        for resource, amount in shape.requests:
            self.requested[resource] += sign * amount
        self.scored_cpu_millis += sign * shape.scored_cpu_millis
        self.scored_memory_bytes += sign * shape.scored_memory_bytes
        self.pod_count += sign
        if shape.owner:
            _count(self.owners, shape.owner, sign)
        for port in shape.host_ports:
            _count(self.host_ports, port, sign)


def _count(counter: Counter[K], key: K, sign: int) -> None:
    counter[key] += sign
    if counter[key] <= 0:
        del counter[key]


class ClusterView:
    """All nodes, and the node of each pod that uses resources.

    A pod counts from the decision for a node, before it is bound, until it is finished or gone.
    """

    def __init__(self) -> None:
        self.nodes: dict[str, NodeView] = {}
        self.changes: list[str] = []
        self.changes_dropped = 0
        self._versions = 0
        self._placed: dict[str, tuple[str, PodShape]] = {}
        # Pods whose node does not exist (yet).
        self._without_node: dict[str, tuple[str, PodShape]] = {}
        self._failures: list[tuple[int, str, str]] = []

    def set_node(self, node: core.Node) -> bool:
        """Adds or updates a node. Returns whether scheduling may have another result now."""
        name = node.metadata.name
        view = self.nodes.get(name)
        if view is not None:
            changed = view.update(node)
        else:
            changed = True
            view = self.nodes[name] = NodeView(name)
            view.update(node)
            for uid, (where, shape) in list(self._without_node.items()):
                if where == name:
                    del self._without_node[uid]
                    self._placed[uid] = (name, shape)
                    view.count_pod(shape, 1)
        if changed:
            self._record_change(view)
        return changed

    def remove_node(self, name: str) -> None:
        """Removes a node. Its pods count again if it comes back."""
        view = self.nodes.pop(name, None)
        if view is None:
            return
        for uid, (where, shape) in list(self._placed.items()):
            if where == name:
                del self._placed[uid]
                self._without_node[uid] = (where, shape)
        self._record_change(view)

    def place(self, uid: str, node: str, shape: PodShape) -> bool:
        """Places a pod on a node, or moves it there. Safe to repeat.

        Returns whether it had another node or other requests before, so that there may be room for others.
        """
        if self._placed.get(uid) == (node, shape):
            return False
        released = self.release(uid)
        view = self.nodes.get(node)
        if view is None:
            self._without_node[uid] = (node, shape)
            return released
        self._placed[uid] = (node, shape)
        view.count_pod(shape, 1)
        self._new_version(view)
        return released

    def release(self, uid: str) -> bool:
        """Removes a pod. Returns whether that makes room on a node."""
        self._without_node.pop(uid, None)
        placed = self._placed.pop(uid, None)
        if placed is None:
            return False
        node, shape = placed
        view = self.nodes[node]
        view.count_pod(shape, -1)
        self._record_change(view)
        return True

    def failed(self, node: str, owner: str, until_ns: int) -> None:
        """A pod of the owner has failed on the node. The score RecentFailures counts that until until_ns."""
        view = self.nodes.get(node)
        if view is not None and view.failures.get(owner, 0) < until_ns:
            view.failures[owner] = until_ns
            heappush(self._failures, (until_ns, node, owner))
            self._new_version(view)

    def expire_failures(self, now_ns: int) -> None:
        """Drops the failures whose time is over."""
        while self._failures and self._failures[0][0] <= now_ns:
            until_ns, node, owner = heappop(self._failures)
            view = self.nodes.get(node)
            if view is not None and view.failures.get(owner) == until_ns:
                del view.failures[owner]
                self._record_change(view)

    def placed_shape(self, uid: str) -> PodShape | None:
        """The shape with which a pod counts on its node, None if it does not."""
        placed = self._placed.get(uid)
        return placed[1] if placed else None

    def node_of(self, uid: str) -> str | None:
        """The node that a pod is placed on, None if there is none."""
        placed = self._placed.get(uid)
        return placed[0] if placed else None

    @property
    def version(self) -> int:
        """Grows with every change of any node."""
        return self._versions

    @property
    def position(self) -> int:
        """How many changes there were that can make a node better."""
        return self.changes_dropped + len(self.changes)

    def changed_since(self, position: int) -> Iterable[str] | None:
        """The nodes that may have become better since a position; None if it is too far back."""
        start = position - self.changes_dropped
        if start < 0:
            return None
        return dict.fromkeys(self.changes[start:])

    def _new_version(self, view: NodeView) -> None:
        # Unique over all nodes, so that a node that was removed and added again never repeats a version.
        self._versions += 1
        view.version = self._versions

    def _record_change(self, view: NodeView) -> None:
        """For changes that can make the node better: every Cycle scores it again."""
        self._new_version(view)
        self.changes.append(view.name)
        if len(self.changes) > 2 * CHANGES_KEPT:
            del self.changes[:CHANGES_KEPT]
            self.changes_dropped += CHANGES_KEPT
