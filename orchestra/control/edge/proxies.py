"""Which nodes run the proxy, and what their proxies say that they serve."""

import asyncio
from collections.abc import Callable, Collection, Iterable, Mapping
from typing import Final, NamedTuple

from google.protobuf.message import DecodeError

from orchestra.base.versions import orchestra_version_of
from orchestra.control.agents.feeds.routes import RouteFeed
from orchestra.objects.names import PROXY_LABEL
from orchestra.objects.pods.network import HOST, NETWORK_LABEL
from orchestra.objects.pods.readiness import is_ready
from orchestra.objects.validation.addresses import ip_problem
from orchestra.pb import core
from orchestra.pb import routes_v1_pb2 as routes
from orchestra.store.informer import Informer

# How many nodes run the proxy unless labels choose them. Each gets every route and every key.
NODES_MAX: Final = 32
# How long a ready node may take to say whether it serves a front.
REPORT_SECONDS: Final = 15.0


class ProxyNode(NamedTuple):
    """A node that serves a front."""

    name: str
    # Its InternalIPs, the primary one first.
    addresses: tuple[str, ...]
    # Its ExternalIPs, or else its InternalIPs: those for a status.
    outer_addresses: tuple[str, ...]
    # Where the front is on these addresses.
    port: int


class Serving(NamedTuple):
    """Who serves a front."""

    # The ready nodes that do, by name. If any has a pod network, all of these have one.
    nodes: tuple[ProxyNode, ...]
    # Why no node does, as a sentence without a full stop. It is "" if one does.
    why_none: str
    # False while a ready node has yet to report, as after a change of leader. A status must then not lose
    # an address, nor say that nothing serves.
    is_known: bool


class _Node(NamedTuple):
    """All that matters of a Node here."""

    created: int
    label: str
    is_able: bool
    is_ready: bool
    has_pod_network: bool
    addresses: tuple[str, ...]
    outer_addresses: tuple[str, ...]


def _summary(node: core.Node) -> _Node:
    inner, outer = (
        tuple(
            each.address
            for each in node.status.addresses
            if each.type == wanted and not ip_problem(each.address)
        )
        for wanted in ("InternalIP", "ExternalIP")
    )
    # A Node without a version has no agent.
    release = orchestra_version_of(node.status.nodeInfo.kubeletVersion)
    is_able = bool(release) and not release.startswith(("0.3.", "0.4."))
    label = node.metadata.labels.get(PROXY_LABEL, "")
    has_pod_network = node.metadata.labels.get(NETWORK_LABEL, HOST) != HOST
    created = node.metadata.creationTimestamp.seconds
    return _Node(created, label, is_able, is_ready(node), has_pod_network, inner, outer or inner)


def _choose(nodes: Mapping[str, _Node]) -> list[str]:
    """The labelled nodes, or else the oldest ones, so that a new node never moves the proxy."""
    labelled = [name for name, node in nodes.items() if node.label == "true"]
    if labelled:
        return sorted(name for name in labelled if nodes[name].is_able)
    able = [(node.created, name) for name, node in nodes.items() if node.is_able and node.label != "false"]
    return sorted(name for _, name in sorted(able)[:NODES_MAX])


def _differing(one: Mapping[str, object], other: Mapping[str, object]) -> list[str]:
    return sorted({key for key, _ in dict(one).items() ^ dict(other).items()})


