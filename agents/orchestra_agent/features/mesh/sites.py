"""Keeps a node working while its site is cut off from the masters or from the other sites.

A *site* is a group of nodes on one private network. Once the cluster has several sites:

- Services prefer the endpoints at this site, and avoid unreachable nodes.
- The node renews its own lease during a cut, and is a witness for others.
- The leader is told which nodes of this site do not answer, so that it can tell a dead node from a bad link.

Two small files let a restarted agent continue in the middle of a cut. They are written only during faults.
"""

import asyncio
from collections.abc import Collection
from pathlib import Path
from typing import Final

from orchestra.aio.supervisor import Branch
from orchestra.base.log import get_logger
from orchestra.pb import PARSE_ERRORS
from orchestra.pb import agent_v1_pb2 as wire
from orchestra_agent.features.mesh.endpoints import SiteView
from orchestra_agent.features.mesh.site_lease import SiteLeaseRenewer
from orchestra_agent.masters.session.master_session import MasterSession
from orchestra_agent.network.node_network import NodeNetwork
from orchestra_agent.network.routing.paths.probes import ProbeKind

log = get_logger("agent.sites")

# These files are in the directory of the agent's saved state.
_LEASE_FILE: Final = "site-lease"
_UNREACHABLE_FILE: Final = "unreachable-nodes"
_TICK_SECONDS: Final = 0.5
# For how long after a cut the endpoints of this site stay ready without the masters' confirmation. The leader
# gives the site's other nodes as long to reconnect.
_RETURN_SECONDS: Final = 30.0
# How many nodes an agent that has started without a master probes at once.
_PROBED_NODES_MAX: Final = 64


