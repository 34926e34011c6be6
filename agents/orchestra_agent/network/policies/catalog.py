"""The policies and groups that the masters have sent, and the pods that each policy selects. Pure."""

from collections.abc import Iterable, Mapping
from functools import lru_cache
from typing import Final, NamedTuple

from orchestra.base.records import dataclass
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

# Each element is a protocol's number, a first port and a last port.
Ports = frozenset[tuple[int, int, int]]
# Every port, and also the protocols that have none.
EVERYTHING: Final[Ports] = frozenset({(0, 0, 0)})

# Something that an address can belong to: ANY_PEER, a group by its id, or the ranges of a rule as the text
# "FIRST-LAST,FIRST-LAST". A group of targets is named together with the member's protocol and port.
Peer = str | tuple[str, str, int]
ANY_PEER: Final = ""

_Member = tuple[str, str, int]
_Name = tuple[str, str]


class Rule(NamedTuple):
    """One rule of a policy."""

    peers: tuple[str, ...]
    ports: Ports
    named_ports: tuple[PortName, ...]
    # The ids of groups whose members bring their own ports.
    targets: tuple[str, ...]
    # The one of `peers` that has its ranges, or "".
    ranges: str


@dataclass(frozen=True, slots=True, eq=False)
class Policy:
    """One version of a policy. Two are equal only if they are the same object."""

    namespace: str
    name: str
    selector: Selector
    # It has a key for each direction in which the policy isolates pods.
    rules: Mapping[str, tuple[Rule, ...]]
    # The wire.Piece that it came in.
    piece: bytes


class Subject(NamedTuple):
    """All that decides what one pod is allowed."""

    policies: frozenset[Policy]
    named_ports: frozenset[tuple[PortName, int]]

    def names(self, direction: str) -> list[str]:
        """Returns the names of the policies that isolate the pod in a direction."""
        return sorted(each.name for each in self.policies if direction in each.rules)


