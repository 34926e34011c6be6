"""The set of lost nodes, updated with each change so that counting them needs no pass over all nodes.

Times named *_ns are monotonic.
"""

from bisect import bisect_left, insort
from heapq import heappop, heappush


class LostNodes:
    """The lost nodes in the order of their loss, and nodes that are lost unless their agent connects in time.

    Bound: one entry for each node, and one for each call of expect() whose time is not over.
    """

    def __init__(self) -> None:
        self._at: dict[str, int] = {}
        self._order: list[tuple[int, str]] = []
        self._waits: list[tuple[int, str]] = []

    def __len__(self) -> int:
        return len(self._at)

    def names(self) -> list[str]:
        """The names of the lost nodes, the oldest loss first."""
        return [name for _, name in self._order]

    def add(self, name: str, at_ns: int) -> None:
        """The node is lost since at_ns."""
        if self._at.get(name) == at_ns:
            return
        self.discard(name)
        self._at[name] = at_ns
        insort(self._order, (at_ns, name))

    def discard(self, name: str) -> None:
        """The node is not lost, or was deleted."""
        at_ns = self._at.pop(name, None)
        if at_ns is not None:
            del self._order[bisect_left(self._order, (at_ns, name))]

    def expect(self, name: str, until_ns: int) -> None:
        """The node's agent has until until_ns to connect. due() returns the node after that."""
        self.discard(name)
        heappush(self._waits, (until_ns, name))

    def due(self, now_ns: int) -> list[str]:
        """The nodes whose until_ns has passed, once for each call of expect()."""
        names = []
        while self._waits and self._waits[0][0] <= now_ns:
            names.append(heappop(self._waits)[1])
        return names

    def eviction_at_ns(self, name: str, since_ns: int, interval_ns: int) -> int | None:
        """When a lost node may be evicted during a disruption, None if it is not lost.

        One node is evicted per interval, the oldest loss first. The first one waits too, since all may
        return.
        """
        at_ns = self._at.get(name)
        if at_ns is None:
            return None
        return since_ns + (bisect_left(self._order, (at_ns, name)) + 1) * interval_ns
