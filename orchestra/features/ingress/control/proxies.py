"""Selects the nodes that run the proxy, and tracks what they report.

The front "nodes/80" is port 80 on the nodes' IP addresses. The front "NAMESPACE/GATEWAY/443" is port 443 on
an IP address that is allocated to that one Gateway.
"""

import asyncio
from collections.abc import Callable, Collection, Iterable, Mapping
from typing import Final, NamedTuple

from orchestra.control.agents.feeds.routes import RouteFeed
from orchestra.informers import Informer
from orchestra.objects.exposure.nodes import NodePlace, guarded_public_place
from orchestra.objects.names import PROXY_LABEL
from orchestra.objects.network.sites import SITE_LABEL, is_dns_name, is_public
from orchestra.objects.pods.network import HOST, NETWORK_LABEL
from orchestra.objects.pods.readiness import is_ready
from orchestra.objects.validation.addresses import ip_problem
from orchestra.pb import PARSE_ERRORS, core
from orchestra.pb import routes_v1_pb2 as routes

# How many nodes run the proxy unless labels select them. Each gets all routing rules and private TLS keys.
NODES_MAX: Final = 32
# How long a ready node may take to report whether it serves a front. After that, it counts as not serving.
REPORT_SECONDS: Final = 15.0


class ProxyNode(NamedTuple):
    """A node that serves a front."""

    name: str
    # Its InternalIPs, the primary one first.
    addresses: tuple[str, ...]
    # The addresses to publish in a status: its ExternalDNS names and ExternalIPs, or else its InternalIPs.
    # If the front `is_public`, these are only names and what the internet routes, and so may be none.
    public_addresses: tuple[str, ...]
    # The port on the node's address that serves the front. It may differ from the port in the front's name.
    port: int
    # See `guarded_public_place`.
    place: NodePlace | None = None


class FrontStatus(NamedTuple):
    """Which nodes serve a front."""

    # The ready nodes that serve it, sorted by name. Nodes without a pod network are included only if no node
    # with one serves the front.
    nodes: tuple[ProxyNode, ...]
    # Why no node serves it, as a sentence without a full stop. It is "" if `nodes` is not empty.
    why_unserved: str
    # False while a ready node's report on this front is missing but not yet overdue (REPORT_SECONDS). `nodes`
    # may then be incomplete, so callers must not remove an address from a status, or call the front unserved.
    is_known: bool
    # Whether the nodes are at several sites, and some of them have an address that works from outside.
    is_public: bool = False

    def for_private_clients(self) -> "FrontStatus":
        """Returns the status for routes that the public nodes keep from strangers.

        It has the private addresses of the other nodes, or else of the public ones, or else is unchanged.
        """
        if any(node.place for node in self.nodes):
            for candidates in ([node for node in self.nodes if node.place is None], self.nodes):
                nodes = tuple(
                    node._replace(public_addresses=private)
                    for node in candidates
                    if (private := tuple(each for each in node.addresses if not is_public(each)))
                )
                if nodes:
                    return self._replace(nodes=nodes, is_public=False)
        return self


class _NodeSummary(NamedTuple):
    """The fields of a Node that this module uses."""

    # Its creationTimestamp, in Unix seconds.
    created: int
    # The value of PROXY_LABEL: "true" selects the node for the proxy, "false" excludes it, and "" means that
    # the label is not set.
    proxy_label: str
    # False for a Node that a user has created.
    has_agent: bool
    is_ready: bool
    # Whether the node's pods get IP addresses of their own. Otherwise they all use the host's network.
    has_pod_network: bool
    # As in ProxyNode.
    addresses: tuple[str, ...]
    public_addresses: tuple[str, ...]
    # The value of SITE_LABEL.
    site: str
    place: NodePlace | None


def _without_firewalled(internal: tuple[str, ...]) -> tuple[str, ...]:
    """Leaves out the public IPv6 address of a machine behind NAT, which its router usually blocks."""
    if internal and not is_public(internal[0]):
        return tuple(each for each in internal if not is_public(each))
    return internal


def _summarize(node: core.Node) -> _NodeSummary:
    internal, external = (
        tuple(
            each.address
            for each in node.status.addresses
            if each.type == wanted and not ip_problem(each.address)
        )
        for wanted in ("InternalIP", "ExternalIP")
    )
    names = (each.address for each in node.status.addresses if each.type == "ExternalDNS")
    external = (*filter(is_dns_name, names), *external)
    label = node.metadata.labels.get(PROXY_LABEL, "")
    has_pod_network = node.metadata.labels.get(NETWORK_LABEL, HOST) != HOST
    created = node.metadata.creationTimestamp.seconds
    return _NodeSummary(
        created,
        label,
        bool(node.status.nodeInfo.kubeletVersion),
        is_ready(node),
        has_pod_network,
        internal,
        external or _without_firewalled(internal),
        node.metadata.labels.get(SITE_LABEL, ""),
        guarded_public_place(node),
    )


