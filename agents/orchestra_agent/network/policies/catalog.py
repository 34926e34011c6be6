"""The node's copy of its NetworkPolicies, and the matching of pods against them. It does no I/O.

The leader resolves each pod or namespace selector in a rule's `from` or `to` into a *group*: an id and the
addresses of the selected pods. It sends a node the policies that select the node's pods, and their groups.

An update's bytes field `object.policy` holds a `wire.Piece`, with a policy, a whole group, or some members of
a group (see policies_v1.proto). If the update's `removed` is set, the node deletes that policy, group or
members.

A *target group* is a group whose members have a protocol and a port as well as an address. Egress rules use
it for named ports, because the same name may stand for a different port number in each destination pod.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from functools import lru_cache
from typing import Final, NamedTuple

from orchestra.objects.selectors import Selector, selector_from
from orchestra.objects.traffic.indexes import SelectorIndex
from orchestra.objects.traffic.peers import PortName, named_ports
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.pb import core
from orchestra.pb import policies_v1_pb2 as wire
from orchestra_agent.network.services.frontends import PROTOCOL_NUMBERS

INGRESS = "ingress"
EGRESS = "egress"
DIRECTIONS: Final = (INGRESS, EGRESS)

# A set of port ranges. Each is (IP protocol number, first port, last port), and includes both ends.
Ports = frozenset[tuple[int, int, int]]
# Stands for every port, and also for the protocols that have no ports.
ALL_TRAFFIC: Final[Ports] = frozenset({(0, 0, 0)})

# A set of addresses that a rule allows traffic from or to. It is one of:
# - ANY_PEER, for all addresses;
# - a group's id;
# - the ipBlocks of a rule as address ranges, such as "10.0.0.0-10.0.0.255,10.2.0.0-10.2.0.255";
# - (id, protocol, port), for the members of a target group that have this port.
Peer = str | tuple[str, str, int]
ANY_PEER: Final = ""

# A group's member as (address, protocol, port). Protocol and port are "" and 0 except in a target group.
_Member = tuple[str, str, int]
# A policy's (namespace, name).
_Name = tuple[str, str]


class CompiledRule(NamedTuple):
    """One ingress or egress rule.

    It allows traffic on `ports` and `named_ports` from or to `peers`. It also allows traffic to each member
    of the groups in `targets`, on that member's own protocol and port.
    """

    # Each is ANY_PEER, a group's id, or the text of the ipBlocks. See `Peer`.
    peers: tuple[str, ...]
    ports: Ports
    # Only for ingress: (protocol, name) pairs, which are looked up in the pod that the policy selects.
    named_ports: tuple[PortName, ...]
    # Only for egress: the ids of target groups.
    targets: tuple[str, ...]
    # The rule's ipBlocks as address ranges, or "" if it has none. The same string is an element of `peers`.
    ranges: str


@dataclass(frozen=True, slots=True, eq=False)
class CompiledPolicy:
    """One version of a NetworkPolicy. Two instances are equal only if they are the same object."""

    namespace: str
    name: str
    selector: Selector
    # The rules by direction. It has a key for each direction in which the policy isolates pods.
    rules: Mapping[str, tuple[CompiledRule, ...]]
    # The serialized wire.Piece in which the policy arrived.
    encoded_entry: bytes


class PodPolicies(NamedTuple):
    """Everything that determines a pod's allowed traffic. It is hashable, so it can be a key of a cache."""

    # The policies that select the pod. It is never empty.
    policies: frozenset[CompiledPolicy]
    # The pod's named container ports, as ((protocol, name), number).
    named_ports: frozenset[tuple[PortName, int]]

    def isolating_names(self, direction: str) -> list[str]:
        """Returns the names of the policies that isolate the pod in a direction."""
        return sorted(each.name for each in self.policies if direction in each.rules)


