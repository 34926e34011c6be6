"""The lost nodes whose pods Services drop at once, before the pods themselves say that they are unready."""

from collections.abc import Callable


class CutOffNodes:
    """A set of nodes that the node controller fills while many are lost, and that the slices follow.

    It is in memory only: to write thousands of pods would take many seconds, and delay their replacements.
    """

    def __init__(self) -> None:
        # It is called with each node that is added or discarded.
        self.on_change: Callable[[str], None] = lambda node: None
        # The monotonic time of the latest loss among the nodes that were added.
        self.last_loss_ns = 0
        self._names: set[str] = set()

    def __len__(self) -> int:
        return len(self._names)

    def __contains__(self, node: object) -> bool:
        return node in self._names

    def add(self, node: str, lost_at_ns: int) -> None:
        """Cuts a lost node off."""
        if node not in self._names:
            self._names.add(node)
            self.last_loss_ns = max(self.last_loss_ns, lost_at_ns)
            self.on_change(node)

    def discard(self, node: str) -> None:
        """Lets the pods of a node speak for themselves again."""
        if node in self._names:
            self._names.remove(node)
            self.on_change(node)
