"""The state that the scheduler decides on: the nodes, and the pods that use their room.

The Scheduler updates its ClusterView, and plugins read it.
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
    """All nodes, and the node of each pod that uses resources.

    A pod counts from the decision for a node, before it is bound, until it is finished or gone.
    """

    def __init__(self) -> None:
        self.node_index = NumberedNodes()
        self.nodes: Mapping[str, NodeView] = self.node_index.by_name
        self.topology = TopologyIndex(self.node_index)
        # The nodes by their `free_percent`.
        self.nodes_by_free_percent: NodesByValue = {}
        # All changes of nodes and of their pods.
        self.changes = ChangeLog()
        # The changes after which a node may take a pod that it has refused.
        self.openings = ChangeLog()
        # Grows with every change that a filter may notice.
        self.version = 0
        # By owner and node: until when the failure of a pod counts.
        self.failures: dict[str, dict[str, int]] = {}
        self._failure_expiries: list[tuple[int, str, str]] = []
        self._free_percent_of: dict[str, int] = {}
        self._node_of: dict[str, str] = {}
        # By node and uid. It also has the pods of nodes that do not exist (yet).
        self._pods: dict[str, dict[str, PodShape]] = {}

    def set_node(self, node: core.Node) -> bool:
        """Adds or updates a node. Returns whether other pods may fit it now."""
        name = node.metadata.name
        is_new = name not in self.nodes
        view = self.node_index.add(name) if is_new else self.nodes[name]
        taints = view.taints
        changes_domains = is_new or view.labels != dict(node.metadata.labels)
        moving = self.pods_on(name).values() if changes_domains else ()
        for shape in () if is_new else moving:
            self.count(view, shape, -1)
        has_changed = self.node_index.update(view, node) or is_new
        if changes_domains:
            self.topology.domains_changed()
        elif view.taints != taints:
            self.topology.drop_partial_counters()
        for shape in moving:
            self.count(view, shape, 1)
        if has_changed:
            self._record_change(view, is_opening=True)
        return has_changed

    def remove_node(self, name: str) -> bool:
        """Removes a node, and returns whether there was one. Its pods count again if it comes back."""
        view = self.nodes.get(name)
        if view is None:
            return False
        self.topology.domains_changed()
        for shape in self.pods_on(name).values():
            self.count(view, shape, -1)
        toggle_nodes(self.nodes_by_free_percent, self._free_percent_of.pop(name), view.bit)
        self.node_index.remove(view)
        self.version += 1
        return True

    def set_namespace(self, name: str, labels: Mapping[str, str]) -> None:
        """Notes the labels of a namespace, which a term's namespaceSelector reads."""
        self.version += self.topology.set_namespace(name, labels)

    def place(self, uid: str, node: str, shape: PodShape) -> bool:
        """Places a pod on a node, or moves it there. Safe to repeat.

        Returns whether it had another node or another shape before, so that there may be room for others.
        """
        if self._node_of.get(uid) == node and self._pods[node][uid] == shape:
            return False
        released = self.release(uid)
        self._node_of[uid] = node
        self._pods.setdefault(node, {})[uid] = shape
        if (view := self.nodes.get(node)) is not None:
            self.count(view, shape, 1)
            self._record_change(view, is_opening=False)
        return released

    def release(self, uid: str) -> bool:
        """Removes a pod. Returns whether that makes room on a node."""
        node = self._node_of.pop(uid, None)
        if node is None:
            return False
        shape = self._pods[node].pop(uid)
        if not self._pods[node]:
            del self._pods[node]
        if (view := self.nodes.get(node)) is not None:
            self.count(view, shape, -1)
            self._record_change(view, is_opening=True)
        return view is not None

    def count(self, node: NodeView, shape: PodShape, sign: int) -> None:
        """Counts a pod in (sign 1) or out (sign -1). Others than this class use it for a trial, and undo it.

        During a trial `Cycle.refusal` is right, and `Cycle.choose` is not.
        """
        node.count_pod(shape, sign)
        self.topology.count(node, shape, sign)

    @contextmanager
    def without(self, pods: Iterable[tuple[NodeView, PodShape]]) -> Iterator[None]:
        """Counts placed pods out for a trial."""
        pods = list(pods)
        for node, shape in pods:
            self.count(node, shape, -1)
        try:
            yield
        finally:
            for node, shape in pods:
                self.count(node, shape, 1)

    def record_failure(self, node: str, owner: str, until_ns: int) -> None:
        """A pod of the owner has failed on the node. The score RecentFailures counts that until until_ns."""
        if self.failures.get(owner, {}).get(node, 0) < until_ns:
            self.failures.setdefault(owner, {})[node] = until_ns
            heappush(self._failure_expiries, (until_ns, node, owner))

    def expire_failures(self, now_ns: int) -> None:
        """Drops the failures whose time is over."""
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
        """The shape with which a pod counts on its node, None if it does not."""
        node = self.node_of(uid)
        return None if node is None else self._pods[node][uid]

    def node_of(self, uid: str) -> str | None:
        """The node that a pod is placed on, None if there is none."""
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
