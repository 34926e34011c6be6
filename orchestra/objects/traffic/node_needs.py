"""Tracks which NetworkPolicies each node needs, and produces the updates for the nodes, which enforce them.

A node needs the policies that select one of its pods, and the groups to which those refer.

Policies with the same podSelector share one `_SelectedPods`, and these are indexed by selector. So the cost
of a pod's change depends on the policies that select that pod, not on how many policies exist.
"""

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field

from orchestra.objects.selectors import Selector, selector_from
from orchestra.objects.traffic.compiling import CompiledPolicy
from orchestra.objects.traffic.groups import GroupTracker, PolicyUpdate, Send, Steps
from orchestra.objects.traffic.indexes import SelectorIndex
from orchestra.objects.traffic.peers import (
    Role,
    TrafficEndpoint,
    is_selectable,
    pod_endpoint,
    proxy_and_dns_endpoints,
)
from orchestra.pb import core
from orchestra.pb import policies_v1_pb2 as wire

# A namespace and a name.
Name = tuple[str, str]


@dataclass(slots=True, eq=False)
class _SelectedPods:
    """A "selection": the pods that one podSelector selects in a namespace, and the policies that have it."""

    namespace: str
    selector: Selector
    policies: dict[Name, "_Policy"] = field(default_factory=dict)
    # The number of selected pods on each node. An entry with 0 stays until `sweep` removes it.
    pod_counts: dict[str, int] = field(default_factory=dict)


@dataclass(slots=True, eq=False)
class _Policy:
    compiled: CompiledPolicy
    # The update that sends the policy to a node.
    update: PolicyUpdate
    selection: _SelectedPods
    # The nodes to which the policy has been sent.
    nodes: set[str] = field(default_factory=set)