class SiteSupport(Branch):
    """The state of one node."""

    def __init__(
        self, node: str, session: MasterSession, network: NodeNetwork, folder: Path, boot_id: str
    ) -> None:
        super().__init__("sites")
        self._node = node
        self._session = session
        self._network = network
        self._folder = folder
        self._boot_id = boot_id
        self._view = SiteView(network.catalog)
        self.lease = SiteLeaseRenewer(session.registration, network.ask_witnesses, self._save_lease)
        # The path checks report only nodes that have answered this process, or that a master calls ready.
        # These are the other nodes that do not answer, until a master is reached.
        self._silent_since_start = frozenset[str]()
        # The content of _UNREACHABLE_FILE.
        self._saved_unreachable = frozenset(self._read(_UNREACHABLE_FILE).decode(errors="replace").split())
        if not session.synced.is_set():
            self._silent_since_start = self._saved_unreachable
        self._restore_lease()
        # The nodes of this site, including this one, or None if the cluster has only one site again.
        self._site_nodes: frozenset[str] | None = None
        # The sets from which `_update_view` has last computed the view.
        self._last_inputs: tuple[Collection[str] | None, ...] = ()
        self.topology_changed()
        self._update_view()
        if not session.connected:
            self._view.keep_ready_endpoints()
        self.start("view", self._follow)
        self.start("first-probes", self._probe_until_synced)
        self.start("site-lease", self.lease.run)

    async def _follow(self) -> None:
        """Follows the session, the topology and the probes, until it is cancelled."""
        loop = asyncio.get_running_loop()
        registration = self._session.registration
        # The count of sessions, and the last answered heartbeat, when the agent was last seen without a
        # master. The count is None until then.
        lost_session: int | None = None
        lost_acknowledged_ns = registration.acknowledged_ns
        release_at = 0.0
        while True:
            has_changed = self._update_view()
            if not self._session.connected:
                if lost_session != registration.sessions:
                    self._view.keep_ready_endpoints()
                lost_session = registration.sessions
                lost_acknowledged_ns = registration.acknowledged_ns
                release_at = loop.time() + _RETURN_SECONDS
            elif loop.time() > release_at:
                has_changed |= self._view.release_all_endpoints()
            elif registration.acknowledged_ns != lost_acknowledged_ns:
                # The leader answers heartbeats only after the agent has applied the initial snapshot.
                self._view.release_confirmed_endpoints()
            if has_changed:
                await self._network.sync()
            await asyncio.sleep(_TICK_SECONDS)

    def topology_changed(self) -> None:
        """Finds the nodes of this site. `_follow` applies the result."""
        topology = self._network.topology
        site = topology.node(self._node).site
        self._site_nodes = None
        if topology.has_several_sites:
            self._site_nodes = frozenset(
                name for name, node in topology.nodes.items() if site and node.site == site
            )

    def _update_view(self) -> bool:
        """Passes on this site's nodes and the unreachable nodes. Returns whether either has changed."""
        inputs = (self._site_nodes, self._network.pods.rules.unreachable_nodes, self._silent_since_start)
        # These sets are replaced and never modified. Comparing tuples skips identical elements, so the cost
        # of an idle call does not depend on the number of nodes.
        is_unchanged = inputs == self._last_inputs
        self._last_inputs = inputs
        if is_unchanged:
            return False
        site_nodes = frozenset[str]()
        unreachable = frozenset[str]()
        if self._site_nodes is not None:
            site_nodes = self._site_nodes
            unreachable = frozenset(self._network.pods.rules.unreachable_nodes)
        self._session.report_silent_neighbors(unreachable & site_nodes)
        unreachable |= self._silent_since_start
        if unreachable != self._saved_unreachable:
            self._saved_unreachable = unreachable
            self._write(_UNREACHABLE_FILE, "\n".join(sorted(unreachable)).encode())
        has_new_site_nodes = self._view.set_site_nodes(site_nodes)
        return self._view.set_unreachable_nodes(unreachable) or has_new_site_nodes

    async def _probe_until_synced(self) -> None:
        """Finds the unreachable nodes for an agent that has started during a cut. Returns when that ends."""
        # The nodes that have not answered yet, in the order of their next probes.
        waiting = sorted(self._network.topology.nodes.keys() - {self._node})
        while not self._session.synced.is_set():
            await asyncio.sleep(_TICK_SECONDS)
            prober = self._network.prober
            if waiting and prober is not None and prober.transport is not None:
                probed = waiting[:_PROBED_NODES_MAX]
                answered = await prober.ask(probed, ProbeKind.AGENT_PING)
                silent = [name for name in probed if name not in answered]
                waiting = waiting[_PROBED_NODES_MAX:] + silent
                self._silent_since_start = self._silent_since_start.difference(answered).union(silent)
        self._silent_since_start = frozenset()

    def _save_lease(self, saved: wire.SavedSiteLease) -> None:
        saved.boot_id = self._boot_id
        self._write(_LEASE_FILE, saved.SerializeToString())

    def _restore_lease(self) -> None:
        try:
            saved = wire.SavedSiteLease.FromString(self._read(_LEASE_FILE))
        except PARSE_ERRORS:
            log.warning("ignoring a damaged file", path=self._folder / _LEASE_FILE)
            return
        if saved.boot_id and saved.boot_id == self._boot_id and not self.lease.restore(saved):
            # The next agent process might not be able to tell that these terms are out of date.
            self._write(_LEASE_FILE, b"")

    def _read(self, name: str) -> bytes:
        try:
            return (self._folder / name).read_bytes()
        except FileNotFoundError:
            return b""
        except OSError as error:
            log.warning("cannot read a file", path=self._folder / name, why=error)
            return b""

    def _write(self, name: str, content: bytes) -> None:
        """Replaces a file. It is not synced to disk, because losing it costs at most a restart of pods."""
        temporary = self._folder / f"{name}.new"
        try:
            self._folder.mkdir(parents=True, exist_ok=True)
            temporary.write_bytes(content)
            temporary.replace(self._folder / name)
        except OSError as error:
            log.warning("cannot write a file", path=self._folder / name, why=error)
