"""The members of the groups that nodes need, kept current while pods, nodes and namespaces change."""

from bisect import bisect_right
from collections.abc import Callable, Collection, Hashable, Iterator, Mapping
from dataclasses import field
from math import inf
from typing import NamedTuple

from orchestra.base.records import dataclass
from orchestra.base.varint import varint
from orchestra.objects.selectors import Selector
from orchestra.objects.traffic.compiling import Definition, number_of
from orchestra.objects.traffic.indexes import ALL_NAMESPACES, LabelIndex, SelectorIndex
from orchestra.objects.traffic.peers import End, holder
from orchestra.pb import policies_v1_pb2 as wire

# Work that is done by iterating. It yields often, so that its caller can let other work run. No other change
# may begin before it has ended.
Steps = Iterator[None]


class Order(NamedTuple):
    """An encoded wire.Piece. A later order with the same key makes an earlier one needless."""

    key: Hashable
    piece: bytes
    removed: bool = False


# Sends an order to some nodes.
Send = Callable[[Collection[str], Order], None]


@dataclass(slots=True, eq=False)
class _Group:
    id: str
    definition: Definition
    # The namespaces that it selects now.
    namespaces: dict[str, None] = field(default_factory=dict)
    # Each is an encoded wire.Group with one member and nothing else.
    members: dict[bytes, None] = field(default_factory=dict)
    # The nodes that have it, each with the number of its policies that name it.
    nodes: dict[str, int] = field(default_factory=dict)

    def order(self) -> Order:
        body = b"".join((wire.Group(id=self.id).SerializeToString(), *self.members))
        return Order(("group", self.id), b"\x12" + varint(len(body)) + body)  # Piece.group

    def selects(self, end: End) -> bool:
        return end.role in self.definition.roles and self.definition.scope.pods.matches(end.labels)

    def members_at(self, address: str, end: End) -> list[bytes]:
        """Returns the members that one address of a selected end makes."""
        names = self.definition.names
        spans = self.definition.spans
        if not names:
            # Group.members, and in it Member.address.
            return [b"\x12%c\x0a%c%b" % (len(address) + 2, len(address), address.encode())]
        if spans:
            number = number_of(address)
            at = bisect_right(spans, (number, inf))
            if not at or spans[at - 1][1] < number:
                return []
        return [
            wire.Group(
                members=[wire.Member(address=address, protocol=name[0], port=port)]
            ).SerializeToString()
            for name, port in end.ports.items()
            if name in names
        ]