class Proxies:
    """Follows the Nodes and the reports.

    chosen_changed: called with the added nodes and the dropped ones. serving_changed: called with the
    fronts for which serving() may have a new answer, or with None for all. refusals_changed: called with a
    name for which refusal() may.
    """

    def __init__(
        self,
        nodes: Informer[core.Node],
        feed: RouteFeed,
        chosen_changed: Callable[[Iterable[str], Iterable[str]], None],
        serving_changed: Callable[[Collection[str] | None], None],
        refusals_changed: Callable[[str], None],
    ) -> None:
        self._feed = feed
        self._chosen_changed = chosen_changed
        self._serving_changed = serving_changed
        self._refusals_changed = refusals_changed
        self._nodes = {node.metadata.name: _summary(node) for node in nodes.list()}
        self._reports: dict[str, routes.ProxyReport] = {}
        # For each front and silent node, whether the time for its report is over.
        self._is_overdue: dict[tuple[str, str], bool] = {}
        self.chosen = _choose(self._nodes)
        nodes.subscribe(self._node_changed)
        feed.reported = self._reported
        for node in feed.reports:
            self._reported(node)

    def _node_changed(self, old: core.Node | None, new: core.Node | None) -> None:
        known = new if new is not None else old
        assert known is not None
        name = known.metadata.name
        after = None if new is None else _summary(new)
        before = self._nodes.pop(name, None)
        if after is None:
            self._feed.reports.pop(name, None)
            self._take(name, routes.ProxyReport())
            del self._reports[name]
        else:
            self._nodes[name] = after
        if before == after:
            return
        chosen = self.chosen
        is_other = (
            before is None or after is None or (before.label, before.is_able) != (after.label, after.is_able)
        )
        if is_other and not self._is_out_of_reach(name, before, after):
            self.chosen = _choose(self._nodes)
        if chosen != self.chosen:
            self._chosen_changed(sorted({*self.chosen} - {*chosen}), sorted({*chosen} - {*self.chosen}))
        if name in self.chosen or chosen != self.chosen or not chosen:
            self._serving_changed(None)

    def _is_out_of_reach(self, name: str, *states: _Node | None) -> bool:
        """Whether a node is not chosen in any of its states. That spares a pass over all nodes."""
        if name in self.chosen or any(each is not None and each.label == "true" for each in states):
            return False
        if len(self.chosen) < NODES_MAX:
            return bool(self.chosen) and self._nodes[self.chosen[0]].label == "true"
        youngest = max((self._nodes[each].created, each) for each in self.chosen)
        return all(each is None or (each.created, name) > youngest for each in states)

    def _reported(self, node: str) -> None:
        try:
            report = routes.ProxyReport.FromString(self._feed.reports[node])
        except DecodeError:
            report = routes.ProxyReport(problem="its agent's report cannot be read")
        before = self._take(node, report)
        if report.problem != before.problem:
            self._serving_changed(None)
        elif fronts := _differing(before.ports, report.ports) + _differing(
            before.unserved_fronts, report.unserved_fronts
        ):
            self._serving_changed(fronts)

    def _take(self, node: str, report: routes.ProxyReport) -> routes.ProxyReport:
        """Returns the node's previous report."""
        before = self._reports.get(node, routes.ProxyReport())
        self._reports[node] = report
        for name in _differing(before.refused, report.refused):
            self._refusals_changed(name)
        return before

    def refusal(self, name: str) -> str:
        """Why a proxy has left out the rules of a source, or a certificate. It is "" if none has."""
        reports = (self._reports[node] for node in self.chosen if node in self._reports)
        return next((report.refused[name] for report in reports if name in report.refused), "")

    def serving(self, front: str) -> Serving:
        """Who serves a front of the table."""
        nodes = []
        problems = []
        is_known = True
        for name in self.chosen:
            node = self._nodes[name]
            report = self._reports.get(name) or routes.ProxyReport()
            port = report.ports.get(front, 0)
            why = report.problem or report.unserved_fronts.get(front, "")
            if not node.is_ready:
                problems.append((1, f"node {name} is not ready"))
            elif why:
                problems.append((0, f"on node {name}: {why}"))
            elif 0 < port < 1 << 16:
                nodes.append(ProxyNode(name, node.addresses, node.outer_addresses, port))
            else:
                problems.append((0, f"the proxy of node {name} has not reported"))
                is_known &= self._has_waited(front, name)
                continue
            self._is_overdue.pop((front, name), None)
        # In a mixed cluster, a proxy without a pod network cannot reach most pods.
        nodes = [each for each in nodes if self._nodes[each.name].has_pod_network] or nodes
        why_none = "" if nodes else min(problems)[1] if problems else self._why_none_is_chosen()
        return Serving(tuple(nodes), why_none, is_known)

    def forget(self, front: str) -> None:
        """A front has left the table. If it comes back, the nodes have their time to report again."""
        for node in self.chosen:
            self._is_overdue.pop((front, node), None)

    def _has_waited(self, front: str, node: str) -> bool:
        def overdue() -> None:
            if (front, node) in self._is_overdue:
                self._is_overdue[front, node] = True
                self._serving_changed([front])

        if (front, node) not in self._is_overdue:
            asyncio.get_running_loop().call_later(REPORT_SECONDS, overdue)
        return self._is_overdue.setdefault((front, node), False)

    def _why_none_is_chosen(self) -> str:
        if not self._nodes:
            return "the cluster has no node"
        if all(node.label == "false" for node in self._nodes.values()):
            return f"every node has the label {PROXY_LABEL}=false"
        return "the agents of the nodes that may run the proxy are too old for it: upgrade them"
