"""Keeps the members of NetworkPolicy address groups current, and sends their changes to the nodes.

A node *has* a group while it enforces a policy that refers to the group. The caller says with `acquire` and
`release` which nodes have which groups.
"""

from bisect import bisect_right
from collections.abc import Callable, Collection, Hashable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from math import inf
from typing import NamedTuple

from orchestra.base.varint import varint
from orchestra.objects.selectors import Selector
from orchestra.objects.traffic.compiling import GroupDefinition, address_number
from orchestra.objects.traffic.indexes import ALL_NAMESPACES, LabelIndex, SelectorIndex
from orchestra.objects.traffic.peers import TrafficEndpoint, address_owner
from orchestra.pb import policies_v1_pb2 as wire

# A generator that does its work while it is iterated. It yields often, so that the caller can let other tasks
# run. The caller must exhaust it before it starts another change.
Steps = Iterator[None]


class PolicyUpdate(NamedTuple):
    """One update for a node's agent: a policy, a whole group, or one member of a group."""

    # Identifies the policy, group or member. A later update with the same key supersedes an earlier one.
    key: Hashable
    # A serialized wire.Piece, which is the protobuf message for one such update.
    encoded_entry: bytes
    # True for a removal; False for an addition or a replacement.
    removed: bool = False


# Sends an update to the nodes with the given names.
Send = Callable[[Collection[str], PolicyUpdate], None]


@dataclass(slots=True, eq=False)
class _Group:
    """The state of one group. Dicts whose values are None serve as sets with a stable order."""

    id: str
    definition: GroupDefinition
    # The namespaces that the group currently selects, or just ALL_NAMESPACES.
    namespaces: dict[str, None] = field(default_factory=dict)
    # Each member is a serialized wire.Group with only that member. Protobuf parses the concatenation of such
    # messages as one wire.Group with all the members.
    members: dict[bytes, None] = field(default_factory=dict)
    # The nodes that have the group, each with the number of its policies that refer to the group.
    nodes: dict[str, int] = field(default_factory=dict)

    def update(self) -> PolicyUpdate:
        """Returns the update that sends the whole group."""
        body = b"".join((wire.Group(id=self.id).SerializeToString(), *self.members))
        # 0x12 is the protobuf tag of Piece.group.
        return PolicyUpdate(("group", self.id), b"\x12" + varint(len(body)) + body)

    def selects(self, endpoint: TrafficEndpoint) -> bool:
        """Whether the group selects both the endpoint's `role` (pod, proxy or DNS server) and its labels."""
        return endpoint.role in self.definition.roles and self.definition.scope.pods.matches(endpoint.labels)

    def members_at(self, address: str, endpoint: TrafficEndpoint) -> list[bytes]:
        """Returns the serialized members for one address of an endpoint that the group selects."""
        # With named ports, each member is an address together with the endpoint's number for one of these
        # ports.
        named_ports = self.definition.names
        if not named_ports:
            # Encoded by hand for speed: the tag and length of Group.members, and then of Member.address.
            return [b"\x12%c\x0a%c%b" % (len(address) + 2, len(address), address.encode())]
        # An egress rule may combine ipBlocks with named ports. Its group then has only the endpoints whose
        # addresses are inside the blocks.
        ip_blocks = self.definition.spans
        if ip_blocks:
            number = address_number(address)
            index = bisect_right(ip_blocks, (number, inf))
            if not index or ip_blocks[index - 1][1] < number:
                return []
        return [
            wire.Group(
                members=[wire.Member(address=address, protocol=protocol, port=port)]
            ).SerializeToString()
            for (protocol, port_name), port in endpoint.ports.items()
            if (protocol, port_name) in named_ports
        ]


