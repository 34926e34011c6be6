"""Keeps a node's network devices and routes in their desired state, and checks that packets get through.

A *path* leads to a pod CIDR of another node, directly or through a VXLAN tunnel. The path checks can override
a route so that it uses the tunnel or a smaller MTU.
"""

import asyncio
import contextlib
import random
from collections.abc import Callable
from dataclasses import replace
from typing import TYPE_CHECKING, Final

from orchestra.aio.waiting import first_of, in_thread, wait_until_set
from orchestra.base.log import get_logger
from orchestra.linux import netlink, rtnetlink
from orchestra.linux.rtnetlink import Rtnetlink
from orchestra.objects.pods.path_faults import PathFault
from orchestra.pb import agent_v1_pb2 as wire
from orchestra_agent.network import devices
from orchestra_agent.network.addressing.layout import NetworkLayout
from orchestra_agent.network.addressing.topology import Topology
from orchestra_agent.network.kernel import netns
from orchestra_agent.network.pod_network.links import PodLinks
from orchestra_agent.network.routing import device_repair
from orchestra_agent.network.routing.host_route_owner import acquire_host_route_lock
from orchestra_agent.network.routing.peers import PeerRoutes, RouteOverrides, RoutingState
from orchestra_agent.node.address import is_assigned

if TYPE_CHECKING:
    from orchestra_agent.network.routing.paths.checks import PathChecks
    from orchestra_agent.network.routing.paths.prober import PathProber

log = get_logger("agent.network")

# The minimum time between two background syncs. It batches the kernel's notifications: one change of the
# machine's network causes many of them, and each new pod causes some.
_SYNC_INTERVAL_SECONDS: Final = 0.25
# A failed sync is retried after this time, or at the next notification.
_RETRY_SECONDS: Final = 5.0


