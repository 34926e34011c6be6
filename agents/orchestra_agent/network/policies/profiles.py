"""Computes which ports a pod's NetworkPolicies allow to each class of remote addresses, in one direction.

A peer is usually identified by a string. The exception is an egress rule with a named port, such as `http`,
which may be 80 in one destination pod and 8080 in another. These destination pods are a *target group*, and
the rule has only the group's id. The group is split into one peer for each port number, identified by a
tuple: here (id, "TCP", 80) and (id, "TCP", 8080). The rule allows each of these peers its own port.

Pods with the same policies and named ports share a *profile*. The allowed ports form a matrix, with a *row*
for each profile and a column for each class. This module computes one row.
"""

from collections.abc import Collection, Iterable, Mapping
from typing import Final

from orchestra_agent.network.policies.catalog import ALL_TRAFFIC, Peer, PodPolicies, Ports
from orchestra_agent.network.policies.classes import OVERLAPS_MAX, AddressClass
from orchestra_agent.network.policies.table import is_range
from orchestra_agent.network.services.frontends import PROTOCOL_NUMBERS

# The limits of one profile: the classes in its row, and the nftables elements for its ports.
CLASSES_MAX: Final = 20_000
ELEMENTS_MAX: Final = 200_000
# Limits the CPU time of one `update`. A step is to look up one set of ports, or to merge one port range.
_STEPS_MAX: Final = 4_000_000
# A port range that nftables stores as a range counts as this many elements, because the time that the kernel
# needs to install ranges grows with the square of their number.
_RANGE_WEIGHT: Final = 40
# A value of `AccessProfile.refusal`. "They" are the pod's NetworkPolicies.
_TOO_MANY_COMBINATIONS: Final = "they combine too many different peers with different ports"

# The allowed ports by the number of a class. A class without any has no entry. A row is replaced, never
# modified.
Row = Mapping[int, Ports]


class _TooLarge(Exception):
    """A profile exceeds a limit. The message says which."""


class AccessProfile:
    """The traffic in one direction that is allowed to all pods with the same policies and named ports.

    `pod` has the policies that select these pods, and the numbers of the pods' named container ports.
    `direction` is "ingress" or "egress".

    `refused_ranges` are the ipBlock peers that belong to no class, because the ipBlocks of this node's
    policies overlap each other too often (OVERLAPS_MAX). If a rule names such a peer, the profile allows no
    traffic at all.
    """

    def __init__(self, pod: PodPolicies, direction: str, refused_ranges: Collection[str]) -> None:
        self.row: Row = {}
        # The distinct values of `row`. Each counts once towards ELEMENTS_MAX.
        self.port_sets: frozenset[Ports] = frozenset()
        # Why the policies cannot be installed, or "". The row is empty then, so the pods are allowed nothing.
        self.refusal = ""
        # Whether any policy applies in this direction. If not, the row is empty and everything is allowed.
        self.is_isolated = False
        # For each peer, the ports of each rule that names it.
        self._by_peer: dict[Peer, set[Ports]] = {}
        # The ids of the rules' target groups.
        self._targets: set[str] = set()
        # The steps that the current `update` has taken.
        self._steps = 0
        numbers = dict(pod.named_ports)
        for policy in pod.policies:
            self.is_isolated |= direction in policy.rules
            for rule in policy.rules.get(direction, ()):
                # Only ingress rules have `named_ports`, which are looked up in the pod itself.
                named = [
                    _one_port(protocol, numbers[protocol, name])
                    for protocol, name in rule.named_ports
                    if (protocol, name) in numbers
                ]
                ports = rule.ports.union(*named) if named else rule.ports
                if ports:
                    for peer in rule.peers:
                        self._by_peer.setdefault(peer, set()).add(ports)
                self._targets.update(rule.targets)
                if rule.ranges in refused_ranges:
                    self.refusal = f"the ipBlocks of the node's policies overlap over {OVERLAPS_MAX:,} times"

    def update(self, created: Mapping[AddressClass, int], removed: Collection[int]) -> None:
        """Updates the row for the classes that were created, and the numbers of those that were removed."""
        if self.refusal or not self.is_isolated:
            return
        self._steps = 0
        merged: dict[frozenset[Ports], Ports] = {}
        try:
            added = {}
            for peers, number in created.items():
                if ports := self._allowed_ports(peers, merged):
                    added[number] = ports
            if added or any(number in self.row for number in removed):
                remaining = {number: ports for number, ports in self.row.items() if number not in removed}
                self._set_row(remaining | added)
        except _TooLarge as error:
            self.refuse(str(error))

    def refuse(self, why: str) -> None:
        """Marks the policies as too large to install. The profile allows nothing from now on."""
        self.refusal = why
        self.row = {}
        self.port_sets = frozenset()

    def _set_row(self, row: Row) -> None:
        if len(row) > CLASSES_MAX:
            raise _TooLarge(f"they tell more than {CLASSES_MAX:,} kinds of peers apart")
        port_sets = frozenset(row.values())
        if not port_sets <= self.port_sets and sum(map(_weight, port_sets)) > ELEMENTS_MAX:
            raise _TooLarge(_TOO_MANY_COMBINATIONS)
        self.row = row
        self.port_sets = port_sets

    def _allowed_ports(self, peers: AddressClass, merged: dict[frozenset[Ports], Ports]) -> Ports:
        """Returns the ports that are allowed to a class. `merged` caches the results of `_union`."""
        # Intersect the class with the rules' peers, by iterating over the smaller of the two.
        smaller, larger = sorted((peers, self._by_peer.keys()), key=len)
        port_sets = [ports for peer in smaller if peer in larger for ports in self._by_peer[peer]]
        if self._targets:
            targets = (peer for peer in peers if isinstance(peer, tuple) and peer[0] in self._targets)
            port_sets += [_one_port(protocol, port) for _, protocol, port in targets]
        parts = frozenset(port_sets)
        self._steps += len(port_sets) + (0 if parts in merged else sum(map(len, parts)))
        if self._steps > _STEPS_MAX:
            raise _TooLarge(_TOO_MANY_COMBINATIONS)
        if parts not in merged:
            merged[parts] = _union(parts)
        return merged[parts]


def _one_port(protocol: str, port: int) -> Ports:
    return frozenset({(PROTOCOL_NUMBERS[protocol], port, port)})


def _union(parts: Iterable[Ports]) -> Ports:
    """Merges ranges of ports, so that they neither overlap nor touch."""
    spans = frozenset().union(*parts)
    if spans >= ALL_TRAFFIC:
        return ALL_TRAFFIC
    merged: list[tuple[int, int, int]] = []
    for protocol, first, last in sorted(spans):
        if merged:
            previous_protocol, previous_first, previous_last = merged[-1]
            if protocol == previous_protocol and first <= previous_last + 1:
                merged[-1] = protocol, previous_first, max(last, previous_last)
                continue
        merged.append((protocol, first, last))
    return frozenset(merged)


def _weight(ports: Ports) -> int:
    """Returns how much a set of ports counts towards ELEMENTS_MAX."""
    return sum(_RANGE_WEIGHT if is_range(first, last) else last - first + 1 for _, first, last in ports)