class GroupTracker:
    """Tracks all endpoints and namespaces of the cluster, and the groups that at least one node has."""

    def __init__(self, send: Send) -> None:
        self._send = send
        # The caller chooses each endpoint's key.
        self._endpoints: dict[Hashable, TrafficEndpoint] = {}
        self._by_labels = LabelIndex[Hashable]()
        # The endpoints that claim each IP address. There can be several, because the status of an old pod may
        # still list an address that a new pod has got.
        self._claimants: dict[str, dict[Hashable, TrafficEndpoint]] = {}
        # The labels of each namespace.
        self._namespaces: dict[str, Mapping[str, str]] = {}
        # The methods of an index take the namespace of an entry. A Namespace object is itself in no
        # namespace, so this index and `_by_namespace_selector` are always passed ALL_NAMESPACES.
        self._namespaces_by_labels = LabelIndex[str]()
        self._groups: dict[str, _Group] = {}
        # Each group is in this index once for each of its `namespaces`.
        self._by_pod_selector = SelectorIndex[_Group]()
        self._by_namespace_selector = SelectorIndex[_Group]()

    def get_endpoint(self, key: Hashable) -> TrafficEndpoint | None:
        """Returns the endpoint that was last set under a key, or None."""
        return self._endpoints.get(key)

    def candidates(self, namespace: str, selector: Selector) -> list[TrafficEndpoint]:
        """Returns a superset of the endpoints in a namespace that match a selector."""
        return [self._endpoints[key] for key in self._by_labels.candidates(namespace, selector)]

    def updates_for(self, node: str) -> list[PolicyUpdate]:
        """Returns an update for each group that a node has, with all its current members."""
        return [group.update() for group in self._groups.values() if node in group.nodes]

    def acquire(self, group_id: str, definition: GroupDefinition, nodes: Collection[str]) -> Steps:
        """Adds a reference to a group on each of these nodes, and sends the group to those that lacked it."""
        if (group := self._groups.get(group_id)) is None:
            group = self._groups[group_id] = _Group(group_id, definition)
            for namespace in self._namespaces_of(group):
                yield from self._add_namespace(group, namespace)
        new_nodes = [node for node in nodes if node not in group.nodes]
        for node in nodes:
            group.nodes[node] = group.nodes.get(node, 0) + 1
        if new_nodes:
            self._send(new_nodes, group.update())
        yield

    def release(self, group_id: str, nodes: Collection[str]) -> Steps:
        """Undoes `acquire`. A group is removed from a node with its last reference there."""
        group = self._groups[group_id]
        for node in nodes:
            group.nodes[node] -= 1
        if unneeded_on := [node for node in nodes if not group.nodes[node]]:
            for node in unneeded_on:
                del group.nodes[node]
            removal = wire.Piece(group=wire.Group(id=group_id)).SerializeToString()
            self._send(unneeded_on, PolicyUpdate(("group", group_id), removal, removed=True))
        if not group.nodes:
            del self._groups[group_id]
            for namespace in group.namespaces:
                self._by_pod_selector.remove(group, namespace)
            if _namespace_selector(group) is not None:
                self._by_namespace_selector.remove(group, ALL_NAMESPACES)
        yield

    def set_endpoint(self, key: Hashable, new: TrafficEndpoint | None) -> Steps:
        """Adds, replaces or (with None) removes an endpoint, and sends the resulting changes of members."""
        old = self._endpoints.pop(key, None)
        old_and_new = [endpoint for endpoint in (old, new) if endpoint is not None]
        before = {
            address: self.owner_of(address) for endpoint in old_and_new for address in endpoint.addresses
        }
        if old is not None:
            self._by_labels.remove(key, old.namespace, old.labels)
            for address in old.addresses:
                self._claimants[address].pop(key, None)
        if new is not None:
            self._endpoints[key] = new
            self._by_labels.add(key, new.namespace, new.labels)
            for address in new.addresses:
                self._claimants.setdefault(address, {})[key] = new
        for address, earlier in before.items():
            if (later := self.owner_of(address)) is None:
                del self._claimants[address]
            old_memberships = self._memberships(address, earlier)
            new_memberships = self._memberships(address, later)
            for group, member in old_memberships:
                if (group, member) not in new_memberships:
                    self._change_member(group, member, removed=True)
                    yield
            for group, member in new_memberships:
                if (group, member) not in old_memberships:
                    self._change_member(group, member, removed=False)
                    yield

    def set_namespace(self, name: str, labels: Mapping[str, str] | None) -> Steps:
        """Adds, changes or (with None) removes a namespace, and sends the resulting changes of members."""
        old = self._namespaces.pop(name, None)
        if old is not None:
            self._namespaces_by_labels.remove(name, ALL_NAMESPACES, old)
        if labels is not None:
            self._namespaces[name] = labels
            self._namespaces_by_labels.add(name, ALL_NAMESPACES, labels)
        candidate_lists = (
            self._by_namespace_selector.candidates(ALL_NAMESPACES, each or {}) for each in (old, labels)
        )
        for group in dict.fromkeys(group for groups in candidate_lists for group in groups):
            selector = _namespace_selector(group)
            is_selected = selector is not None and labels is not None and selector.matches(labels)
            if is_selected != (name in group.namespaces):
                yield from (
                    self._add_namespace(group, name) if is_selected else self._remove_namespace(group, name)
                )

    def _namespaces_of(self, group: _Group) -> list[str]:
        """Returns the namespaces that a new group selects, and indexes its namespace selector, if any."""
        if (selector := _namespace_selector(group)) is None:
            where = group.definition.scope.namespaces
            return [where if isinstance(where, str) else ALL_NAMESPACES]
        self._by_namespace_selector.add(group, ALL_NAMESPACES, selector)
        names = self._namespaces_by_labels.candidates(ALL_NAMESPACES, selector)
        return [name for name in names if selector.matches(self._namespaces[name])]

    def _add_namespace(self, group: _Group, namespace: str) -> Steps:
        group.namespaces[namespace] = None
        self._by_pod_selector.add(group, namespace, group.definition.scope.pods)
        yield from self._change_all(group, namespace, removed=False)

    def _remove_namespace(self, group: _Group, namespace: str) -> Steps:
        del group.namespaces[namespace]
        self._by_pod_selector.remove(group, namespace)
        yield from self._change_all(group, namespace, removed=True)

    def _change_all(self, group: _Group, namespace: str, *, removed: bool) -> Steps:
        """Adds or removes all members that a group has in one namespace."""
        yield
        for endpoint in self.candidates(namespace, group.definition.scope.pods):
            if group.selects(endpoint):
                for address in endpoint.addresses:
                    if len(self._claimants[address]) == 1 or self.owner_of(address) is endpoint:
                        for member in group.members_at(address, endpoint):
                            self._change_member(group, member, removed=removed)
            yield

    def owner_of(self, address: str) -> TrafficEndpoint | None:
        """Returns the endpoint that owns an IP address, or None. If several pods list it, the newest does."""
        return address_owner(self._claimants.get(address, {}).values())

    def nodes_granting_more(
        self, old: TrafficEndpoint, new: TrafficEndpoint, addresses: Iterable[str]
    ) -> set[str]:
        """Returns the nodes of the groups that lose a member if `new` gets these addresses from `old`."""
        nodes: set[str] = set()
        for address in addresses:
            for group, _ in self._memberships(address, old).keys() - self._memberships(address, new).keys():
                nodes.update(group.nodes)
        return nodes

    def _memberships(
        self, address: str, endpoint: TrafficEndpoint | None
    ) -> dict[tuple[_Group, bytes], None]:
        """Returns the (group, member) pairs that result if this endpoint owns the address."""
        if endpoint is None:
            return {}
        groups = filter(
            lambda group: group.selects(endpoint),
            self._by_pod_selector.candidates(endpoint.namespace, endpoint.labels),
        )
        return {(group, member): None for group in groups for member in group.members_at(address, endpoint)}

    def _change_member(self, group: _Group, member: bytes, *, removed: bool) -> None:
        if removed:
            group.members.pop(member, None)
        else:
            group.members[member] = None
        if group.nodes:
            # `Piece.members` adds or removes only the listed members, whereas `Piece.group` replaces all.
            entry = wire.Piece(members=wire.Group(id=group.id))
            entry.members.MergeFromString(member)
            self._send(group.nodes, PolicyUpdate((group.id, member), entry.SerializeToString(), removed))


def _namespace_selector(group: _Group) -> Selector | None:
    """Returns a group's namespace selector, or None if the group covers one named namespace, or all."""
    namespaces = group.definition.scope.namespaces
    return None if isinstance(namespaces, str) or namespaces.everything else namespaces
