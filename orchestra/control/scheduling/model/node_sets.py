"""Sets of nodes as the bits of an integer, and the small structures that keep such sets current.

Each node has a number, and a set has that bit if it has the node. Python intersects two sets of 5,000 nodes
in a tenth of a microsecond, so a decision can consider all nodes without visiting them.
"""

from collections.abc import Callable, Hashable, Iterable, Iterator
from typing import Final, TypeAlias, TypeVar

NodeSet: TypeAlias = int
# Sets that share no node, by a number that their nodes have in common, such as a score or a count of pods.
NodesByValue: TypeAlias = dict[int, NodeSet]

K = TypeVar("K", bound=Hashable)

# A ChangeLog keeps at least this many changes. A reader that is further behind begins again.
CHANGES_KEPT: Final = 20_000


def node_numbers(nodes: NodeSet) -> Iterator[int]:
    """Yields the numbers of a set's nodes, in rising order."""
    digits = bin(nodes)[:1:-1]
    number = digits.find("1")
    while number >= 0:
        yield number
        number = digits.find("1", number + 1)


def union(sets: Iterable[NodeSet]) -> NodeSet:
    """Returns the nodes that are in any of the sets."""
    nodes = 0
    for each in sets:
        nodes |= each
    return nodes


def toggle_nodes(classes: dict[K, NodeSet], key: K, nodes: NodeSet) -> None:
    """Adds nodes to a class that has none of them, or removes them from one that has them all."""
    if rest := classes.get(key, 0) ^ nodes:
        classes[key] = rest
    else:
        classes.pop(key, None)


def add_to_values(totals: NodesByValue, addends: Iterable[tuple[int, NodeSet]]) -> NodesByValue:
    """Returns `totals` with a number added for each of some sets that share no node."""
    sums: NodesByValue = {}
    addends = list(addends)
    for total, rest in totals.items():
        for addend, nodes in addends:
            if both := rest & nodes:
                sums[total + addend] = sums.get(total + addend, 0) | both
                rest ^= both
        if rest:
            sums[total] = sums.get(total, 0) | rest
    return sums


def map_values(levels: NodesByValue, scale: Callable[[int], int]) -> NodesByValue:
    """Returns the same nodes under other numbers. Levels that get the same number become one."""
    scaled: NodesByValue = {}
    for number, nodes in levels.items():
        new = scale(number)
        scaled[new] = scaled[new] | nodes if new in scaled else nodes
    return scaled


class ChangeLog:
    """The numbers of changed nodes in order, so that each of many readers can catch up when it is used."""

    def __init__(self) -> None:
        # How many changes there have been.
        self.position = 0
        self._numbers: list[int] = []

    def record(self, number: int) -> None:
        """Notes that a node has changed."""
        self.position += 1
        self._numbers.append(number)
        if len(self._numbers) > 2 * CHANGES_KEPT:
            del self._numbers[:CHANGES_KEPT]

    def changed_since(self, position: int) -> set[int] | None:
        """Returns the nodes that have changed since a position, or None if that is too far back."""
        start = len(self._numbers) - (self.position - position)
        return None if start < 0 else set(self._numbers[start:])
