"""Handles the heartbeats and the broken sessions of a cluster of several sites.

A session between two sites may break although its node is fine, so the leader waits longer for such a node.
Each heartbeat lists the *silent neighbors*: the nodes of the sender's site that do not answer its network
probes. These nodes are probably down, and get the short timeouts of a cluster of one site.

Heartbeats also drive the site leases, which a cluster of one site does not load.
"""

from collections.abc import Callable
from dataclasses import dataclass
from typing import TYPE_CHECKING

from orchestra.apiserver import ObjectStore
from orchestra.control.agents.feeds.cluster_info import WelcomeSender
from orchestra.control.agents.health.crash_detection import CrashDetector
from orchestra.control.agents.session import AgentSession
from orchestra.control.agents.sessions import SessionTable
from orchestra.control.controllers.framework.liveness import Liveness
from orchestra.control.controllers.framework.sites import Sites
from orchestra.informers import Informer
from orchestra.objects.pods.fencing import SITE_LEASE
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.pb import core

if TYPE_CHECKING:
    from orchestra.control.agents.health.site_leases import SiteLeases


@dataclass(slots=True)
class SiteHealth:
    """Passes on what heartbeats say about sites. It does nothing in a cluster that has always had one."""

    objects: ObjectStore
    nodes: Informer[core.Node]
    liveness: Liveness
    sites: Sites
    sessions: SessionTable
    welcomes: WelcomeSender
    crash_detector: CrashDetector
    # Answers the last heartbeat of a node again.
    renew: Callable[[str], None]
    # None until the cluster has several sites, or a Node has a site lease.
    _leases: "SiteLeases | None" = None

    def may_be_link_fault(self, session: AgentSession) -> bool:
        """Whether a session may have ended because of a slow or broken link between two sites."""
        has_broken = not session.is_closed_by_peer and session.restarting_seconds is None
        return has_broken and self.sites.are_several and not self.sites.is_reported_silent(session.node)

    def site_lease(self, node: str) -> agent.SiteLease | None:
        """Returns the site lease for an answer that is sent to a node now."""
        leases = self._load_leases(node)
        return None if leases is None else leases.granted(node)

    def record_heartbeat(self, node: str, heartbeat: agent.Heartbeat) -> None:
        """Handles the heartbeat of a synced session."""
        # In a cluster of several sites, all heartbeats ask for a lease. Others need no lookup of their Node.
        leases = self._load_leases(node) if heartbeat.asked_ns else self._leases
        if leases is None:
            return
        leases.record_heartbeat(node, heartbeat.heard_ns)
        for neighbor in self.sites.record_heartbeat(node, heartbeat):
            if (session := self.sessions.get(neighbor)) is not None:
                self.welcomes.set_keepalive(session)
            elif self.sites.is_reported_silent(neighbor):
                self.crash_detector.node_is_silent(neighbor)

    def forget(self, node: str) -> None:
        """Drops the state of a deleted Node."""
        if self._leases is not None:
            self._leases.forget(node)

    def stop(self) -> None:
        """Cancels the writes of site leases."""
        if self._leases is not None:
            self._leases.stop()

    def _load_leases(self, node: str) -> "SiteLeases | None":
        """Returns the component for site leases, which it creates if this node needs it."""
        if self._leases is None and (self.sites.are_several or self._has_site_lease(node)):
            from orchestra.control.agents.health.site_leases import SiteLeases

            self._leases = SiteLeases(self.objects, self.nodes, self.liveness, self.sites, self.renew)
        return self._leases

    def _has_site_lease(self, name: str) -> bool:
        """Whether a Node has a site lease, which must be revoked after the removal of the second site."""
        node = self.nodes.get("", name)
        return node is not None and SITE_LEASE in node.metadata.annotations