class PolicyCatalog:
    """The policies and groups of one node. It also tracks the addresses whose groups have changed."""

    def __init__(self) -> None:
        self._policies: dict[_Name, CompiledPolicy] = {}
        # The policies by (namespace, pod selector), so that a shared selector is matched only once.
        self._by_selector: dict[tuple[str, Selector], set[CompiledPolicy]] = {}
        # An index over the keys of `_by_selector`, which finds the selectors that may match a pod's labels.
        self._index = SelectorIndex[tuple[str, Selector]]()
        # The cache makes pods with the same policies share one frozenset, which is then cheap to compare.
        self._cached_select = lru_cache(256)(self._select)
        # The members of each group, by its id.
        self._groups: dict[str, set[_Member]] = {}
        # The inverse of `_groups`: for each address, the groups that contain it, as Peers. No set is empty.
        self._peers: dict[str, set[Peer]] = {}
        # The addresses whose entry in `_peers` may have changed since the last `take_peers`.
        self._changed_addresses: set[str] = set()
        # Incremented at each change of a policy, but not of a group. Callers then match their pods again.
        self.version = 0

    def __bool__(self) -> bool:
        return bool(self._policies)

    def policies(self) -> Iterable[CompiledPolicy]:
        return self._policies.values()

    def policies_of(self, pod: core.Pod) -> PodPolicies | None:
        """Returns the policies that select a pod, or None if there are none."""
        labels = dict(pod.metadata.labels)
        candidates = self._index.candidates(pod.metadata.namespace, labels)
        matching = frozenset(
            (namespace, selector) for namespace, selector in candidates if selector.matches(labels)
        )
        policies = self._cached_select(matching)
        return PodPolicies(policies, frozenset(named_ports(pod).items())) if policies else None

    def _select(self, keys: frozenset[tuple[str, Selector]]) -> frozenset[CompiledPolicy]:
        return frozenset().union(*(self._by_selector[key] for key in keys))

    def take_peers(self, *, everything: bool) -> dict[str, frozenset[Peer]]:
        """Returns the groups (as Peers) that contain each address, and resets the tracking of changes.

        Without `everything`, it returns only the addresses whose groups have changed since the last call. An
        address that is no longer in any group has an empty set.
        """
        changed, self._changed_addresses = self._changed_addresses, set()
        return {
            each: frozenset(self._peers.get(each, ())) for each in (self._peers if everything else changed)
        }

    def apply(self, orders: Iterable[agent.Order], *, is_snapshot: bool = False) -> None:
        """Applies updates of policies and groups.

        `is_snapshot` means that they list the complete state, so that everything else is removed.
        """
        unlisted_policies = set(self._policies) if is_snapshot else set()
        unlisted_groups = set(self._groups) if is_snapshot else set()
        for order in orders:
            entry = wire.Piece.FromString(order.object.policy)
            match entry.WhichOneof("piece"):
                case "policy":
                    name = entry.policy.namespace, entry.policy.name
                    unlisted_policies.discard(name)
                    current = self._policies.get(name)
                    if order.removed:
                        self._set_policy(name, None)
                    elif current is None or current.encoded_entry != order.object.policy:
                        self._set_policy(name, _decode_policy(entry.policy, order.object.policy))
                case "group":
                    unlisted_groups.discard(entry.group.id)
                    self._set_group(entry.group.id, None if order.removed else _members(entry.group))
                case "members" if entry.members.id in self._groups:
                    self._change_members(entry.members.id, _members(entry.members), removed=order.removed)
        for name in unlisted_policies:
            self._set_policy(name, None)
        for group in unlisted_groups:
            self._set_group(group, None)

    def dump(self) -> bytes:
        """Serializes the catalog for the disk, as a list of Orders from which `apply` can restore it."""
        message = agent.Orders()
        for group_id, members in sorted(self._groups.items()):
            entry = wire.Piece(group=wire.Group(id=group_id))
            for address, protocol, port in sorted(members):
                entry.group.members.add(address=address, protocol=protocol, port=port)
            message.orders.add().object.policy = entry.SerializeToString()
        for key in sorted(self._policies):
            message.orders.add().object.policy = self._policies[key].encoded_entry
        return message.SerializeToString()

    def _set_policy(self, name: _Name, new: CompiledPolicy | None) -> None:
        self.version += 1
        self._cached_select.cache_clear()
        if (old := self._policies.pop(name, None)) is not None:
            key = old.namespace, old.selector
            self._by_selector[key].remove(old)
            if not self._by_selector[key]:
                del self._by_selector[key]
                self._index.remove(key, old.namespace)
        if new is not None:
            self._policies[name] = new
            key = new.namespace, new.selector
            if key not in self._by_selector:
                self._index.add(key, new.namespace, new.selector)
            self._by_selector.setdefault(key, set()).add(new)

    def _set_group(self, group: str, members: set[_Member] | None) -> None:
        before = self._groups.setdefault(group, set())
        after = members or set()
        self._change_members(group, before - after, removed=True)
        self._change_members(group, after - before, removed=False)
        if members is None:
            del self._groups[group]

    def _change_members(self, group: str, members: set[_Member], *, removed: bool) -> None:
        if removed:
            self._groups[group].difference_update(members)
        else:
            self._groups[group].update(members)
        for address, protocol, port in members:
            peers = self._peers.setdefault(address, set())
            peer: Peer = (group, protocol, port) if protocol else group
            if removed:
                peers.discard(peer)
            else:
                peers.add(peer)
            if not peers:
                del self._peers[address]
            self._changed_addresses.add(address)


def _members(group: wire.Group) -> set[_Member]:
    return {(each.address, each.protocol, each.port) for each in group.members}


def _decode_policy(policy: wire.Policy, encoded_entry: bytes) -> CompiledPolicy:
    rules = {}
    if policy.HasField("ingress"):
        rules[INGRESS] = tuple(map(_decode_rule, policy.ingress.rules))
    if policy.HasField("egress"):
        rules[EGRESS] = tuple(map(_decode_rule, policy.egress.rules))
    return CompiledPolicy(
        policy.namespace, policy.name, selector_from(policy.pod_selector), rules, encoded_entry
    )


def _decode_rule(rule: wire.Rule) -> CompiledRule:
    ranges = ",".join(f"{each.first}-{each.last}" for each in rule.ranges)
    ports = frozenset((PROTOCOL_NUMBERS[each.protocol], each.first, each.last) for each in rule.ports)
    peers = (*rule.groups, ranges) if ranges else tuple(rule.groups)
    return CompiledRule(
        peers=(ANY_PEER,) if rule.any_peer else peers,
        ports=ALL_TRAFFIC if rule.any_port else ports,
        named_ports=tuple((each.protocol, each.name) for each in rule.named_ports),
        targets=tuple(rule.targets),
        ranges=ranges,
    )
