"""Decides how a node's pods are connected, and coordinates all networking parts of the agent.

A node is in one of two modes. With a pod network, each pod has addresses of its own, and nftables serves
Services. Without one, all pods use the node's network as if they had `hostNetwork`, and a userspace proxy in
netd serves Services. Cluster IPs do not work then, so the "fallback" gives each Service a loopback
address, and lists it in the pods' /etc/hosts. A rootless agent combines both modes: its pod network is in a
separate network namespace, while the proxy and the fallback serve Services in the host's network namespace.

The layout is None without a pod network. Devices, routes and rules live in the kernel, so they keep working
while the agent restarts.
"""

import asyncio
import time
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING

from orchestra.aio.waiting import spawn
from orchestra.base.log import get_logger
from orchestra.objects.pods.network import HOST, PODS, VXLAN
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import core
from orchestra_agent.network import condition, prerequisites
from orchestra_agent.network.addressing.layout import KernelNames, NetworkLayout
from orchestra_agent.network.addressing.topology import Topology
from orchestra_agent.network.fallback.switch import Fallback
from orchestra_agent.network.health_checks.health_ports import HealthPorts
from orchestra_agent.network.health_checks.health_state import ServiceHealth
from orchestra_agent.network.kernel import netns
from orchestra_agent.network.layout_setup import LayoutSetup
from orchestra_agent.network.netd.client import Netd
from orchestra_agent.network.netfilter import nftables
from orchestra_agent.network.netfilter.shadowed_ports import ShadowedPortReporter
from orchestra_agent.network.node_exposure import NodeExposure
from orchestra_agent.network.pod_network.links import PodLinks
from orchestra_agent.network.routing.firewall import FirewallMonitor
from orchestra_agent.network.routing.node_routes import NodeRoutes
from orchestra_agent.network.routing.peers import PeerRoutes
from orchestra_agent.network.servers import NetworkServers
from orchestra_agent.network.services.frontends import KUBERNETES_SERVICE, kernel_serves_node_ports
from orchestra_agent.network.userspace_proxy.proxy import NodePortProxy
from orchestra_agent.node.address import NodeAddress
from orchestra_agent.pod_model.lifecycle.instructions import RecordEvent
from orchestra_agent.runtime.launcher import SpawnerFiles
from orchestra_agent.runtime.local import LocalRuntime
from orchestra_agent.settings import AgentSettings

if TYPE_CHECKING:
    from orchestra_agent.network.pod_network.port_guards import PortGuards
    from orchestra_agent.network.routing.paths.prober import PathProber

log = get_logger("agent.network")


@dataclass(frozen=True, slots=True)
class NetworkListener:
    """The callbacks through which the network reports to the agent."""

    # Called when the Node condition PodNetwork or PoliciesEnforced has changed.
    conditions_changed: Callable[[], None]
    # Called before a changed topology is applied.
    topology_changed: Callable[[], Awaitable[None]]
    # Saves the NetworkPolicies to disk. Its argument is the function that encodes them.
    save_policies: Callable[[Callable[[], bytes]], None]
    # Records an Event about a pod or a Service, or with None about the node.
    record_event: Callable[[core.Pod | core.Service | None, RecordEvent], None]
    # Called when the node's pod CIDRs may have changed, so that the addresses of running pods may be invalid.
    ranges_changed: Callable[[], Awaitable[None]]
    # Returns whether the agent is connected to a master.
    is_connected: Callable[[], bool]
    # Returns whether to tell another node that this one reaches no master.
    answer_as_witness: Callable[[], bool]


class Membership:
    """A node's place in the mesh, as the rest of its network sees it. This base class is in no mesh."""

    @property
    def error(self) -> str:
        """Why this node cannot encrypt the traffic that needs it, or ""."""
        return ""

    @property
    def public_keys(self) -> bytes:
        return b""

    def encrypted_nodes(self) -> set[str]:
        """Returns the names of the nodes whose pods this node may reach only through the mesh."""
        return set()

    async def open(self) -> None:
        """Called once, before `configure`."""

    async def configure(self) -> None:
        """Brings the mesh in line with the topology and the machine's address."""

    def forget_invitation(self) -> None:
        """Called when a master has sent the whole topology."""

    def close(self) -> None:
        """Stops managing the mesh, which stays in the kernel."""


