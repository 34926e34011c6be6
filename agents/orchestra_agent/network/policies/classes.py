"""Sorts IP addresses into classes that a node's NetworkPolicies treat alike. It does no I/O.

A *peer* is a set of addresses that a rule names: a *group* of pods that the leader has resolved from a
selector, or the *ranges* of a rule's ipBlocks, written as "FIRST-LAST,FIRST-LAST". A *class* is the set of
peers that an address belongs to, and has a number. The nftables table first maps a packet's remote address to
these numbers, and then looks up the allowed ports by (local pod, number). So a rule that allows 1,000
addresses of one class needs only one entry for each local pod (see `table.py`).

Groups and ranges are classified separately. So an address has a class for the groups that it is in (if any),
a class for the ranges that cover it (if any), and always the class {ANY_PEER}, whose number is ANY_CLASS.
ANY_PEER is the peer of a rule that allows all addresses.
"""

from bisect import bisect_right
from collections import Counter
from collections.abc import Iterator, Mapping
from ipaddress import ip_address
from itertools import count
from math import inf
from typing import Final, NamedTuple

from orchestra_agent.network.policies import table
from orchestra_agent.network.policies.catalog import ANY_PEER, Peer
from orchestra_agent.network.policies.table import SetChange

# The ranges of all rules are cut into disjoint pieces, and each piece lists the rules that cover it. This
# limits the total length of these lists. Rules with the same ranges count as one.
OVERLAPS_MAX: Final = 2_000_000

AddressClass = frozenset[Peer]
# (IP version, first address, the address after the last one), with addresses as integers.
_Span = tuple[int, int, int]


class ClassIndex(NamedTuple):
    """The fields of `AddressClasses` that lead from an address to its classes."""

    numbers: dict[AddressClass, int]
    members: dict[str, AddressClass]
    pieces: list[tuple[int, int, int, int]]

    def numbers_of(self, address: str) -> list[int]:
        """Returns the numbers of an address's classes, as the kernel would find them."""
        numbers = [table.ANY_CLASS]
        ip = ip_address(address)
        if number := self.numbers.get(self.members.get(address, frozenset())):
            numbers.append(number)
        if position := bisect_right(self.pieces, (ip.version, int(ip), inf)):
            version, _, end, number = self.pieces[position - 1]
            if version == ip.version and int(ip) < end:
                numbers.append(number)
        return numbers

    def copy(self) -> "ClassIndex":
        # The list of pieces is replaced, never changed.
        return ClassIndex(self.numbers.copy(), self.members.copy(), self.pieces)