def _select_nodes(nodes: Mapping[str, _NodeSummary]) -> list[str]:
    """Returns the nodes with PROXY_LABEL=true, or else the oldest ones, sorted by name.

    Preferring the oldest means that a new node never takes the proxy away from another.
    """
    labelled = [name for name, node in nodes.items() if node.proxy_label == "true"]
    if labelled:
        return sorted(name for name in labelled if nodes[name].has_agent)
    eligible = [
        (node.created, name) for name, node in nodes.items() if node.has_agent and node.proxy_label != "false"
    ]
    return sorted(name for _, name in sorted(eligible)[:NODES_MAX])


def proxy_nodes(nodes: Iterable[core.Node]) -> list[str]:
    """Returns the names of the nodes that run the proxy if the cluster has routes."""
    return _select_nodes({node.metadata.name: _summarize(node) for node in nodes})


def _with_only_public_addresses(status: FrontStatus) -> FrontStatus:
    """Leaves out the private addresses if there is a public one, which works for the clients of all sites."""
    nodes = tuple(
        node._replace(
            public_addresses=tuple(
                each for each in node.public_addresses if is_public(each) or is_dns_name(each)
            )
        )
        for node in status.nodes
    )
    return (
        status._replace(nodes=nodes, is_public=True)
        if any(node.public_addresses for node in nodes)
        else status
    )


def _changed_keys(one: Mapping[str, object], other: Mapping[str, object]) -> list[str]:
    """Returns the keys whose values differ between two mappings, or that only one of them has."""
    return sorted({key for key, _ in dict(one).items() ^ dict(other).items()})