class NodeRoutes:
    """Maintains the routes to other nodes, and runs the checks of those paths.

    `layout_lock` is held while the layout changes. `is_connected` returns whether the agent is connected to a
    master, so that the topology is current. `on_change` is called when `state`, `faults` or `send_only_nodes`
    may have changed. `encrypted_nodes` returns the names of the nodes that may be reached only through
    WireGuard.
    """

    def __init__(
        self,
        peers: PeerRoutes,
        topology: Topology,
        pods: PodLinks,
        layout_lock: asyncio.Lock,
        is_connected: Callable[[], bool],
        on_change: Callable[[], None],
        encrypted_nodes: Callable[[], set[str]],
        answer_as_witness: Callable[[], bool],
    ) -> None:
        self._answer_as_witness = answer_as_witness
        self._encrypted_nodes = encrypted_nodes
        self._peers = peers
        self._topology = topology
        self._pods = pods
        self._layout_lock = layout_lock
        self._is_connected = is_connected
        self._on_change = on_change
        # The result of the last sync.
        self.state = RoutingState()
        # Whether this node handles the connections that programs outside of pods make to cluster IPs. Several
        # nodes may share a machine, and then only one of them does. That node gives its routes to the Service
        # CIDRs a lower metric, so that the kernel prefers them.
        self._serves_host = False
        # Whether this agent has turned checksum offload off on the tunnel, for the sake of rootless nodes.
        self._is_offload_disabled = False
        # None until the cluster has had a node on another machine.
        self._checks: PathChecks | None = None
        # The layout for which the probe sockets are opened, or None while there is no path to check.
        self._probe_layout: NetworkLayout | None = None
        self._probe_layout_changed = asyncio.Event()
        self._sync_needed = asyncio.Event()
        self._check_results_changed = asyncio.Event()
        # The ifindex of this node's tunnel device and of each pod's veth.
        self._own_ifindexes: set[int] = set()

    @property
    def faults(self) -> list[PathFault]:
        """The faults on the paths from this node to other nodes, such as packet loss or a blocked tunnel."""
        return self._checks.faults() if self._checks is not None else []

    @property
    def send_only_nodes(self) -> list[str]:
        """The names of the NotReady nodes that are reachable in one direction only.

        Their probes arrive at this node, but this node's probes to them get no reply.
        """
        return self._checks.send_only_nodes() if self._checks is not None else []

    @property
    def prober(self) -> "PathProber | None":
        """Sends probes to other nodes. It is None until the cluster has had a node on another machine."""
        return self._checks.prober if self._checks is not None else None

    def probe_now(self) -> None:
        """Probes the paths at once, because there is a sign that some node has become unreachable."""
        if self._checks is not None:
            self._checks.probe_now()

    async def find_silent(self, nodes: set[str]) -> set[str]:
        """Returns those of the nodes whose pods the mesh does not reach. It may take a second."""
        return await self._checks.find_silent(nodes) if self._checks is not None else set()

    async def sync(self, layout: NetworkLayout | None) -> None:
        """Repairs the devices and writes the routes. The caller holds `layout_lock`.

        If the layout is None, the node has no pod network, and this only stops the path checks.
        """
        if layout is None:
            self.state = RoutingState()
            self._update_checks(None)
            return
        overrides = dict(self._checks.overrides) if self._checks is not None else None
        # The lock keeps pods' devices from being created or changed during the sync.
        async with self._pods.device_lock:
            nodes = self._nodes_to_route()
            pod_numbers = self._pods.linked_pod_numbers(layout)
            try:
                self.state, device_names = await in_thread(
                    self._sync_kernel, layout, nodes, pod_numbers, overrides, self._encrypted_nodes()
                )
            except OSError as error:
                # For example, a device was deleted during the sync.
                self.state = replace(self.state, error=f"routes cannot be set ({error.strerror or error})")
                return
            # New pods get an MTU that fits all paths.
            self._pods.mtu = self.state.mtu
            await self._pods.reconnect(layout, device_names)
        self._update_checks(layout if self.state.paths else None)

    def _nodes_to_route(self) -> list[wire.NodeNetwork]:
        nodes = self._topology.nodes.values()
        if not netns.pod_network.is_rootless:
            return list(nodes)
        if netns.pod_network.tunnel_source is None:
            # This rootless node has no source IP address for VXLAN packets, so it can reach no other node.
            return []
        # Nodes on the same machine need no route. They are filtered out here, because `_sync_kernel` runs in
        # the separate network namespace, where it cannot see the machine's IP addresses.
        return [node for node in nodes if not is_assigned(node.address)]

    @netns.in_pod_network
    def _sync_kernel(
        self,
        layout: NetworkLayout,
        nodes: list[wire.NodeNetwork],
        pod_numbers: list[int],
        overrides: RouteOverrides | None,
        encrypted: set[str],
    ) -> tuple[RoutingState, set[str]]:
        """Does the blocking part of `sync`. Returns the new state, and the names of all devices."""
        names = layout.names
        with Rtnetlink() as kernel:
            snapshot = device_repair.repair(kernel, layout, pod_numbers)
            state = self._peers.sync(
                kernel, snapshot, layout, nodes, overrides, serves_host=self._serves_host, encrypted=encrypted
            )
        # slirp4netns drops tunnelled packets whose checksums were left to the network card.
        has_rootless_peer = any(node.is_rootless for node in nodes)
        if state.uses_tunnel and (has_rootless_peer or self._is_offload_disabled):
            devices.set_checksum_offload(names.tunnel_device, not has_rootless_peer)
            self._is_offload_disabled = has_rootless_peer
        prefixes = (names.pod_device_prefix, names.tunnel_device)
        self._own_ifindexes = {
            link.ifindex for name, link in snapshot.links.items() if name.startswith(prefixes)
        }
        return state, set(snapshot.links)

    def _update_checks(self, probe_layout: NetworkLayout | None) -> None:
        """Passes the current paths to the checks. The layout None stops the probes."""
        if probe_layout is not None and self._checks is None:
            # Imported here, so that a cluster on one machine does not load it.
            from orchestra_agent.network.routing.paths.checks import PathChecks

            self._checks = PathChecks(self._is_ready, self._check_results_changed.set, random.Random())
            self._checks.prober.is_witness = self._answer_as_witness
            # Keep the overrides from before the agent's restart, which `sync` has read from the kernel.
            self._checks.overrides = dict(self.state.overrides)
        if self._checks is not None:
            self._checks.set_paths(self.state.paths)
            self._check_results_changed.set()
        if probe_layout != self._probe_layout:
            self._probe_layout = probe_layout
            self._probe_layout_changed.set()

    def _is_ready(self, node: str) -> bool:
        """Whether a node is known to be Ready, so that unanswered probes count as a fault of the network."""
        return node in self._topology.ready_nodes and self._is_connected()

    # -- background tasks, which run until they are cancelled --------------------------------------

    async def watch_kernel(self) -> None:
        """Syncs whenever the machine's network changes, or the path checks need other routes.

        For example, a device that goes down loses its routes, and a new route may change how a node is
        reached.
        """
        with netlink.notifications(
            netlink.ROUTE,
            rtnetlink.ALL_CHANGES,
            self._on_notification,
            # A socket filter that drops the frequent notifications about what ARP and NDP have learned.
            rtnetlink.SKIP_LEARNED_NEIGHBOURS,
            make_socket=netns.pod_network_socket,
        ):
            while True:
                self._sync_needed.clear()
                async with self._layout_lock:
                    await self.sync(self._pods.layout)
                self._on_change()
                await asyncio.sleep(_SYNC_INTERVAL_SECONDS)
                await wait_until_set(self._sync_needed, _RETRY_SECONDS if self.state.error else None)
                # A sync delays the network setup of new pods. So if many are starting, wait briefly for them.
                await self._pods.wait_for_starts()

    def _on_notification(self, message: bytes) -> None:
        # If this machine also runs a master, it may hold the virtual IP. That address is renewed twice a
        # second, which causes notifications but changes no route.
        if rtnetlink.is_about_virtual_ip(message):
            return
        # Changes of the neighbour table (ARP, NDP) matter only on this node's own devices. For all other
        # changes `ifindex` is None, and they always matter.
        ifindex = rtnetlink.link_of_neighbour(message)
        if ifindex is None or ifindex in self._own_ifindexes:
            self._sync_needed.set()

    async def serve_host(self) -> None:
        """Waits for a lock that one node of this machine holds at a time, and then sets `_serves_host`."""
        # Each cluster on the machine has its own lock, which is named after the cluster's pod CIDR.
        with await acquire_host_route_lock(cluster=self._topology.cluster.pod_cidrs[0]):
            self._serves_host = True
            self._sync_needed.set()
            # Hold the lock until this task is cancelled.
            await asyncio.Event().wait()

    async def check_paths(self) -> None:
        """Runs the path checks while there are nodes on other machines."""
        while True:
            self._probe_layout_changed.clear()
            layout_changed = self._probe_layout_changed.wait()
            if self._checks is None or self._probe_layout is None:
                await layout_changed
            else:
                await first_of(layout_changed, self._run_checks(self._checks, self._probe_layout))

    async def _run_checks(self, checks: "PathChecks", layout: NetworkLayout) -> None:
        from orchestra_agent.network.routing.paths.sockets import ProbeSockets

        with contextlib.ExitStack() as stack:
            prober = checks.prober
            try:
                prober.transport = stack.enter_context(ProbeSockets(layout, prober.on_reply, prober.on_probe))
            except PermissionError:
                log.warning("cannot check the paths to other nodes: the agent lacks CAP_NET_RAW")
                # Returning would make the caller retry at once, so wait to be cancelled.
                await asyncio.Event().wait()
            await checks.run()

    async def apply_check_results(self) -> None:
        """Passes the results of the path checks on to the Service rules, the routes and `on_change`."""
        while await self._check_results_changed.wait():
            self._check_results_changed.clear()
            if self._checks is not None:
                # Endpoints on these nodes get no new connections, as long as their Service has others.
                self._pods.rules.set_unreachable_nodes(self._checks.unresponsive_nodes())
                if self._checks.overrides != self.state.overrides:
                    self._sync_needed.set()
                self._on_change()
