"""Sorts addresses into classes, by the groups or the ranges that they belong to. Pure."""

from bisect import bisect_right
from collections import Counter
from collections.abc import Iterator, Mapping
from ipaddress import ip_address
from itertools import count
from math import inf
from typing import Final

from orchestra_agent.network.policies import table
from orchestra_agent.network.policies.catalog import ANY_PEER, Peer
from orchestra_agent.network.policies.table import Change

# Ranges cut the addresses into pieces. This limits the sum over all pieces of the rules that cover them.
OVERLAPS_MAX: Final = 2_000_000

Class = frozenset[Peer]
# An IP version, a first address, and the address after the last one.
_Span = tuple[int, int, int]


class Classes:
    """The classes of one table. A class keeps its number for as long as an address has it."""

    def __init__(self) -> None:
        self.numbers: dict[Class, int] = {frozenset({ANY_PEER}): table.ANY_CLASS}
        # The ranges that are left out, because they overlap too often.
        self.refused: frozenset[str] = frozenset()
        self._uses: Counter[Class] = Counter()
        self._members: dict[str, Class] = {}
        self._ranges: Mapping[str, str] = {}
        self._parsed: dict[str, list[_Span]] = {}
        self._pieces: dict[_Span, Class] = {}
        # The pieces in their order, each with the number of its class.
        self._sorted: list[tuple[int, int, int, int]] = []
        self._unused = (each for each in count(2) if each != table.ports_number(each >> 16))
        self._born: dict[Class, int] = {}
        self._left: set[Class] = set()

    def of(self, address: str) -> list[int]:
        """Returns the numbers of an address's classes, as the kernel finds them."""
        found = [table.ANY_CLASS]
        ip = ip_address(address)
        pieces = self._sorted
        if number := self.numbers.get(self._members.get(address, frozenset())):
            found.append(number)
        if at := bisect_right(pieces, (ip.version, int(ip), inf)):
            version, _, end, number = pieces[at - 1]
            found += [number] * (version == ip.version and int(ip) < end)
        return found

    def set_members(self, peers: Mapping[str, Class]) -> Iterator[Change]:
        """Takes what these addresses now belong to."""
        for address, new in peers.items():
            if (old := self._members.get(address, frozenset())) == new:
                continue
            if old:
                del self._members[address]
                name, element = table.member_element(address, self._leave(old))
                yield Change(name, False, [element])
            if new:
                self._members[address] = new
                name, element = table.member_element(address, self._enter(new))
                yield Change(name, True, [element])

    def set_ranges(self, ranges: Mapping[str, str]) -> Iterator[Change]:
        """Takes the ranges of all rules, each with a namespace that has it."""
        if ranges == self._ranges:
            return
        self._ranges = ranges
        kept = self._parsed = {text: self._parsed.get(text) or _spans(text) for text in ranges}
        while (pieces := _cut(kept)) is None:
            # Only the namespace that is most likely the cause goes without.
            worst = Counter(ranges[text] for text in kept).most_common(1)[0][0]
            kept = {text: spans for text, spans in kept.items() if ranges[text] != worst}
        self.refused = frozenset(ranges.keys() - kept.keys())
        before, self._pieces = self._pieces, pieces
        for mine, others, is_added in ((before, pieces, False), (pieces, before, True)):
            for span, found in mine.items():
                if others.get(span) != found:
                    number = self._enter(found) if is_added else self._leave(found)
                    yield Change(f"ranges{span[0]}", is_added, table.range_elements(*span, number))
        self._sorted = [(*span, self.numbers[found]) for span, found in pieces.items()]

    def take_news(self) -> tuple[dict[Class, int], set[int]]:
        """Returns the classes that are new since the last call, and the numbers of the removed ones."""
        gone = set()
        for each in self._left:
            if not self._uses[each]:
                del self._uses[each]
                gone.add(self.numbers.pop(each))
        born, self._born, self._left = self._born, {}, set()
        return born, gone

    def _enter(self, found: Class) -> int:
        if found not in self.numbers:
            self.numbers[found] = self._born[found] = next(self._unused)
        self._uses[found] += 1
        return self.numbers[found]

    def _leave(self, found: Class) -> int:
        self._uses[found] -= 1
        self._left.add(found)
        return self.numbers[found]


def _spans(text: str) -> list[_Span]:
    """Parses the ranges of a rule. They lose the highest address, which is no host's and has no successor."""
    found: list[_Span] = []
    for each in text.split(","):
        first, last = map(ip_address, each.split("-"))
        end = min(int(last) + 1, (1 << last.max_prefixlen) - 1)
        found += [(first.version, int(first), end)] * (int(first) < end)
    return found


def _cut(ranges: Mapping[str, list[_Span]]) -> dict[_Span, Class] | None:
    """Cuts ranges into pieces that do not overlap, in their order. Returns None beyond OVERLAPS_MAX."""
    edges: dict[tuple[int, int], list[str]] = {}
    for text, spans in ranges.items():
        for version, first, end in spans:
            edges.setdefault((version, first), []).append(text)
            edges.setdefault((version, end), []).append(text)
    pieces: dict[_Span, Class] = {}
    shared: dict[Class, Class] = {}
    inside: set[Peer] = set()
    first = overlaps = 0
    for version, at in sorted(edges):
        if inside:
            if (overlaps := overlaps + len(inside)) > OVERLAPS_MAX:
                return None
            found = frozenset(inside)
            pieces[version, first, at] = shared.setdefault(found, found)
        # The ranges of one rule neither overlap nor touch, so each edge either enters or leaves them.
        inside.symmetric_difference_update(edges[version, at])
        first = at
    return pieces