class Proxies:
    """Watches the Nodes and their proxies' reports.

    feed: receives the agents' reports. This class sets its callback `reported`.
    selection_changed: called with the names of the newly selected nodes, and of those no longer selected.
    front_status_changed: called with the fronts whose `front_status()` may have changed, or None for all.
    refusals_changed: called with the name of an object for which `refusal_reason(name)` may have changed.
    """

    def __init__(
        self,
        nodes: Informer[core.Node],
        feed: RouteFeed,
        selection_changed: Callable[[Iterable[str], Iterable[str]], None],
        front_status_changed: Callable[[Collection[str] | None], None],
        refusals_changed: Callable[[str], None],
    ) -> None:
        self._feed = feed
        self._selection_changed = selection_changed
        self._front_status_changed = front_status_changed
        self._refusals_changed = refusals_changed
        self._nodes = {node.metadata.name: _summarize(node) for node in nodes.list()}
        self._reports: dict[str, routes.ProxyReport] = {}
        # (front, node) -> whether REPORT_SECONDS have passed. It has an entry while a report is awaited.
        self._is_overdue: dict[tuple[str, str], bool] = {}
        # The names of the nodes that run the proxy, sorted.
        self.selected_nodes = _select_nodes(self._nodes)
        nodes.subscribe(self._node_changed)
        feed.reported = self._report_received
        for node in feed.reports:
            self._report_received(node)

    def _node_changed(self, old: core.Node | None, new: core.Node | None) -> None:
        node = new if new is not None else old
        assert node is not None
        name = node.metadata.name
        after = None if new is None else _summarize(new)
        before = self._nodes.pop(name, None)
        if after is None:
            self._feed.reports.pop(name, None)
            self._store_report(name, routes.ProxyReport())
            del self._reports[name]
        else:
            self._nodes[name] = after
        if before == after:
            return
        previous = self.selected_nodes
        has_eligibility_changed = (
            before is None
            or after is None
            or (before.proxy_label, before.has_agent) != (after.proxy_label, after.has_agent)
        )
        if has_eligibility_changed and not self._cannot_affect_selection(name, before, after):
            self.selected_nodes = _select_nodes(self._nodes)
        if previous != self.selected_nodes:
            selected = set(self.selected_nodes)
            self._is_overdue = {key: value for key, value in self._is_overdue.items() if key[1] in selected}
            self._selection_changed(
                sorted({*self.selected_nodes} - {*previous}), sorted({*previous} - {*self.selected_nodes})
            )
        # While no node is selected, any node's change can alter the result of `_why_no_node_is_selected`.
        if name in self.selected_nodes or previous != self.selected_nodes or not previous:
            self._front_status_changed(None)

    def _cannot_affect_selection(self, name: str, *states: _NodeSummary | None) -> bool:
        """Whether a change of a node cannot alter the selection. That saves a pass over all nodes.

        states: the node before and after the change.
        """
        if name in self.selected_nodes or any(
            each is not None and each.proxy_label == "true" for each in states
        ):
            return False
        if len(self.selected_nodes) < NODES_MAX:
            # There is room for the node, unless the selection is made by labels.
            return bool(self.selected_nodes) and self._nodes[self.selected_nodes[0]].proxy_label == "true"
        youngest = max((self._nodes[each].created, each) for each in self.selected_nodes)
        return all(each is None or (each.created, name) > youngest for each in states)

    def _report_received(self, node: str) -> None:
        try:
            report = routes.ProxyReport.FromString(self._feed.reports[node])
        except PARSE_ERRORS:
            report = routes.ProxyReport(problem="its agent's report cannot be read")
        before = self._store_report(node, report)
        if report.problem != before.problem:
            self._front_status_changed(None)
            return
        fronts = _changed_keys(before.ports, report.ports)
        fronts += _changed_keys(before.unserved_fronts, report.unserved_fronts)
        if fronts:
            self._front_status_changed(fronts)

    def _store_report(self, node: str, report: routes.ProxyReport) -> routes.ProxyReport:
        """Stores a node's report, calls `refusals_changed` as needed, and returns the previous report."""
        before = self._reports.get(node, routes.ProxyReport())
        self._reports[node] = report
        for name in _changed_keys(before.refused, report.refused):
            self._refusals_changed(name)
        return before

    def current_reports(self) -> dict[str, routes.ProxyReport]:
        """Returns the reports of the selected nodes that are connected."""
        nodes = (node for node in self.selected_nodes if self._feed.outbox(node) is not None)
        return {node: self._reports[node] for node in nodes if node in self._reports}

    def listening(self) -> list[tuple[str, str, int]]:
        """Returns each node, front and port that was last reported. A proxy outlives its agent's session."""
        nodes = (node for node in self.selected_nodes if node in self._reports)
        return [(node, front, port) for node in nodes for front, port in self._reports[node].ports.items()]

    def refusal_reason(self, name: str) -> str:
        """Returns why a proxy has refused some rules or a certificate, or "" if none has.

        name: KIND/NAMESPACE/NAME of the object that defines the rules, or NAMESPACE/NAME of a TLS Secret.
        """
        reports = (self._reports[node] for node in self.selected_nodes if node in self._reports)
        return next((report.refused[name] for report in reports if name in report.refused), "")

    def front_status(self, front: str) -> FrontStatus:
        nodes = []
        # (rank, text) for each node that does not serve it. A text of rank 0 is preferred to one of rank 1.
        problems = []
        is_known = True
        for name in self.selected_nodes:
            node = self._nodes[name]
            report = self._reports.get(name) or routes.ProxyReport()
            port = report.ports.get(front, 0)
            why = report.problem or report.unserved_fronts.get(front, "")
            if not node.is_ready:
                problems.append((1, f"node {name} is not ready"))
            elif why:
                problems.append((0, f"on node {name}: {why}"))
            elif 0 < port < 1 << 16:
                place = node.place and node.place._replace(is_alone=len(self._nodes) == 1)
                nodes.append(ProxyNode(name, node.addresses, node.public_addresses, port, place))
            else:
                problems.append((0, f"the proxy of node {name} has not reported"))
                is_known &= self._is_report_overdue(front, name)
                continue
            self._is_overdue.pop((front, name), None)
        # If only some nodes have a pod network, the proxies of the other nodes cannot reach most pods.
        nodes = [each for each in nodes if self._nodes[each.name].has_pod_network] or nodes
        if nodes:
            why_unserved = ""
        elif problems:
            why_unserved = min(problems)[1]
        else:
            why_unserved = self._why_no_node_is_selected()
        status = FrontStatus(tuple(nodes), why_unserved, is_known)
        has_several_sites = len({self._nodes[name].site for name in self.selected_nodes} - {""}) > 1
        return _with_only_public_addresses(status) if has_several_sites else status

    def forget_front(self, front: str) -> None:
        """Resets the report deadlines of a removed front, so that they start again if the front returns."""
        for node in self.selected_nodes:
            self._is_overdue.pop((front, node), None)

    def _is_report_overdue(self, front: str, node: str) -> bool:
        """Whether a node's report on a front is overdue. The first call starts the timer."""

        def overdue() -> None:
            if (front, node) in self._is_overdue:
                self._is_overdue[front, node] = True
                self._front_status_changed([front])

        if (front, node) not in self._is_overdue:
            asyncio.get_running_loop().call_later(REPORT_SECONDS, overdue)
        return self._is_overdue.setdefault((front, node), False)

    def _why_no_node_is_selected(self) -> str:
        if not self._nodes:
            return "the cluster has no node"
        if all(node.proxy_label == "false" for node in self._nodes.values()):
            return f"every node has the label {PROXY_LABEL}=false"
        return "no agent has registered any of the nodes that may run the proxy"
