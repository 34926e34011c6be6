"""Decides how long the leader waits for a lost node in a cluster that spans several sites.

A *site* is the group of nodes with one value of the label `orchestra.dev/site`, and a node's *neighbors* are
the other nodes of its site. The link between two sites may be slow, or down for minutes, while the nodes on
both sides keep running. So the loss of a node's session does not show that the node has failed.

- A *hold* keeps the pods of a lost node from being evicted. If no node of the site is connected, the site is
  *cut off*, and the hold lasts for `site_cut_timeout_ms`. If a neighbor is connected, it lasts only as long
  as the node may need to reconnect. There is no hold if a neighbor reports that the node does not answer.
- A node with a *site lease* may renew its own lease for at-most-one pods. `self_renewal_ns` says how much
  longer the controllers must wait before they replace such pods.

All times are monotonic.
"""

from collections.abc import Collection, Iterable
from typing import Final, NamedTuple

from orchestra.base.clock import Clock
from orchestra.base.units import NS_PER_MS, NS_PER_SECOND
from orchestra.control.controllers.framework.liveness import Liveness, NodeState
from orchestra.control.controllers.framework.long_leases import QuietPeriod, quiet_period
from orchestra.control.controllers.framework.settings import ControllerSettings
from orchestra.informers import Informer
from orchestra.objects.network.sites import MESH_MEMBERS_MAX, SITE_LABEL
from orchestra.objects.nodes.out_of_service import is_out_of_service
from orchestra.objects.pods.fencing import SELF_RENEWAL_LEASES, site_lease_of, with_clock_drift_ns
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.pb import core

# How long a lost node has to reconnect while a neighbor is connected. The nodes of a site lose and regain
# their sessions several seconds apart.
RETURN_NS: Final = 30 * NS_PER_SECOND


class Hold(NamedTuple):
    """The time until which a lost node keeps its pods."""

    until_ns: int
    # The node's site if that is cut off, or "" if a neighbor is connected.
    cut_off_site: str = ""


class _Report(NamedTuple):
    """The content of a node's last heartbeat."""

    quiet: QuietPeriod = QuietPeriod()
    # The neighbors that do not answer the node's probes.
    silent_neighbors: frozenset[str] = frozenset()


