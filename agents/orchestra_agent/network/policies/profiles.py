"""Works out which ports a pod's policies allow to each class of addresses, in one direction. Pure."""

from collections.abc import Collection, Iterable, Mapping
from typing import Final

from orchestra_agent.network.policies.catalog import EVERYTHING, Peer, Ports, Subject
from orchestra_agent.network.policies.classes import OVERLAPS_MAX, Class
from orchestra_agent.network.policies.table import is_range
from orchestra_agent.network.services.frontends import PROTOCOL_NUMBERS

# The limits of one profile: its classes, the elements for its ports, and the steps of merging them.
CLASSES_MAX: Final = 20_000
ELEMENTS_MAX: Final = 200_000
_STEPS_MAX: Final = 4_000_000
# A range counts as so many elements, because the kernel's work grows with the square of their number.
_RANGE_WEIGHT: Final = 40
_TOO_MANY: Final = "they combine too many different peers with different ports"

# The ports that are allowed, by the number of a class. A row never changes.
Row = Mapping[int, Ports]


class _TooLarge(Exception):
    """Its argument says what is."""


class Profile:
    """What the pods with the same policies and named ports are allowed in one direction.

    `refused_ranges` are the ranges that have got no classes.
    """

    def __init__(self, subject: Subject, direction: str, refused_ranges: Collection[str]) -> None:
        self.row: Row = {}
        self.port_sets: frozenset[Ports] = frozenset()
        # Why the policies cannot be installed, or "". The row is empty then, so the pods are allowed nothing.
        self.refusal = ""
        self.is_isolated = False
        self._by_peer: dict[Peer, set[Ports]] = {}
        self._targets: set[str] = set()
        self._steps = 0
        numbers = dict(subject.named_ports)
        for policy in subject.policies:
            self.is_isolated |= direction in policy.rules
            for rule in policy.rules.get(direction, ()):
                named = [_one_port(name[0], numbers[name]) for name in rule.named_ports if name in numbers]
                ports = rule.ports.union(*named) if named else rule.ports
                for peer in rule.peers if ports else ():
                    self._by_peer.setdefault(peer, set()).add(ports)
                self._targets.update(rule.targets)
                if rule.ranges in refused_ranges:
                    self.refusal = f"the ipBlocks of the node's policies overlap over {OVERLAPS_MAX:,} times"

    def update(self, born: Mapping[Class, int], gone: Collection[int]) -> None:
        """Takes the classes that are new, and the numbers of the removed ones."""
        if self.refusal or not self.is_isolated:
            return
        self._steps = 0
        merged: dict[frozenset[Ports], Ports] = {}
        try:
            more = {number: ports for each, number in born.items() if (ports := self._ports(each, merged))}
            if more or any(number in self.row for number in gone):
                self._set_row(
                    {number: ports for number, ports in self.row.items() if number not in gone} | more
                )
        except _TooLarge as error:
            self.refuse(str(error))

    def refuse(self, why: str) -> None:
        """Allows nothing from now on."""
        self.refusal = why
        self.row = {}
        self.port_sets = frozenset()

    def _set_row(self, row: Row) -> None:
        if len(row) > CLASSES_MAX:
            raise _TooLarge(f"they tell more than {CLASSES_MAX:,} kinds of peers apart")
        port_sets = frozenset(row.values())
        if not port_sets <= self.port_sets and sum(map(_weight, port_sets)) > ELEMENTS_MAX:
            raise _TooLarge(_TOO_MANY)
        self.row = row
        self.port_sets = port_sets

    def _ports(self, peers: Class, merged: dict[frozenset[Ports], Ports]) -> Ports:
        """Returns the ports of a class. `merged` has the results for the classes before it."""
        fewer, more = sorted((peers, self._by_peer.keys()), key=len)
        found = [ports for peer in fewer if peer in more for ports in self._by_peer[peer]]
        if self._targets:
            targets = (peer for peer in peers if isinstance(peer, tuple) and peer[0] in self._targets)
            found += [_one_port(protocol, port) for _, protocol, port in targets]
        parts = frozenset(found)
        self._steps += len(found) + (0 if parts in merged else sum(map(len, parts)))
        if self._steps > _STEPS_MAX:
            raise _TooLarge(_TOO_MANY)
        if parts not in merged:
            merged[parts] = _union(parts)
        return merged[parts]


def _one_port(protocol: str, port: int) -> Ports:
    return frozenset({(PROTOCOL_NUMBERS[protocol], port, port)})


def _union(parts: Iterable[Ports]) -> Ports:
    """Merges ranges of ports, so that they neither overlap nor touch."""
    spans = frozenset().union(*parts)
    if spans >= EVERYTHING:
        return EVERYTHING
    found: list[tuple[int, int, int]] = []
    for protocol, first, last in sorted(spans):
        if found and found[-1][0] == protocol and first <= found[-1][2] + 1:
            found[-1] = protocol, found[-1][1], max(last, found[-1][2])
        else:
            found.append((protocol, first, last))
    return frozenset(found)


def _weight(ports: Ports) -> int:
    return sum(_RANGE_WEIGHT if is_range(first, last) else last - first + 1 for _, first, last in ports)
