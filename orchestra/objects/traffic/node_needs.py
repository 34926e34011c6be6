"""Which policies and groups each node needs, kept current while the cluster changes.

Policies with the same selector share their count of pods, and selectors are indexed, so the cost of a pod's
change depends on what selects that pod, and not on the number of policies.
"""

from collections import deque
from collections.abc import Collection, Iterable, Mapping
from dataclasses import field
from itertools import chain

from orchestra.base.records import dataclass
from orchestra.objects.selectors import Selector, selector_from
from orchestra.objects.traffic.compiling import Compiled, compile_policy
from orchestra.objects.traffic.groups import Groups, Order, Send, Steps
from orchestra.objects.traffic.indexes import SelectorIndex
from orchestra.objects.traffic.peers import End, Role, is_selectable, node_ends, pod_end
from orchestra.pb import core, networking
from orchestra.pb import policies_v1_pb2 as wire

# A namespace and a name.
Name = tuple[str, str]


@dataclass(slots=True, eq=False)
class _Subject:
    """The pods that the policies with one selector apply to."""

    namespace: str
    selector: Selector
    policies: dict[Name, "_Policy"] = field(default_factory=dict)
    # The number of these pods on each node. It is 0 on a node that has yet to be swept.
    pods: dict[str, int] = field(default_factory=dict)


@dataclass(slots=True, eq=False)
class _Policy:
    compiled: Compiled
    order: Order
    subject: _Subject
    # The nodes that have it.
    nodes: set[str] = field(default_factory=set)