class NodeNetwork:
    """The network of one node. Call `open` before its actors start, and `close` after they have stopped."""

    def __init__(
        self,
        settings: AgentSettings,
        runtime: LocalRuntime,
        address: NodeAddress,
        netd: Netd,
        proxy: NodePortProxy,
        fallback: Fallback,
        listener: NetworkListener,
    ) -> None:
        self._node = settings.name
        self._public_address = settings.public_address
        # The tag makes the names of the node's devices and nftables tables unique, as nodes may share a
        # machine.
        self.names = KernelNames(tag=SpawnerFiles(settings.data_dir).node_tag())
        self._address = address
        self._proxy = proxy
        self._runtime = runtime
        self._fallback = fallback
        self._listener = listener
        self.catalog = proxy.catalog
        self.published_tcp_ports = proxy.published_tcp_ports
        self.topology = Topology()
        self.exposure = NodeExposure(
            settings, address, self.topology, self.catalog, listener.conditions_changed
        )
        self.pods = PodLinks(self.catalog, proxy)
        self._rules = self.pods.rules
        self._rules.on_error = self._report_condition
        self.firewall = FirewallMonitor(
            self.pods, self.report_change, lambda event: listener.record_event(None, event)
        )
        self.policies = self.pods.policies
        self.policies.save = listener.save_policies
        self.policies.record = listener.record_event
        self.policies.changed = listener.conditions_changed
        self.pods.on_port_guards = self._connect_port_guards
        self.pods.on_address = self._pod_address_changed
        self.pods.wait_for_servers = netd.wait_for_handover
        why_unsupported = prerequisites.check_agent(settings.network, runtime.isolation)
        # Whether other nodes reach the pods only through a VXLAN tunnel: either --network asks for that, or
        # a rootless agent's namespace has a tunnel (otherwise `tunnel_source` is None).
        self._always_vxlan = settings.network == VXLAN or netns.pod_network.tunnel_source is not None
        may_get_network = why_unsupported in ("", prerequisites.NFT_MISSING)
        if settings.has_host_namespace and may_get_network and not netns.pod_network.is_rootless:
            self.pods.enable_host_namespace()
        # Held while the layout changes, and by the background tasks that need it to stay the same.
        self.layout_lock = asyncio.Lock()
        # The mesh needs no pod network, because masters may depend on it. Replace it before `open`.
        self.mesh = Membership()
        peers = PeerRoutes(always_vxlan=self._always_vxlan)
        self.routes = NodeRoutes(
            peers,
            self.topology,
            self.pods,
            self.layout_lock,
            listener.is_connected,
            self._report_condition,
            self._encrypted_nodes,
            listener.answer_as_witness,
        )
        self.servers = NetworkServers(netd, runtime, self.catalog, self._rules, self.pods.docker_pods)
        # For the VPN gateway.
        self.serve_vpn_dns = self.servers.serve_vpn_dns
        self.proxy_link = self.servers.proxy_link
        self.shadowed_ports = ShadowedPortReporter(
            self.catalog, lambda: self.pods.layout, listener.record_event
        )
        self.health_ports = HealthPorts(
            settings.health_port, self._health, self.exposure.is_forbidden_at_agent
        )
        # The wall time at which the condition PodNetwork last changed, or else at which the agent started.
        self._condition_changed_at = time.time()
        self._setup = LayoutSetup(
            self._node,
            self.names,
            address,
            self.topology,
            self.pods,
            self.servers,
            self.firewall,
            self._encrypted_nodes,
            why_unsupported,
        )
        # Set whenever the setup of the pod network has failed.
        self._setup_failed = asyncio.Event()
        self._reported_condition = self.condition()
        # Whether the topology has a change that is not applied yet. If `handle` is cancelled, as when the
        # connection to the master ends, this stays true, so that the next call applies the change.
        self._has_pending_topology = False
        # Set with the first layout, and never cleared. Most background tasks wait for it.
        self._had_layout = asyncio.Event()
        # The running tasks that `sync` has started.
        self._sync_tasks: set[asyncio.Task[None]] = set()

    @property
    def label(self) -> str:
        """The value of the Node label orchestra.dev/network. With HOST, the node gets no pod CIDRs."""
        if self._setup.why_unsupported:
            return HOST
        return VXLAN if self._always_vxlan else PODS

    @property
    def prober(self) -> "PathProber | None":
        """Sends probes to other nodes. It is None until the cluster has had a node on another machine."""
        return self.routes.prober

    async def ask_witnesses(self, nodes: Sequence[str]) -> bool:
        """Returns whether one of the nodes has confirmed that it reaches no master."""
        return self.prober is not None and await self.prober.ask_witnesses(nodes)

    @property
    def is_mode_known(self) -> bool:
        """Whether it is known if the node has a pod network. That usually needs the CIDRs from a master."""
        return bool(self._setup.why_unsupported or self.topology.cluster.pod_cidrs)

    def condition(self) -> core.NodeCondition:
        """Returns the Node condition PodNetwork, without its timestamps."""
        if self.pods.layout is None:
            return condition.host_network(self._setup.why_no_pod_network)
        layout = self.pods.layout
        routes = self.routes
        has_problem = self._rules.error or routes.faults or routes.state.error or self.mesh.error
        if netns.pod_network.is_rootless and not has_problem:
            return condition.rootless_network(layout)
        return condition.pod_network(
            layout,
            routes.state,
            self._rules.error,
            self.firewall.problem,
            routes.faults,
            routes.send_only_nodes,
            self.mesh.error,
        )

    def _encrypted_nodes(self) -> set[str]:
        return self.mesh.encrypted_nodes()

    def uplink(self) -> wire.Uplink:
        """Returns what the node reports about its connection."""
        uplink = wire.Uplink(public_address=self._public_address)
        uplink.MergeFrom(self._address.uplink)
        uplink.mesh_keys = self.mesh.public_keys
        return uplink

    def policies_condition(self) -> core.NodeCondition:
        """Returns the Node condition PoliciesEnforced, without its timestamps."""
        why_no_network = self._setup.why_no_pod_network if self.pods.layout is None else ""
        return condition.policies(why_no_network, self.policies.error)

    def _health(self) -> ServiceHealth:
        """Returns the state for the health checks of load balancers, like kube-proxy's /healthz."""
        layout = self.pods.layout
        # Every cluster has the Service `kubernetes`, so a node without it has not received any Service yet.
        is_healthy = self.is_mode_known and self.catalog.service(KUBERNETES_SERVICE) is not None
        if layout is None:
            mode = "userspace"
            versions = [6 if ":" in self._address.value else 4]
        else:
            mode = "nftables"
            versions = [family.version for family in layout.families]
            is_healthy = is_healthy and not (self._rules.error or self.firewall.problem)
        failing_since = None if is_healthy else self._condition_changed_at
        is_leaving = self.topology.node(self._node).is_leaving
        return ServiceHealth(failing_since, is_leaving, mode, tuple(versions))

    def restore_topology(self, saved_topology: bytes) -> None:
        """Loads the topology that the agent saved before it restarted. Call it before `open`."""
        self.topology.handle(wire.Orders.FromString(saved_topology))

    async def open(self, saved_policies: bytes | None, *, has_pods: bool) -> None:
        """Sets up the network from the state that the agent saved before it restarted.

        `has_pods` means that some pods from before the restart still run.
        """
        self._setup.has_inherited_pods = has_pods
        tables = [] if self._setup.why_unsupported else self._inherited_tables()
        await self.policies.open(saved_policies, tables)
        await self.mesh.open()
        await self.configure()

    def _inherited_tables(self) -> list[str]:
        """Returns the names of the existing NetworkPolicy tables. Deletes them first if no pod needs them."""
        try:
            if not self._setup.has_inherited_pods:
                nftables.delete_policy_tables(self.names)
            if self.pods.separator is not None and nftables.has_table(0, self.names.compose_table):
                self.pods.separator.needed.set()
            return nftables.policy_tables(self.names)
        except OSError as error:
            # The setup of the pod network will fail too, and will report the reason to the user.
            log.debug("cannot look for the tables of network policies", why=error)
            return []

    async def run_with_layout(self, run: Callable[[], Awaitable[None]]) -> None:
        """Runs an actor that is needed only once the node has had a pod network."""
        await self._had_layout.wait()
        await run()

    async def recover(self, label_changed: Callable[[], None]) -> None:
        """Sets up the pod network once the machine allows it, until it is cancelled. See `recovery.py`."""
        if self._setup.why_unsupported == prerequisites.NFT_MISSING:
            self._setup_failed.set()
        await self._setup_failed.wait()
        from orchestra_agent.network import recovery

        if self._setup.why_unsupported:
            await recovery.wait_for_nft()
            self._setup.why_unsupported = ""
            label_changed()
            await self._configure_again()
        seconds = recovery.FIRST_RETRY_SECONDS
        while True:
            await self._setup_failed.wait()
            self._setup_failed.clear()
            if self._setup.failed_layout is not None:
                await recovery.wait_for_change(self._setup.failed_layout, seconds)
                seconds = min(2 * seconds, recovery.RETRY_SECONDS_MAX)
                await self._configure_again()

    async def _configure_again(self) -> None:
        self._setup.failed_layout = None
        await self.configure()
        await self.sync()

    async def handle(self, updates: wire.Orders) -> bool:
        """Applies a master's updates about CIDRs and other nodes. Returns whether the topology changed."""
        self._has_pending_topology |= self.topology.handle(updates)
        if updates.synced:
            self.mesh.forget_invitation()
        if not self._has_pending_topology:
            return False
        await self._listener.topology_changed()
        await self.configure()
        self._has_pending_topology = False
        return True

    async def sync(self) -> asyncio.Task[None] | None:
        """Begins to apply the changes of Services to the userspace proxy and to the nftables rules.

        Returns a task that ends when the changes are in effect, or None if they already are.
        """
        # A pod that was removed from a Service may be stopped next, which would reset the connections that it
        # has not accepted yet. So the proxy's task, if any, waits up to a second until such pods have sent
        # some data on each proxied connection, which proves that they have accepted it.
        proxy_drained = await self._proxy.sync()
        if self.pods.layout is None:
            return proxy_drained

        async def finish_sync() -> None:
            await self._rules.sync()
            if proxy_drained is not None:
                await proxy_drained

        return spawn(finish_sync(), "network sync", group=self._sync_tasks)

    async def close(self, *, remove: bool, keeps_mesh: bool = False) -> None:
        """Stops managing the network.

        With `remove`, the devices and rules are deleted too. Use that only after all pods have ended.
        `keeps_mesh` spares the mesh, so that the machine's programs send no plaintext while it shuts down.
        """
        self._fallback.turn_off()
        for task in self._sync_tasks:
            task.cancel()
        await self._rules.set_layout(None)
        await self.policies.use(layout=None)
        self.mesh.close()
        self.servers.close()
        if remove:
            await self._setup.remove(with_mesh=not keeps_mesh)

    # -- the layout --------------------------------------------------------------------------------

    async def configure(self) -> None:
        """Brings the node's network in line with the current topology and the node's address."""
        self.exposure.update()
        cluster = self.topology.cluster
        if cluster.pod_cidrs and cluster.encryption == wire.ClusterNetwork.ENCRYPTION_OFF:
            self._address.require_masters_family()
        await self.mesh.configure()
        # The health check endpoints listen on the node's address, which may have changed.
        self.health_ports.move(self._address.value)
        self._admit_cluster()
        if not self.is_mode_known:
            return
        async with self.layout_lock:
            before = self.pods.layout
            self.pods.domain = self.topology.cluster.domain or self.pods.domain
            layout = await self._setup.establish(before)
            # NetworkPolicies are enforced for this layout from now on. With None, they are not enforced.
            await self.policies.use(layout)
            if layout is None:
                await self._rules.set_layout(None)
                await self.servers.configure(None, self.topology.cluster)
                await self.routes.sync(None)
                await self._setup.remove()
                if self._setup.failed_layout is not None:
                    self._setup_failed.set()
            else:
                await self.routes.sync(layout)
                self._had_layout.set()
            self._switch_fallback(layout)
            # New pods use the layout from here on, so this comes after the network is ready.
            self.pods.layout = layout
            self._admit_cluster()
            self._setup.has_inherited_pods = False
            if layout != before:
                # The proxy needs the node's zone to follow the zone hints of EndpointSlices.
                self._proxy.zone = layout.zone if layout is not None else ""
                # The proxy serves the Services that need it, and the nftables rules serve all others.
                self._proxy.serve_only(self._needs_proxy)
        await self._listener.ranges_changed()
        self._report_condition()

    def _pod_address_changed(self) -> None:
        self.servers.netd.needed.set()
        self.servers.netd.changed()

    def _connect_port_guards(self, guards: "PortGuards") -> None:
        guards.on_unguarded_change = self._listener.conditions_changed
        self._admit_cluster()

    def _admit_cluster(self) -> None:
        """Tells the port guards from which addresses the cluster connects."""
        if self.pods.port_guards is None:
            return
        cluster = self.topology.cluster
        networks = [self._address.value, *cluster.nodes_without_cidrs]
        for node in self.topology.nodes.values():
            networks += (node.address, node.own_address)
        # Otherwise pods connect from their nodes' addresses, and the ranges may overlap the LAN.
        if self.pods.layout is not None and not netns.pod_network.is_rootless:
            networks += cluster.pod_cidrs
        self.pods.port_guards.set_cluster(self._node, networks)

    def _switch_fallback(self, layout: NetworkLayout | None) -> None:
        """Turns the fallback on, unless the nftables rules serve the machine's own network namespace."""
        if layout is not None and not netns.pod_network.is_rootless:
            self._fallback.turn_off()
            return
        # Record that a rootless agent's pod CIDRs can be reached only from inside its separate namespace.
        netns.pod_network.internal_ranges = (
            [family.cluster_cidr for family in layout.families] if layout is not None else ()
        )
        self.servers.netd.changed()
        self._fallback.turn_on(self._runtime, self.topology.nodes.values(), self.pods.domain)

    def _needs_proxy(self, service: core.Service) -> bool:
        """Returns whether the userspace proxy has to serve a Service's node ports."""
        layout = self.pods.layout
        key = (service.metadata.namespace, service.metadata.name)
        return layout is None or not kernel_serves_node_ports(service, self.catalog.slices(key), layout)

    # -- the condition -----------------------------------------------------------------------------

    def report_change(self) -> None:
        self._report_condition()
        # The node's report also has its WireGuard keys, and the condition PortsClosed.
        self._listener.conditions_changed()

    def _report_condition(self) -> None:
        """Reports the condition PodNetwork if it has changed, with an Event when a fault begins or ends."""
        before = self._reported_condition
        current = self.condition()
        if current == before:
            return
        self._reported_condition = current
        has_network = self.pods.layout is not None
        self._condition_changed_at = time.time()
        is_faulty = has_network and current.status != "True"
        if self._setup.failed_layout is not None or is_faulty:
            log.warning(current.message)
        else:
            log.info(current.message)
        if is_faulty:
            event = RecordEvent("Warning", current.reason, current.message, container="")
            self._listener.record_event(None, event)
        # "HostNetwork" means that the node had no pod network before, which is not a fault that has ended.
        elif has_network and before.status != "True" and before.reason != "HostNetwork":
            event = RecordEvent("Normal", "PodNetworkWorks", current.message, container="")
            self._listener.record_event(None, event)
        # A node that cannot forward packets to pods leaves the LoadBalancer addresses to other nodes.
        self.servers.set_can_serve(not self.firewall.problem)
        self._listener.conditions_changed()