class NodePolicyTracker:
    """Takes the cluster's changes one at a time, and sends the resulting updates to the nodes.

    In the `set_*` methods, None removes the object.
    """

    def __init__(self, send: Send) -> None:
        """`send` takes the names of nodes, and an update to send to them."""
        self._send = send
        self._groups = GroupTracker(send)
        self._policies: dict[Name, _Policy] = {}
        self._selections: dict[tuple[str, Selector], _SelectedPods] = {}
        self._index = SelectorIndex[_SelectedPods]()
        # The (selection, node) pairs without any pod left. The value is True once a sweep has seen
        # the pair, which makes the next sweep remove it.
        self._unused: dict[tuple[_SelectedPods, str], bool] = {}

    @property
    def has_unused(self) -> bool:
        """Whether sweep() has anything to do."""
        return bool(self._unused)

    def endpoint_at(self, address: str) -> TrafficEndpoint | None:
        """Returns the pod, or the node's proxy or DNS server, that owns an IP address."""
        return self._groups.owner_of(address)

    def nodes_granting_more(self, old: core.Pod, new: core.Pod, addresses: Iterable[str]) -> set[str]:
        """Returns the nodes whose policies allow more to `old` than to `new` at these addresses."""
        return self._groups.nodes_granting_more(pod_endpoint(old), pod_endpoint(new), addresses)

    def updates_for(self, node: str) -> list[PolicyUpdate]:
        """Returns the updates for all of a node's groups, and then for all of its policies.

        It may be called while the generator of another method is paused.
        """
        policies = [policy.update for policy in self._policies.values() if node in policy.nodes]
        return self._groups.updates_for(node) + policies

    def set_namespace(self, name: str, labels: Mapping[str, str] | None) -> Steps:
        """Adds, changes or removes a namespace."""
        return self._groups.set_namespace(name, labels)

    def set_node(self, name: str, node: core.Node | None) -> Steps:
        """Adds, changes or removes a node's proxy and DNS server."""
        endpoints = (
            {} if node is None else {endpoint.role: endpoint for endpoint in proxy_and_dns_endpoints(node)}
        )
        for role in (Role.PROXY, Role.DNS):
            # The key has three parts, so that it cannot equal a pod's key (namespace, name).
            key = (role, "", name)
            yield from self._groups.set_endpoint(key, endpoints.get(role))

    def set_pod(self, name: Name, pod: core.Pod | None) -> Steps:
        """Adds, changes or removes a pod."""
        old = self._groups.get_endpoint(name)
        new = pod_endpoint(pod) if pod is not None and pod.spec.nodeName and is_selectable(pod) else None
        if old == new:
            return
        yield from self._groups.set_endpoint(name, new)
        if old is not None and new is not None and (old.node, old.labels) == (new.node, new.labels):
            return
        for selection, node in self._selecting(new):
            is_new = node not in selection.pod_counts
            selection.pod_counts[node] = selection.pod_counts.get(node, 0) + 1
            self._unused.pop((selection, node), None)
            if is_new:
                for policy in selection.policies.values():
                    yield from self._acquire_groups(policy, [node])
                    self._send_policy(policy, [node])
                    yield
        for selection, node in self._selecting(old):
            selection.pod_counts[node] -= 1
            if not selection.pod_counts[node]:
                self._unused[selection, node] = False

    def set_policy(self, name: Name, compiled: CompiledPolicy | None) -> Steps:
        """Adds, replaces or removes a policy."""
        old = self._policies.get(name)
        new = None
        if old is not None and old.compiled == compiled:
            return
        if compiled is not None:
            key = name[0], selector_from(compiled.policy.pod_selector)
            if key not in self._selections:
                yield from self._add_selection(*key)
            entry = wire.Piece(policy=compiled.policy).SerializeToString(deterministic=True)
            new = _Policy(compiled, PolicyUpdate(("policy", *name), entry), self._selections[key])
            yield from self._acquire_groups(new, new.selection.pod_counts)
            self._policies[name] = new.selection.policies[name] = new
            self._send_policy(new, new.selection.pod_counts)
        else:
            self._policies.pop(name, None)
        if old is None:
            return
        self._remove_policy(old, sorted(old.nodes if new is None else old.nodes - new.nodes))
        yield from self._release_groups(old, old.selection.pod_counts)
        if new is None or new.selection is not old.selection:
            del old.selection.policies[name]
            if not old.selection.policies:
                self._remove_selection(old.selection)

    def sweep(self) -> Steps:
        """Removes from each node the policies that have selected no pod there since the previous sweep.

        The caller runs this periodically while `has_unused` is true. The removal is delayed because a
        force-deleted pod may still be running, and because the node's next pod often needs the same policy.
        """
        for (selection, node), is_due in tuple(self._unused.items()):
            self._unused[selection, node] = True
            if is_due:
                del self._unused[selection, node], selection.pod_counts[node]
                for policy in selection.policies.values():
                    self._remove_policy(policy, [node])
                    yield from self._release_groups(policy, [node])
                    yield

    def _selecting(self, endpoint: TrafficEndpoint | None) -> list[tuple[_SelectedPods, str]]:
        """Returns each selection that includes a pod, paired with the pod's node."""
        if endpoint is None:
            return []
        selections = self._index.candidates(endpoint.namespace, endpoint.labels)
        return [
            (selection, endpoint.node)
            for selection in selections
            if selection.selector.matches(endpoint.labels)
        ]

    def _add_selection(self, namespace: str, selector: Selector) -> Steps:
        selection = self._selections[namespace, selector] = _SelectedPods(namespace, selector)
        self._index.add(selection, namespace, selector)
        for endpoint in self._groups.candidates(namespace, selector):
            if endpoint.role is Role.POD and selector.matches(endpoint.labels):
                selection.pod_counts[endpoint.node] = selection.pod_counts.get(endpoint.node, 0) + 1
            yield

    def _remove_selection(self, selection: _SelectedPods) -> None:
        del self._selections[selection.namespace, selection.selector]
        self._index.remove(selection, selection.namespace)
        for node in selection.pod_counts:
            self._unused.pop((selection, node), None)

    def _acquire_groups(self, policy: _Policy, nodes: Collection[str]) -> Steps:
        """Adds a reference to the policy's groups on each node, and sends the groups that a node lacks."""
        if nodes:
            for group, definition in policy.compiled.groups.items():
                yield from self._groups.acquire(group, definition, nodes)

    def _release_groups(self, policy: _Policy, nodes: Collection[str]) -> Steps:
        if nodes:
            for group in policy.compiled.groups:
                yield from self._groups.release(group, nodes)

    def _send_policy(self, policy: _Policy, nodes: Collection[str]) -> None:
        policy.nodes.update(nodes)
        self._send(nodes, policy.update)

    def _remove_policy(self, policy: _Policy, nodes: Collection[str]) -> None:
        policy.nodes.difference_update(nodes)
        named = wire.Policy(namespace=policy.compiled.policy.namespace, name=policy.compiled.policy.name)
        self._send(
            nodes, PolicyUpdate(policy.update.key, wire.Piece(policy=named).SerializeToString(), removed=True)
        )