class Needs:
    """Takes the cluster's changes, one at a time, and sends the orders that follow from them."""

    def __init__(self, send: Send) -> None:
        self._send = send
        self._groups = Groups(send)
        self._policies: dict[Name, _Policy] = {}
        self._subjects: dict[tuple[str, Selector], _Subject] = {}
        self._index = SelectorIndex[_Subject]()
        # Subjects that have lost their last pod on a node, each with whether a sweep has seen that.
        self._unused: dict[tuple[_Subject, str], bool] = {}

    @property
    def has_unused(self) -> bool:
        """Whether sweep() has anything to do."""
        return bool(self._unused)

    def end_at(self, address: str) -> End | None:
        """Returns what has an address."""
        return self._groups.holder_of(address)

    def orders_of(self, node: str) -> list[Order]:
        """Returns all that a node has been sent, groups first. It may be called between any two steps."""
        policies = [policy.order for policy in self._policies.values() if node in policy.nodes]
        return self._groups.orders_of(node) + policies

    def set_namespace(self, name: str, labels: Mapping[str, str] | None) -> Steps:
        """Adds, changes or removes a namespace."""
        return self._groups.set_namespace(name, labels)

    def set_node(self, name: str, node: core.Node | None) -> Steps:
        """Adds, changes or removes a node's proxy and DNS server."""
        ends = {} if node is None else {end.role: end for end in node_ends(node)}
        for role in (Role.PROXY, Role.DNS):
            yield from self._groups.set_end((role, "", name), ends.get(role))

    def set_pod(self, name: Name, pod: core.Pod | None) -> Steps:
        """Adds, changes or removes a pod."""
        old = self._groups.end(name)
        new = pod_end(pod) if pod is not None and pod.spec.nodeName and is_selectable(pod) else None
        if old == new:
            return
        yield from self._groups.set_end(name, new)
        if old is not None and new is not None and (old.node, old.labels) == (new.node, new.labels):
            return
        for subject, node in self._selecting(new):
            is_new = node not in subject.pods
            subject.pods[node] = subject.pods.get(node, 0) + 1
            self._unused.pop((subject, node), None)
            for policy in subject.policies.values() if is_new else ():
                yield from self._give_groups(policy, [node])
                self._give(policy, [node])
                yield
        for subject, node in self._selecting(old):
            subject.pods[node] -= 1
            if not subject.pods[node]:
                self._unused[subject, node] = False

    def set_policy(self, name: Name, compiled: Compiled | None) -> Steps:
        """Adds, replaces or removes a policy."""
        old = self._policies.get(name)
        new = None
        if old is not None and old.compiled == compiled:
            return
        if compiled is not None:
            key = name[0], selector_from(compiled.policy.pod_selector)
            if key not in self._subjects:
                yield from self._add_subject(*key)
            piece = wire.Piece(policy=compiled.policy).SerializeToString(deterministic=True)
            new = _Policy(compiled, Order(("policy", *name), piece), self._subjects[key])
            yield from self._give_groups(new, new.subject.pods)
            self._policies[name] = new.subject.policies[name] = new
            self._give(new, new.subject.pods)
        else:
            self._policies.pop(name, None)
        if old is None:
            return
        self._take(old, sorted(old.nodes if new is None else old.nodes - new.nodes))
        yield from self._take_groups(old, old.subject.pods)
        if new is None or new.subject is not old.subject:
            del old.subject.policies[name]
            if not old.subject.policies:
                self._remove_subject(old.subject)

    def sweep(self) -> Steps:
        """Takes those policies from the nodes that have selected no pod there since the last sweep.

        A policy stays that long because a pod that was deleted by force still runs, and because the next pod
        often needs it again.
        """
        for (subject, node), is_due in tuple(self._unused.items()):
            self._unused[subject, node] = True
            if is_due:
                del self._unused[subject, node], subject.pods[node]
                for policy in subject.policies.values():
                    self._take(policy, [node])
                    yield from self._take_groups(policy, [node])
                    yield

    def _selecting(self, end: End | None) -> list[tuple[_Subject, str]]:
        if end is None:
            return []
        subjects = self._index.candidates(end.namespace, end.labels)
        return [(subject, end.node) for subject in subjects if subject.selector.matches(end.labels)]

    def _add_subject(self, namespace: str, selector: Selector) -> Steps:
        subject = self._subjects[namespace, selector] = _Subject(namespace, selector)
        self._index.add(subject, namespace, selector)
        for end in self._groups.candidates(namespace, selector):
            if end.role is Role.POD and selector.matches(end.labels):
                subject.pods[end.node] = subject.pods.get(end.node, 0) + 1
            yield

    def _remove_subject(self, subject: _Subject) -> None:
        del self._subjects[subject.namespace, subject.selector]
        self._index.remove(subject, subject.namespace)
        for node in subject.pods:
            self._unused.pop((subject, node), None)

    def _give_groups(self, policy: _Policy, nodes: Collection[str]) -> Steps:
        for group, definition in policy.compiled.groups.items() if nodes else ():
            yield from self._groups.give(group, definition, nodes)

    def _take_groups(self, policy: _Policy, nodes: Collection[str]) -> Steps:
        for group in policy.compiled.groups if nodes else ():
            yield from self._groups.take(group, nodes)

    def _give(self, policy: _Policy, nodes: Collection[str]) -> None:
        policy.nodes.update(nodes)
        self._send(nodes, policy.order)

    def _take(self, policy: _Policy, nodes: Collection[str]) -> None:
        policy.nodes.difference_update(nodes)
        named = wire.Policy(namespace=policy.compiled.policy.namespace, name=policy.compiled.policy.name)
        self._send(nodes, Order(policy.order.key, wire.Piece(policy=named).SerializeToString(), removed=True))


def pieces_for(
    node: str,
    policies: Iterable[networking.NetworkPolicy],
    pods: Iterable[core.Pod],
    namespaces: Iterable[core.Namespace],
    nodes: Iterable[core.Node] = (),
) -> list[wire.Piece]:
    """Returns the initial snapshot that a node gets in a cluster with these objects."""
    needs = Needs(lambda _nodes, _order: None)
    changes = chain(
        (needs.set_namespace(each.metadata.name, dict(each.metadata.labels)) for each in namespaces),
        (needs.set_node(each.metadata.name, each) for each in nodes),
        (needs.set_pod((each.metadata.namespace, each.metadata.name), each) for each in pods),
        (
            needs.set_policy((each.metadata.namespace, each.metadata.name), compile_policy(each))
            for each in policies
        ),
    )
    deque(chain.from_iterable(changes), maxlen=0)
    return [wire.Piece.FromString(order.piece) for order in needs.orders_of(node)]