class Sites:
    """Indexes the nodes by site. Calls the subscribers of `liveness` when a node's hold or lease changes."""

    def __init__(
        self, nodes: Informer[core.Node], liveness: Liveness, clock: Clock, settings: ControllerSettings
    ) -> None:
        self._nodes = nodes
        self._liveness = liveness
        self._clock = clock
        self.settings = settings
        # These two are inverses of each other. Nodes without the label are in neither.
        self._site_of: dict[str, str] = {}
        self._members: dict[str, set[str]] = {}
        # By the name of the node that has sent the heartbeat.
        self._reports: dict[str, _Report] = {}
        # For each node, the neighbors whose last reports name it as silent. No set is empty.
        self._reported_silent_by: dict[str, set[str]] = {}
        # When each Node object appeared.
        self._added_ns: dict[str, int] = {}
        # For lost nodes whose witnesses have proved it: a time from which the lease lasts at most its normal
        # duration.
        self._last_renewal_ns: dict[str, int] = {}
        nodes.subscribe(self._node_changed)
        liveness.on_connection_change = self._connection_changed

    @property
    def are_several(self) -> bool:
        """Whether the cluster spans several sites. A cluster that is too large for a mesh counts as one.

        The work for each heartbeat grows with the size of the node's site.
        """
        return len(self._members) > 1 and len(self._site_of) <= MESH_MEMBERS_MAX

    def neighbors(self, node: str) -> Collection[str]:
        """Returns the other nodes of a node's site."""
        return self._members.get(self._site_of.get(node, ""), set()) - {node}

    def tolerates_cuts(self, node: str) -> bool:
        """Whether a node gets holds and site leases."""
        return self.are_several and node in self._site_of and self.settings.site_cut_timeout_ms > 0

    def is_reported_silent(self, node: str) -> bool:
        """Whether a connected neighbor has reported that the node does not answer its probes."""
        return node in self._reported_silent_by

    def hold(self, node: core.Node, lost_at_ns: int) -> Hold | None:
        """Returns the hold of a node that was lost at `lost_at_ns`, or None if it has none at present."""
        name = node.metadata.name
        if not self.tolerates_cuts(name) or self.is_reported_silent(name) or is_out_of_service(node):
            return None
        neighbors = self.neighbors(name)
        connected = self._connected(neighbors)
        # A node that announced its absence had a working link then. Only its neighbors can show a later cut.
        if self._has_left(name) and (connected or all(map(self._has_left, neighbors))):
            return None
        hold = Hold(lost_at_ns + self.settings.site_cut_timeout_ms * NS_PER_MS, self._site_of[name])
        if connected:
            link_up_ns = max(lost_at_ns, min(each.since_ns for each in connected))
            hold = Hold(min(hold.until_ns, link_up_ns + RETURN_NS))
        return hold if hold.until_ns > self._clock.monotonic_ns() else None

    def self_renewal_ns(self, name: str, lost_at_ns: int) -> int:
        """Returns for how long after its loss at `lost_at_ns` a node may renew its own lease.

        It is 0 if an administrator has declared the node dead, with a taint or by deleting the Node.
        """
        node = self._nodes.get("", name)
        site_lease = None if node is None else site_lease_of(node)
        if node is None or site_lease is None or is_out_of_service(node):
            return 0
        longest_ns = site_lease.duration_ms * NS_PER_MS
        if name not in self._last_renewal_ns:
            return longest_ns
        return min(longest_ns, max(0, self._last_renewal_ns[name] - lost_at_ns))

    def record_heartbeat(self, node: str, heartbeat: agent.Heartbeat) -> set[str]:
        """Records a node's heartbeat. Returns the neighbors that it has begun or ceased to report."""
        now_ns = self._clock.monotonic_ns()
        neighbors = self.neighbors(node) if self.are_several else ()
        report = _Report(
            quiet=quiet_period(heartbeat, now_ns),
            silent_neighbors=frozenset(each for each in heartbeat.silent_neighbors if each in neighbors),
        )
        changed = self._set_report(node, report)
        for neighbor in self._disconnected(neighbors):
            if self._prove_lease_over(neighbor) or neighbor in changed:
                self._liveness.notify(neighbor)
        return changed

    def _set_report(self, node: str, report: _Report) -> set[str]:
        before = self._reports.pop(node, _Report())
        if report != _Report():
            self._reports[node] = report
        changed = set(before.silent_neighbors ^ report.silent_neighbors)
        for neighbor in changed:
            reporters = self._reported_silent_by.pop(neighbor, set()) ^ {node}
            if reporters:
                self._reported_silent_by[neighbor] = reporters
        return changed

    def _prove_lease_over(self, name: str) -> bool:
        """Tries to prove that a lost node has stopped renewing its lease. Returns True for a new proof.

        The node needs the answer of a witness for each renewal, and a witness answers only while it has no
        session. So the last renewal was no later than the last answer that the witnesses report, provided
        that their sessions have lasted until the lease could not be renewed any more.
        """
        node = self._nodes.get("", name)
        site_lease = None if node is None else site_lease_of(node)
        if name in self._last_renewal_ns or site_lease is None or not site_lease.witnesses:
            return False
        witnesses = self._connected(site_lease.witnesses)
        if len(witnesses) < len(site_lease.witnesses):
            return False
        state = self._liveness.state(name)
        # Without a state, an earlier leader may have renewed the lease, or this one before a deletion.
        lost_at_ns = state.since_ns if state else max(self._liveness.opened_ns or 0, self._added_ns[name])
        reports = [self._reports.get(each.node, _Report()) for each in witnesses]
        lease_ns = max(self.settings.lease_ms, self._liveness.former_lease_ms) * NS_PER_MS
        longer_ns = with_clock_drift_ns((SELF_RENEWAL_LEASES - 1) * lease_ns)
        renewal_ns = max(lost_at_ns, *(each.quiet.since_ns + longer_ns for each in reports))
        # A node does not renew a lease of which less than a third of the normal duration is left. But after
        # --node-lease was lowered, a node may have a lease of the former duration and a much shorter third.
        renewable_ns = lease_ns if self._liveness.former_lease_ms else lease_ns * 2 // 3
        closed_ns = renewal_ns + with_clock_drift_ns(renewable_ns + self._liveness.lease_extension_ns)
        if any(each.quiet.until_ns <= closed_ns for each in reports):
            return False
        self._last_renewal_ns[name] = renewal_ns
        return True

    def _has_left(self, node: str) -> bool:
        """Whether a node's agent has said goodbye, or is known to have crashed."""
        state = self._liveness.state(node)
        return state is not None and (state.is_leaving or state.restarting_until_ns is not None)

    def _connected(self, nodes: Iterable[str]) -> list[NodeState]:
        return [state for state in map(self._liveness.state, nodes) if state is not None and state.connected]

    def _disconnected(self, nodes: Collection[str]) -> list[str]:
        return sorted(set(nodes).difference(each.node for each in self._connected(nodes)))

    def _connection_changed(self, node: str) -> None:
        self._last_renewal_ns.pop(node, None)
        self._set_report(node, _Report())
        if not self.are_several:
            return
        # The holds of lost neighbors change when the site's first node returns, or its last one is lost.
        neighbors = self.neighbors(node)
        if not self._connected(neighbors):
            for neighbor in sorted(neighbors):
                self._liveness.notify(neighbor)

    def _node_changed(self, old: core.Node | None, new: core.Node | None) -> None:
        if new is not None:
            name = new.metadata.name
            if old is None:
                self._added_ns[name] = self._clock.monotonic_ns()
            self._set_site(name, new.metadata.labels.get(SITE_LABEL, ""))
            if old is not None and is_out_of_service(old) != is_out_of_service(new):
                self._liveness.notify(name)
        elif old is not None:
            name = old.metadata.name
            self._added_ns.pop(name, None)
            self._connection_changed(name)
            self._set_site(name, "")
            # Volumes may be waiting for the end of the node's site lease.
            if site_lease_of(old) is not None:
                self._liveness.notify(name)

    def _set_site(self, node: str, site: str) -> None:
        before = self._site_of.get(node, "")
        if site == before:
            return
        were_several = self.are_several
        if before:
            del self._site_of[node]
            self._members[before].remove(node)
            if not self._members[before]:
                del self._members[before]
        if site:
            self._site_of[node] = site
            self._members.setdefault(site, set()).add(node)
        # Until this master accepts agents, no node is lost.
        if (were_several or self.are_several) and self._liveness.opened_ns is not None:
            for each in self._disconnected({node, *self._site_of}):
                self._liveness.notify(each)