class AddressClasses:
    """The classes of one nftables table. A class keeps its number for as long as any address has it."""

    def __init__(self) -> None:
        self.numbers: dict[AddressClass, int] = {frozenset({ANY_PEER}): table.ANY_CLASS}
        # The ranges that have no classes, because they would exceed OVERLAPS_MAX. A pod whose policies name
        # such ranges is allowed no traffic in that direction.
        self.refused: frozenset[str] = frozenset()
        # How many entries of `_members` and `_pieces` have each class.
        self._reference_counts: Counter[AddressClass] = Counter()
        # The class of each address that belongs to a group.
        self._members: dict[str, AddressClass] = {}
        # The last argument of `set_ranges`, and the parsed form of each of its keys.
        self._ranges: Mapping[str, str] = {}
        self._parsed: dict[str, list[_Span]] = {}
        # The disjoint pieces into which the ranges are cut, each with its class, in ascending order.
        self._pieces: dict[_Span, AddressClass] = {}
        # The same as a list for binary search: (IP version, first, end, number of the class).
        self._sorted: list[tuple[int, int, int, int]] = []
        # Class numbers start after ANY_CLASS (1), and are never reused. `table.py` also numbers the sets of
        # allowed ports. Its look-ups store both kinds of number in one packet field, so they must differ.
        self._free_numbers = (each for each in count(2) if not _could_be_port_set_number(each))
        # Since the last `take_changes`: the classes that were created, and those that have lost a reference.
        self._created: dict[AddressClass, int] = {}
        self._released: set[AddressClass] = set()

    @property
    def index(self) -> ClassIndex:
        """It refers to this object's dictionaries, which another thread may be changing."""
        return ClassIndex(self.numbers, self._members, self._sorted)

    def set_members(self, groups_by_address: Mapping[str, AddressClass]) -> Iterator[SetChange]:
        """Sets the groups of some addresses, and yields the changes of the table's maps.

        `groups_by_address` has all the groups that each of these addresses is in from now on.
        """
        for address, new in groups_by_address.items():
            if (old := self._members.get(address, frozenset())) == new:
                continue
            if old:
                del self._members[address]
                name, element = table.member_element(address, self._release(old))
                yield SetChange(name, is_added=False, elements=[element])
            if new:
                self._members[address] = new
                name, element = table.member_element(address, self._acquire(new))
                yield SetChange(name, is_added=True, elements=[element])

    def set_ranges(self, ranges: Mapping[str, str]) -> Iterator[SetChange]:
        """Sets the ranges of all rules, and yields the changes of the table's maps.

        Each key of `ranges` is the "FIRST-LAST,..." text of a rule. Its value is the namespace of a policy
        with that rule, which decides what is left out if OVERLAPS_MAX is exceeded.
        """
        if ranges == self._ranges:
            return
        self._ranges = ranges
        kept = self._parsed = {text: self._parsed.get(text) or _spans(text) for text in ranges}
        while (pieces := _cut_into_pieces(kept)) is None:
            # Leave out only the namespace with the most entries in `ranges`, which is the most likely cause.
            worst = Counter(ranges[text] for text in kept).most_common(1)[0][0]
            kept = {text: spans for text, spans in kept.items() if ranges[text] != worst}
        self.refused = frozenset(ranges.keys() - kept.keys())
        before, self._pieces = self._pieces, pieces
        # The table has a map of ranges for each IP version, which is the first item of a span.
        for span, peers in before.items():
            if pieces.get(span) != peers:
                elements = table.range_elements(*span, self._release(peers))
                yield SetChange(f"ranges{span[0]}", is_added=False, elements=elements)
        for span, peers in pieces.items():
            if before.get(span) != peers:
                elements = table.range_elements(*span, self._acquire(peers))
                yield SetChange(f"ranges{span[0]}", is_added=True, elements=elements)
        self._sorted = [(*span, self.numbers[peers]) for span, peers in pieces.items()]

    def take_changes(self) -> tuple[dict[AddressClass, int], set[int]]:
        """Removes unused classes. Returns those created since the last call, and the removed numbers."""
        removed = set()
        for each in self._released:
            if not self._reference_counts[each]:
                del self._reference_counts[each]
                removed.add(self.numbers.pop(each))
        created = self._created
        self._created = {}
        self._released = set()
        return created, removed

    def _acquire(self, peers: AddressClass) -> int:
        """Adds a reference to a class, which is created if necessary. Returns its number."""
        if peers not in self.numbers:
            self.numbers[peers] = self._created[peers] = next(self._free_numbers)
        self._reference_counts[peers] += 1
        return self.numbers[peers]

    def _release(self, peers: AddressClass) -> int:
        """Removes a reference to a class, and returns its number."""
        self._reference_counts[peers] -= 1
        self._released.add(peers)
        return self.numbers[peers]


def _could_be_port_set_number(number: int) -> bool:
    # `ports_number(n)` is the number in nftables of the nth set of allowed ports. Its upper 16 bits are n.
    return number == table.ports_number(number >> 16)


def _spans(text: str) -> list[_Span]:
    """Parses the ranges of a rule.

    The highest address of a family is left out. No host has it, and a span could not name the address after
    it.
    """
    spans: list[_Span] = []
    for each in text.split(","):
        first, last = map(ip_address, each.split("-"))
        end = min(int(last) + 1, (1 << last.max_prefixlen) - 1)
        if int(first) < end:
            spans.append((first.version, int(first), end))
    return spans


def _cut_into_pieces(ranges: Mapping[str, list[_Span]]) -> dict[_Span, AddressClass] | None:
    """Cuts ranges into disjoint pieces, in ascending order. Returns None if they exceed OVERLAPS_MAX."""
    # For each (IP version, address), the ranges that have a span which begins or ends there.
    edges: dict[tuple[int, int], list[str]] = {}
    for text, spans in ranges.items():
        for version, first, end in spans:
            edges.setdefault((version, first), []).append(text)
            edges.setdefault((version, end), []).append(text)
    pieces: dict[_Span, AddressClass] = {}
    # Equal classes share one object, to save memory.
    interned: dict[AddressClass, AddressClass] = {}
    # Sweep over the edges. `covering` has the ranges that cover the addresses from `first` to the next edge.
    covering: set[Peer] = set()
    first = 0
    overlaps = 0
    for version, address in sorted(edges):
        if covering:
            overlaps += len(covering)
            if overlaps > OVERLAPS_MAX:
                return None
            peers = frozenset(covering)
            pieces[version, first, address] = interned.setdefault(peers, peers)
        # The spans of one rule neither overlap nor touch, so each edge either enters or leaves the rule's
        # ranges.
        covering.symmetric_difference_update(edges[version, address])
        first = address
    return pieces
