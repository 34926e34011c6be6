"""The set of lost nodes whose pods are removed from all Services before the pods' statuses are updated.

Normally, a lost node's pods are marked as not ready one by one, and the EndpointSlices follow. When many
nodes are lost together, updating thousands of pod statuses would take many seconds, and delay the creation of
replacement pods. So the node lifecycle controller *cuts off* these nodes by adding them to this set, and the
EndpointSlice controller treats their pods as not ready, whatever the pods' statuses are.
"""

from collections.abc import Callable


class CutOffNodes:
    """The names of the nodes that are cut off, held only in the leader's memory."""

    def __init__(self) -> None:
        # The EndpointSlice controller sets this. It is called with each node that is added or discarded.
        self.on_change: Callable[[str], None] = lambda node: None
        # The latest `lost_at_ns` of any node that was added. In a large outage, the node lifecycle controller
        # delays evictions until shortly after this time, in case more nodes are lost.
        self.last_loss_ns = 0
        self._names: set[str] = set()

    def __len__(self) -> int:
        return len(self._names)

    def __contains__(self, node: object) -> bool:
        return node in self._names

    def add(self, node: str, lost_at_ns: int) -> None:
        """Cuts off a node that was lost at the given monotonic time."""
        if node not in self._names:
            self._names.add(node)
            self.last_loss_ns = max(self.last_loss_ns, lost_at_ns)
            self.on_change(node)

    def discard(self, node: str) -> None:
        """Removes a node, so that the readiness of its pods depends on their statuses again."""
        if node in self._names:
            self._names.remove(node)
            self.on_change(node)