class Catalog:
    """Takes the masters' orders, and keeps note of the addresses that they change."""

    def __init__(self) -> None:
        self._policies: dict[_Name, Policy] = {}
        # Policies often share their selector, which is then matched once.
        self._by_selector: dict[tuple[str, Selector], set[Policy]] = {}
        self._index = SelectorIndex[tuple[str, Selector]]()
        # Pods with the same policies share one set, which compares with itself at no cost.
        self._selected = lru_cache(256)(self._select)
        self._groups: dict[str, set[_Member]] = {}
        self._peers: dict[str, set[Peer]] = {}
        self._changed_addresses: set[str] = set()
        # Counts the changes of policies.
        self.version = 0

    def __bool__(self) -> bool:
        return bool(self._policies)

    def policies(self) -> Iterable[Policy]:
        """Returns all policies."""
        return self._policies.values()

    def subject(self, pod: core.Pod) -> Subject | None:
        """Returns the policies of a pod, or None if none selects it."""
        labels = dict(pod.metadata.labels)
        keys = self._index.candidates(pod.metadata.namespace, labels)
        found = self._selected(frozenset(key for key in keys if key[1].matches(labels)))
        return Subject(found, frozenset(named_ports(pod).items())) if found else None

    def _select(self, keys: frozenset[tuple[str, Selector]]) -> frozenset[Policy]:
        return frozenset().union(*(self._by_selector[key] for key in keys))

    def take_peers(self, *, everything: bool) -> dict[str, frozenset[Peer]]:
        """Returns what each address belongs to, for all addresses or only for the changed ones."""
        changed, self._changed_addresses = self._changed_addresses, set()
        return {
            each: frozenset(self._peers.get(each, ())) for each in (self._peers if everything else changed)
        }

    def apply(self, orders: Iterable[agent.Order], *, is_whole: bool = False) -> None:
        """Carries out orders about policies. If they are a whole list, what they do not name is removed."""
        unlisted_policies = set(self._policies) if is_whole else set()
        unlisted_groups = set(self._groups) if is_whole else set()
        for order in orders:
            piece = wire.Piece.FromString(order.object.policy)
            match piece.WhichOneof("piece"):
                case "policy":
                    name = piece.policy.namespace, piece.policy.name
                    unlisted_policies.discard(name)
                    known = self._policies.get(name)
                    if order.removed:
                        self._set_policy(name, None)
                    elif known is None or known.piece != order.object.policy:
                        self._set_policy(name, _policy(piece.policy, order.object.policy))
                case "group":
                    unlisted_groups.discard(piece.group.id)
                    self._set_group(piece.group.id, None if order.removed else _members(piece.group))
                case "members" if piece.members.id in self._groups:
                    self._change_members(piece.members.id, _members(piece.members), removed=order.removed)
        for name in unlisted_policies:
            self._set_policy(name, None)
        for group in unlisted_groups:
            self._set_group(group, None)

    def dump(self) -> bytes:
        """Encodes everything as an Orders message, which `apply` takes after a restart."""
        found = agent.Orders()
        for name, members in sorted(self._groups.items()):
            piece = wire.Piece(group=wire.Group(id=name))
            for address, protocol, port in sorted(members):
                piece.group.members.add(address=address, protocol=protocol, port=port)
            found.orders.add().object.policy = piece.SerializeToString()
        for key in sorted(self._policies):
            found.orders.add().object.policy = self._policies[key].piece
        return found.SerializeToString()

    def _set_policy(self, name: _Name, new: Policy | None) -> None:
        self.version += 1
        self._selected.cache_clear()
        if (old := self._policies.pop(name, None)) is not None:
            key = old.namespace, old.selector
            self._by_selector[key].remove(old)
            if not self._by_selector[key]:
                del self._by_selector[key]
                self._index.remove(key, old.namespace)
        if new is not None:
            self._policies[name], key = new, (new.namespace, new.selector)
            if key not in self._by_selector:
                self._index.add(key, *key)
            self._by_selector.setdefault(key, set()).add(new)

    def _set_group(self, group: str, members: set[_Member] | None) -> None:
        before = self._groups.setdefault(group, set())
        after = members or set()
        self._change_members(group, before - after, removed=True)
        self._change_members(group, after - before, removed=False)
        if members is None:
            del self._groups[group]

    def _change_members(self, group: str, members: set[_Member], *, removed: bool) -> None:
        (self._groups[group].difference_update if removed else self._groups[group].update)(members)
        for address, protocol, port in members:
            peers = self._peers.setdefault(address, set())
            (peers.discard if removed else peers.add)((group, protocol, port) if protocol else group)
            if not peers:
                del self._peers[address]
            self._changed_addresses.add(address)


def _members(group: wire.Group) -> set[_Member]:
    return {(each.address, each.protocol, each.port) for each in group.members}


def _policy(sent: wire.Policy, piece: bytes) -> Policy:
    rules = {
        direction: tuple(map(_rule, found.rules))
        for direction, found, is_set in (
            (INGRESS, sent.ingress, sent.HasField("ingress")),
            (EGRESS, sent.egress, sent.HasField("egress")),
        )
        if is_set
    }
    return Policy(sent.namespace, sent.name, selector_from(sent.pod_selector), rules, piece)


def _rule(sent: wire.Rule) -> Rule:
    ranges = ",".join(f"{each.first}-{each.last}" for each in sent.ranges)
    ports = frozenset((PROTOCOL_NUMBERS[each.protocol], each.first, each.last) for each in sent.ports)
    return Rule(
        (ANY_PEER,) if sent.any_peer else (*sent.groups, *[ranges] * bool(ranges)),
        EVERYTHING if sent.any_port else ports,
        tuple((each.protocol, each.name) for each in sent.named_ports),
        tuple(sent.targets),
        ranges,
    )