class Groups:
    """All ends and namespaces of the cluster, and the groups that at least one node has."""

    def __init__(self, send: Send) -> None:
        self._send = send
        self._ends: dict[Hashable, End] = {}
        self._by_labels = LabelIndex[Hashable]()
        self._claimants: dict[str, dict[Hashable, End]] = {}
        self._namespaces: dict[str, Mapping[str, str]] = {}
        self._namespaces_by_labels = LabelIndex[str]()
        self._groups: dict[str, _Group] = {}
        self._by_pod_selector = SelectorIndex[_Group]()
        self._by_namespace_selector = SelectorIndex[_Group]()

    def end(self, key: Hashable) -> End | None:
        """Returns the end that was last set under a key."""
        return self._ends.get(key)

    def candidates(self, namespace: str, selector: Selector) -> list[End]:
        """Returns all ends of a namespace that match a selector, and some others."""
        return [self._ends[key] for key in self._by_labels.candidates(namespace, selector)]

    def orders_of(self, node: str) -> list[Order]:
        """Returns the groups that a node has."""
        return [group.order() for group in self._groups.values() if node in group.nodes]

    def give(self, group_id: str, definition: Definition, nodes: Collection[str]) -> Steps:
        """Counts one more policy that names a group on each of these nodes, and sends it where it is new."""
        if (group := self._groups.get(group_id)) is None:
            group = self._groups[group_id] = _Group(group_id, definition)
            for namespace in self._namespaces_of(group):
                yield from self._enter(group, namespace)
        fresh = [node for node in nodes if node not in group.nodes]
        for node in nodes:
            group.nodes[node] = group.nodes.get(node, 0) + 1
        if fresh:
            self._send(fresh, group.order())
        yield

    def take(self, group_id: str, nodes: Collection[str]) -> Steps:
        """Undoes give()."""
        group = self._groups[group_id]
        for node in nodes:
            group.nodes[node] -= 1
        if done := [node for node in nodes if not group.nodes[node]]:
            for node in done:
                del group.nodes[node]
            gone = wire.Piece(group=wire.Group(id=group_id)).SerializeToString()
            self._send(done, Order(("group", group_id), gone, removed=True))
        if not group.nodes:
            del self._groups[group_id]
            for namespace in group.namespaces:
                self._by_pod_selector.remove(group, namespace)
            if _namespace_selector(group) is not None:
                self._by_namespace_selector.remove(group, ALL_NAMESPACES)
        yield

    def set_end(self, key: Hashable, new: End | None) -> Steps:
        """Adds, replaces or removes an end, and sends the members that come and go."""
        old = self._ends.pop(key, None)
        both = [end for end in (old, new) if end is not None]
        before = {address: self.holder_of(address) for end in both for address in end.addresses}
        if old is not None:
            self._by_labels.remove(key, old.namespace, old.labels)
            for address in old.addresses:
                self._claimants[address].pop(key, None)
        if new is not None:
            self._ends[key] = new
            self._by_labels.add(key, new.namespace, new.labels)
            for address in new.addresses:
                self._claimants.setdefault(address, {})[key] = new
        for address, earlier in before.items():
            if (later := self.holder_of(address)) is None:
                del self._claimants[address]
            was = self._memberships(address, earlier)
            now = self._memberships(address, later)
            for changed, others, removed in ((was, now, True), (now, was, False)):
                for group, member in changed:
                    if (group, member) not in others:
                        self._change(group, member, removed=removed)
                        yield

    def set_namespace(self, name: str, labels: Mapping[str, str] | None) -> Steps:
        """Adds, changes or removes a namespace, and sends the members that come and go."""
        old = self._namespaces.pop(name, None)
        if old is not None:
            self._namespaces_by_labels.remove(name, ALL_NAMESPACES, old)
        if labels is not None:
            self._namespaces[name] = labels
            self._namespaces_by_labels.add(name, ALL_NAMESPACES, labels)
        near = (self._by_namespace_selector.candidates(ALL_NAMESPACES, each or {}) for each in (old, labels))
        for group in dict.fromkeys(group for groups in near for group in groups):
            selector = _namespace_selector(group)
            is_selected = selector is not None and labels is not None and selector.matches(labels)
            if is_selected != (name in group.namespaces):
                yield from self._enter(group, name) if is_selected else self._leave(group, name)

    def _namespaces_of(self, group: _Group) -> list[str]:
        """Returns the namespaces that a new group selects, and follows their labels for it from now on."""
        if (selector := _namespace_selector(group)) is None:
            where = group.definition.scope.namespaces
            return [where if isinstance(where, str) else ALL_NAMESPACES]
        self._by_namespace_selector.add(group, ALL_NAMESPACES, selector)
        names = self._namespaces_by_labels.candidates(ALL_NAMESPACES, selector)
        return [name for name in names if selector.matches(self._namespaces[name])]

    def _enter(self, group: _Group, namespace: str) -> Steps:
        group.namespaces[namespace] = None
        self._by_pod_selector.add(group, namespace, group.definition.scope.pods)
        yield from self._change_all(group, namespace, removed=False)

    def _leave(self, group: _Group, namespace: str) -> Steps:
        del group.namespaces[namespace]
        self._by_pod_selector.remove(group, namespace)
        yield from self._change_all(group, namespace, removed=True)

    def _change_all(self, group: _Group, namespace: str, *, removed: bool) -> Steps:
        yield
        for end in self.candidates(namespace, group.definition.scope.pods):
            for address in end.addresses if group.selects(end) else ():
                if len(self._claimants[address]) == 1 or self.holder_of(address) is end:
                    for member in group.members_at(address, end):
                        self._change(group, member, removed=removed)
            yield

    def holder_of(self, address: str) -> End | None:
        """Returns the end that has an address."""
        return holder(self._claimants.get(address, {}).values())

    def _memberships(self, address: str, end: End | None) -> dict[tuple[_Group, bytes], None]:
        if end is None:
            return {}
        groups = filter(
            lambda group: group.selects(end), self._by_pod_selector.candidates(end.namespace, end.labels)
        )
        return {(group, member): None for group in groups for member in group.members_at(address, end)}

    def _change(self, group: _Group, member: bytes, *, removed: bool) -> None:
        if removed:
            group.members.pop(member, None)
        else:
            group.members[member] = None
        if group.nodes:
            piece = wire.Piece(members=wire.Group(id=group.id))
            piece.members.MergeFromString(member)
            self._send(group.nodes, Order((group.id, member), piece.SerializeToString(), removed))


def _namespace_selector(group: _Group) -> Selector | None:
    """Returns a group's selector of namespaces, unless their labels make no difference."""
    where = group.definition.scope.namespaces
    return None if isinstance(where, str) or where.everything else where
