"""The state that the scheduler decides on: the nodes, and the pods that use their resources.

This corresponds to kube-scheduler's cache of NodeInfos. The scheduler keeps one ClusterView current from its
informers. Other components that simulate scheduling, such as the node autoscaler, build their own.

A pod is "placed" if it is bound to a node, or has been given a node and awaits its binding. An "owner" is the
uid of a pod's controller.
"""

from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from heapq import heappop, heappush

from orchestra.control.scheduling.model.node_sets import ChangeLog, NodesByValue, toggle_nodes
from orchestra.control.scheduling.model.nodes import NodeView, NumberedNodes
from orchestra.control.scheduling.model.pod_shape import PodShape
from orchestra.control.scheduling.model.topology_counts import TopologyIndex
from orchestra.pb import core


class ClusterView:
    """All nodes, and the node of each placed pod.

    A pod uses resources from the moment a node is chosen, before it is bound, until it finishes or is
    deleted.
    """

    def __init__(self) -> None:
        self.node_index = NumberedNodes()
        self.nodes: Mapping[str, NodeView] = self.node_index.by_name
        self.topology = TopologyIndex(self.node_index)
        # The nodes by `NodeView.free_percent`.
        self.nodes_by_free_percent: NodesByValue = {}
        # Logs a node whenever it is added or updated, or gains or loses a pod.
        self.changes = ChangeLog()
        # Logs only "openings": changes after which a node may accept a pod that it has rejected. It is the
        # same as `changes`, except that it does not log a node for gaining a pod.
        self.openings = ChangeLog()
        # Increases with every change that may affect the result of a filter.
        self.version = 0
        # The scheduler prefers nodes on which no pod of the same owner has failed recently. By owner, then
        # node name: the monotonic time in ns until which the owner's pods should avoid that node.
        self.failures: dict[str, dict[str, int]] = {}
        # A heap of (until_ns, node name, owner). It may have entries that a later failure has superseded.
        self._failure_expiries: list[tuple[int, str, str]] = []
        # By node name: the key under which the node is in `nodes_by_free_percent`.
        self._free_percent_of: dict[str, int] = {}
        # The node name of each placed pod, by uid.
        self._node_of: dict[str, str] = {}
        # By node name, then uid. It includes the pods of nodes that do not exist (yet).
        self._pods: dict[str, dict[str, PodShape]] = {}

    def set_node(self, node: core.Node) -> bool:
        """Adds or updates a node. Returns whether that may change the result of a filter."""
        name = node.metadata.name
        is_new = name not in self.nodes
        view = self.node_index.add(name) if is_new else self.nodes[name]
        taints = view.taints
        changes_domains = is_new or view.labels != dict(node.metadata.labels)
        # New labels may move the node into other topology domains. Its pods are subtracted under the old
        # labels, and added again under the new ones.
        moving = self.pods_on(name).values() if changes_domains else ()
        if not is_new:
            for shape in moving:
                self.count(view, shape, sign=-1)
        has_changed = self.node_index.update(view, node) or is_new
        if changes_domains:
            self.topology.domains_changed()
        elif view.taints != taints:
            # New taints may change which nodes a partial counter has to cover, so stop maintaining the old
            # counters.
            self.topology.drop_partial_counters()
        for shape in moving:
            self.count(view, shape, sign=1)
        if has_changed:
            self._record_change(view, is_opening=True)
        return has_changed

    def remove_node(self, name: str) -> bool:
        """Removes a node, and returns whether it existed. Its pods count again if it comes back."""
        view = self.nodes.get(name)
        if view is None:
            return False
        self.topology.domains_changed()
        for shape in self.pods_on(name).values():
            self.count(view, shape, sign=-1)
        toggle_nodes(self.nodes_by_free_percent, self._free_percent_of.pop(name), view.bit)
        self.node_index.remove(view)
        self.version += 1
        return True

    def set_namespace(self, name: str, labels: Mapping[str, str]) -> None:
        """Records the labels of a namespace, for the namespaceSelector of affinity terms."""
        if self.topology.set_namespace(name, labels):
            self.version += 1

    def place(self, uid: str, node: str, shape: PodShape) -> bool:
        """Places a pod on a node, or moves it there. Safe to repeat.

        Returns whether the pod had another node or shape before, so that resources may have been freed.
        """
        if self._node_of.get(uid) == node and self._pods[node][uid] == shape:
            return False
        released = self.release(uid)
        self._node_of[uid] = node
        self._pods.setdefault(node, {})[uid] = shape
        if (view := self.nodes.get(node)) is not None:
            self.count(view, shape, sign=1)
            self._record_change(view, is_opening=False)
        return released

    def release(self, uid: str) -> bool:
        """Removes a pod. Returns whether that frees resources on an existing node."""
        node = self._node_of.pop(uid, None)
        if node is None:
            return False
        shape = self._pods[node].pop(uid)
        if not self._pods[node]:
            del self._pods[node]
        if (view := self.nodes.get(node)) is not None:
            self.count(view, shape, sign=-1)
            self._record_change(view, is_opening=True)
        return view is not None

    def count(self, node: NodeView, shape: PodShape, sign: int) -> None:
        """Adds a pod to the node's totals and the topology counts (sign 1), or subtracts it (sign -1).

        Other classes may call this for a dry run, such as "would the pod fit without that one?", and must
        undo it afterwards. The change is not recorded in `changes`, so caches do not see it. During a dry
        run, callers may therefore test a single node (`SchedulingCycle.rejection_reason`), but must not call
        `SchedulingCycle.choose`, which reads the caches.
        """
        node.count_pod(shape, sign)
        self.topology.count(node, shape, sign)

    @contextmanager
    def without(self, pods: Iterable[tuple[NodeView, PodShape]]) -> Iterator[None]:
        """Subtracts placed pods for the duration of a dry run. See `count`."""
        pods = list(pods)
        for node, shape in pods:
            self.count(node, shape, sign=-1)
        try:
            yield
        finally:
            for node, shape in pods:
                self.count(node, shape, sign=1)

    def record_failure(self, node: str, owner: str, until_ns: int) -> None:
        """Records in `failures` that a pod of the owner has failed on the node."""
        if self.failures.get(owner, {}).get(node, 0) < until_ns:
            self.failures.setdefault(owner, {})[node] = until_ns
            heappush(self._failure_expiries, (until_ns, node, owner))

    def expire_failures(self, now_ns: int) -> None:
        """Drops the recorded failures that have expired."""
        while self._failure_expiries and self._failure_expiries[0][0] <= now_ns:
            until_ns, node, owner = heappop(self._failure_expiries)
            if self.failures[owner][node] == until_ns:
                del self.failures[owner][node]
                if not self.failures[owner]:
                    del self.failures[owner]

    def pods_on(self, node: str) -> Mapping[str, PodShape]:
        """Returns the pods that are placed on a node, by uid."""
        return self._pods.get(node, {})

    def placed_shape(self, uid: str) -> PodShape | None:
        """Returns the shape of a placed pod, or None if the pod is not placed on an existing node."""
        node = self.node_of(uid)
        return None if node is None else self._pods[node][uid]

    def node_of(self, uid: str) -> str | None:
        """Returns the name of a pod's node, or None if the pod is not placed on an existing node."""
        node = self._node_of.get(uid)
        return node if node in self.nodes else None

    def _record_change(self, node: NodeView, *, is_opening: bool) -> None:
        self.version += 1
        self.changes.record(node.number)
        if is_opening:
            self.openings.record(node.number)
        before = self._free_percent_of.get(node.name)
        after = node.free_percent
        if before != after:
            if before is not None:
                toggle_nodes(self.nodes_by_free_percent, before, node.bit)
            toggle_nodes(self.nodes_by_free_percent, after, node.bit)
            self._free_percent_of[node.name] = after
