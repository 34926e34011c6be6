"""The ordered set of lost nodes.

It is updated whenever an agent's state changes, so that counting the lost nodes needs no pass over all nodes.
All times are monotonic.
"""

from bisect import bisect_left, insort
from heapq import heappop, heappush


class LostNodes:
    """The lost nodes in the order of their loss, and the deadlines of agents that are expected to connect.

    An agent gets such a deadline when it announces a restart, or when the control plane has just started.
    Memory is bounded by one entry for each node, and one for each deadline that has not passed.
    """

    def __init__(self) -> None:
        # When each lost node was lost, by its name.
        self._lost_at_ns: dict[str, int] = {}
        # The same entries as (time, name), sorted.
        self._order: list[tuple[int, str]] = []
        # A heap of (deadline, name). An entry stays until its deadline, even if the agent has connected.
        self._deadlines: list[tuple[int, str]] = []

    def __len__(self) -> int:
        return len(self._lost_at_ns)

    def names(self) -> list[str]:
        """Returns the names of the lost nodes, the earliest loss first."""
        return [name for _, name in self._order]

    def add(self, name: str, at_ns: int) -> None:
        """Records that a node has been lost since `at_ns`."""
        if self._lost_at_ns.get(name) == at_ns:
            return
        self.discard(name)
        self._lost_at_ns[name] = at_ns
        insort(self._order, (at_ns, name))

    def discard(self, name: str) -> None:
        """Records that a node is not lost, or was deleted."""
        at_ns = self._lost_at_ns.pop(name, None)
        if at_ns is not None:
            del self._order[bisect_left(self._order, (at_ns, name))]

    def expect_by(self, name: str, until_ns: int) -> None:
        """Records that a node is not lost yet, but that its agent has to connect before `until_ns`."""
        self.discard(name)
        heappush(self._deadlines, (until_ns, name))

    def pop_overdue(self, now_ns: int) -> list[str]:
        """Removes the deadlines that have passed, and returns the names of their nodes.

        It does not mark these nodes as lost, because their agents may have connected in time.
        """
        names = []
        while self._deadlines and self._deadlines[0][0] <= now_ns:
            names.append(heappop(self._deadlines)[1])
        return names

    def eviction_at_ns(self, name: str, since_ns: int, interval_ns: int) -> int | None:
        """Returns when a lost node's pods may be evicted during a mass outage. None if the node is not lost.

        A mass outage, which began at `since_ns`, means that most nodes are lost. The likely cause is the
        network or the control plane, so eviction is slow: the pods of the node that was lost first may be
        evicted one interval after `since_ns`, those of the second node after two intervals, and so on.
        """
        at_ns = self._lost_at_ns.get(name)
        if at_ns is None:
            return None
        return since_ns + (bisect_left(self._order, (at_ns, name)) + 1) * interval_ns
