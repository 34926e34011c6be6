"""Sets of nodes as bitmasks, which the scheduler's filters and scores work with.

Each node has a small, unique number. A NodeSet is an integer in which bit N is set if the node with number N
is in the set. Python intersects two sets of 5,000 nodes in a tenth of a microsecond, so a scheduling decision
can consider all nodes without iterating over them.
"""

from collections.abc import Callable, Hashable, Iterable, Iterator
from typing import Final, TypeAlias, TypeVar

NodeSet: TypeAlias = int
# Disjoint sets of nodes, keyed by a value that their nodes have in common, such as a score or a pod count.
NodesByValue: TypeAlias = dict[int, NodeSet]

K = TypeVar("K", bound=Hashable)

# A ChangeLog keeps at least this many of the latest changes.
CHANGES_KEPT: Final = 20_000


def node_numbers(nodes: NodeSet) -> Iterator[int]:
    """Yields the numbers of a set's nodes, in ascending order."""
    # The binary digits without the prefix "0b", reversed so that a digit's index is its bit number.
    digits = bin(nodes)[:1:-1]
    number = digits.find("1")
    while number >= 0:
        yield number
        number = digits.find("1", number + 1)


def union(sets: Iterable[NodeSet]) -> NodeSet:
    nodes = 0
    for each in sets:
        nodes |= each
    return nodes


def toggle_nodes(sets: dict[K, NodeSet], key: K, nodes: NodeSet) -> None:
    """Flips the membership of each of `nodes` in `sets[key]`. A key whose set becomes empty is deleted."""
    if toggled := sets.get(key, 0) ^ nodes:
        sets[key] = toggled
    else:
        sets.pop(key, None)


def add_to_values(totals: NodesByValue, addends: Iterable[tuple[int, NodeSet]]) -> NodesByValue:
    """Returns `totals` with the values of some nodes increased.

    Each addend is (amount, nodes), and the addends' sets must be disjoint. Other nodes keep their value.
    """
    sums: NodesByValue = {}
    addends = list(addends)
    for total, remaining in totals.items():
        for addend, nodes in addends:
            if both := remaining & nodes:
                sums[total + addend] = sums.get(total + addend, 0) | both
                remaining ^= both
        if remaining:
            sums[total] = sums.get(total, 0) | remaining
    return sums


def map_values(by_value: NodesByValue, convert: Callable[[int], int]) -> NodesByValue:
    """Applies `convert` to each node's value. Sets that get the same value are merged."""
    converted: NodesByValue = {}
    for value, nodes in by_value.items():
        new = convert(value)
        converted[new] = converted[new] | nodes if new in converted else nodes
    return converted


class ChangeLog:
    """A log of which nodes have changed, for the scheduler's caches of results about nodes.

    Each cache remembers the `position` that it has read up to, and catches up only when it is next used.
    """

    def __init__(self) -> None:
        # The total number of changes so far, including those that were trimmed from `_numbers`.
        self.position = 0
        self._numbers: list[int] = []

    def record(self, number: int) -> None:
        self.position += 1
        self._numbers.append(number)
        if len(self._numbers) > 2 * CHANGES_KEPT:
            del self._numbers[:CHANGES_KEPT]

    def changed_since(self, position: int) -> set[int] | None:
        """Returns the numbers of the nodes changed since a position, or None if that is too far back."""
        start = len(self._numbers) - (self.position - position)
        return None if start < 0 else set(self._numbers[start:])
