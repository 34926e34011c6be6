"""Decides whether a node's pods get addresses of their own, and coordinates the parts of its network.

Devices, routes and rules live in the kernel, so they keep working while the agent restarts.
"""

import asyncio
import time
from collections.abc import Awaitable, Callable
from dataclasses import replace
from functools import partial

from orchestra.aio.supervisor import Supervisor
from orchestra.aio.waiting import in_thread
from orchestra.base.log import get_logger
from orchestra.base.records import dataclass
from orchestra.linux.ip import IpNetwork
from orchestra.objects.pods.network import HOST, NO_RANGE, PODS, VXLAN
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import core
from orchestra_agent.network import condition, devices, prerequisites
from orchestra_agent.network.addressing.layout import FamilyRanges, KernelNames, NetworkLayout
from orchestra_agent.network.addressing.topology import Topology
from orchestra_agent.network.fallback.loader import Fallback
from orchestra_agent.network.kernel import netns
from orchestra_agent.network.load_balancer.health_ports import HealthPorts
from orchestra_agent.network.load_balancer.health_state import ServiceHealth
from orchestra_agent.network.netfilter import nftables
from orchestra_agent.network.netfilter.kernel_services import has_tables
from orchestra_agent.network.netfilter.shadowed_ports import ShadowedPortReporter
from orchestra_agent.network.pod_network.links import PodLinks
from orchestra_agent.network.routing.firewall import FirewallMonitor
from orchestra_agent.network.routing.node_routes import NodeRoutes
from orchestra_agent.network.routing.peers import PeerRoutes, address_of
from orchestra_agent.network.servers import NetworkServers
from orchestra_agent.network.services.frontends import KUBERNETES_SERVICE, kernel_serves_node_ports
from orchestra_agent.network.userspace_proxy.proxy import NodePortProxy
from orchestra_agent.node.address import NodeAddress, is_assigned
from orchestra_agent.pod_model.lifecycle.instructions import RecordEvent
from orchestra_agent.runtime.launcher import SpawnerFiles
from orchestra_agent.runtime.local import LocalRuntime
from orchestra_agent.settings import AgentSettings

log = get_logger("agent.network")


@dataclass(frozen=True, slots=True)
class NetworkListener:
    """The callbacks through which the network reports to the agent."""

    # Called when the condition PodNetwork or PoliciesEnforced has changed.
    changed: Callable[[], None]
    # Saves the topology for the next agent. Its argument is the method `Topology.dump`.
    save: Callable[[Callable[[], bytes]], None]
    # Saves the network policies in the same way.
    save_policies: Callable[[Callable[[], bytes]], None]
    # Sends an event about a pod or a Service, or with None about the node.
    record: Callable[[core.Pod | core.Service | None, RecordEvent], None]
    # Called when the node's ranges may have changed, so that pods may have addresses that lead nowhere.
    ranges_changed: Callable[[], Awaitable[None]]
    # Says whether a master is connected.
    is_connected: Callable[[], bool]


class NodeNetwork:
    """The network of one node: a pod network if the machine can have one, and otherwise the fallback.

    Call `open`, then `start`.
    """

    def __init__(
        self,
        settings: AgentSettings,
        runtime: LocalRuntime,
        address: NodeAddress,
        proxy: NodePortProxy,
        fallback: Fallback,
        listener: NetworkListener,
    ) -> None:
        self._node = settings.name
        self._names = KernelNames(SpawnerFiles(settings.data_dir).node_tag())
        self._address = address
        self._proxy = proxy
        self._runtime = runtime
        self._fallback = fallback
        self._listener = listener
        self.catalog = proxy.catalog
        self.topology = Topology()
        self.pods = PodLinks(self.catalog, proxy)
        self._rules = self.pods.rules
        self._rules.on_error = self._report
        self.firewall = FirewallMonitor(self.pods, self._report)
        self.policies = gate = self.pods.policies
        gate.save = listener.save_policies
        gate.record = listener.record
        gate.changed = listener.changed
        self._unable = prerequisites.check_agent(settings.network, runtime.isolation)
        # The value of the Node's network label.
        needs_tunnel = settings.network == VXLAN or netns.pod_network.tunnel_source is not None
        self.label = HOST if self._unable else VXLAN if needs_tunnel else PODS
        self._changing = asyncio.Lock()
        peers = PeerRoutes(always_vxlan=self.label == VXLAN)
        self._routes = NodeRoutes(
            peers, self.topology, self.pods, self._changing, listener.is_connected, self._report
        )
        self._servers = NetworkServers(
            self._node, runtime, address, self.catalog, self._rules, listener.record, self._routes.alarm
        )
        self._covered = ShadowedPortReporter(self.catalog, lambda: self.pods.layout, listener.record)
        self.health_ports = HealthPorts(settings.health_port, self._health)
        # The wall time at which the agent started, or at which the condition last changed.
        self._changed_at = time.time()
        self._why_not = self._unable or NO_RANGE
        # The ranges with which the setup has failed on this machine. They are not tried again.
        self._refused: tuple[FamilyRanges, ...] = ()
        # The condition that was last reported.
        self._said = self.condition()
        # Whether pods of the previous agent still run, and so may be using its network.
        self._takes_over = False
        # Whether the topology has a change that is not in effect. A session may end in the middle of that.
        self._is_behind = False
        self._has_layout = asyncio.Event()
        self._syncs: set[asyncio.Task[None]] = set()

    @property
    def is_mode_known(self) -> bool:
        """Whether the node knows which network its pods get. It may not know until a master has told it."""
        return bool(self._unable or self.topology.cluster.pod_cidrs)

    def condition(self) -> core.NodeCondition:
        """Returns the Node condition PodNetwork, without its timestamps."""
        if self.pods.layout is None:
            return condition.host_network(self._why_not)
        layout = self.pods.layout
        routes = self._routes
        if netns.pod_network.is_rootless and not (self._rules.error or routes.faults or routes.paths.error):
            return condition.rootless_network(layout)
        return condition.pod_network(
            layout, routes.paths, self._rules.error, self.firewall.problem, routes.faults, routes.deaf_nodes
        )

    def policies_condition(self) -> core.NodeCondition:
        """Returns the Node condition PoliciesEnforced, without its timestamps."""
        return condition.policies(self._why_not if self.pods.layout is None else "", self.policies.error)

    def _health(self) -> ServiceHealth:
        """Returns how well the node serves Services, for the health checks of load balancers."""
        layout = self.pods.layout
        # Every cluster has the masters' Service, so a node without it has yet to learn of any Service.
        is_healthy = self.is_mode_known and self.catalog.service(KUBERNETES_SERVICE) is not None
        if layout is None:
            mode = "userspace"
            versions = [6 if ":" in self._address.value else 4]
        else:
            mode = "nftables"
            versions = [family.version for family in layout.families]
            is_healthy = is_healthy and not (self._rules.error or self.firewall.problem)
        is_leaving = self.topology.node(self._node).is_leaving
        return ServiceHealth(None if is_healthy else self._changed_at, is_leaving, mode, tuple(versions))

    async def open(self, stored: bytes, policies: bytes | None, *, has_pods: bool) -> None:
        """Sets up the network from what the previous agent knew.

        `stored` is that agent's `Topology.dump`, `policies` is for `PolicyLoader.open`, and `has_pods` says
        whether some of its pods still run.
        """
        self._takes_over = has_pods
        await self.policies.open(policies, [] if self._unable else self._inherited_tables())
        self.topology.handle(wire.Orders.FromString(stored))
        await self.configure()

    def _inherited_tables(self) -> list[str]:
        """Returns the previous agent's tables for policies, after deleting them if they guard no pod."""
        try:
            if not self._takes_over:
                nftables.delete_policy_tables(self._names)
            return nftables.policy_tables(self._names)
        except OSError as error:
            # The setup of the pod network fails too, and tells the user why.
            log.debug("cannot look for the tables of network policies", why=error)
            return []

    def start(self, supervisor: Supervisor, synced: asyncio.Event) -> None:
        """Starts the network's background tasks. `synced` is set once a master has sent all Services."""
        self._servers.start(supervisor, synced)
        supervisor.start("network-fallback", self._fallback.run)
        supervisor.start("network-health", self.health_ports.run)
        supervisor.start("network-policies", self.policies.run)
        tasks: dict[str, Callable[[], Awaitable[None]]] = {
            "rules": self._rules.run,
            "peers": self._routes.follow_kernel,
            "probes": self._routes.check_paths,
            "paths": self._routes.follow_checks,
        }
        if netns.pod_network.is_rootless:
            from orchestra_agent.network.rootless.setup import supervise_holder

            supervisor.start("network-keeper", supervise_holder)
        else:
            tasks |= {
                "host": self._routes.serve_host,
                "firewall": partial(self.firewall.run, self._changing),
                "covered-ports": self._covered.run,
                "loopback": self.pods.loopback.run,
            }
        for name, run in tasks.items():
            supervisor.start(f"network-{name}", partial(self._with_layout, run))

    async def _with_layout(self, run: Callable[[], Awaitable[None]]) -> None:
        await self._has_layout.wait()
        await run()

    async def handle(self, orders: wire.Orders) -> bool:
        """Carries out the orders about ranges and other nodes. Returns whether there were any."""
        self._is_behind |= self.topology.handle(orders)
        if not self._is_behind:
            return False
        self._listener.save(self.topology.dump)
        await self.configure()
        self._is_behind = False
        return True

    async def sync(self) -> asyncio.Task[None] | None:
        """Begins to put changed Services into effect.

        Returns a task that ends when they are in effect, or None if they already are.
        """
        answers = await self._proxy.sync()
        if self.pods.layout is None:
            return answers

        async def settle() -> None:
            await self._rules.sync()
            if answers is not None:
                await answers

        task = asyncio.create_task(settle())
        self._syncs.add(task)
        task.add_done_callback(self._syncs.discard)
        return task

    async def close(self, *, remove: bool) -> None:
        """Stops managing the network.

        With `remove` the devices and rules are deleted too, which is right once the pods have ended.
        """
        self._fallback.turn_off()
        for task in self._syncs:
            task.cancel()
        await self._rules.set_layout(None)
        await self.policies.use(None)
        if remove:
            await self._remove()

    # -- the layout --------------------------------------------------------------------------------

    async def configure(self) -> None:
        """Brings the node's network in line with the current topology and the node's address."""
        self.health_ports.move(self._address.value)
        if not self.is_mode_known:
            return
        async with self._changing:
            before = self.pods.layout
            self.pods.domain = self.topology.cluster.domain or self.pods.domain
            layout = await self._choose_layout(before)
            await self.policies.use(layout)
            if layout is None:
                await self._rules.set_layout(None)
                await self._servers.use(None, self.topology.cluster)
                await self._routes.sync(None)
                await self._remove()
            else:
                await self._routes.sync(layout)
                self._has_layout.set()
            self._switch_fallback(layout)
            self.pods.layout = layout
            self._takes_over = False
            if layout != before:
                self._proxy.zone = layout.zone if layout is not None else ""
                self._proxy.serve_only(self._needs_proxy)
        await self._listener.ranges_changed()
        self._report()

    def _switch_fallback(self, layout: NetworkLayout | None) -> None:
        """The fallback serves the machine's network wherever the kernel's rules do not."""
        if layout is not None and not netns.pod_network.is_rootless:
            self._fallback.turn_off()
            return
        netns.pod_network.internal_ranges = (
            [family.cluster_cidr for family in layout.families] if layout is not None else ()
        )
        self._fallback.turn_on(self._runtime, self.topology.nodes.values(), self.pods.domain)

    async def _choose_layout(self, before: NetworkLayout | None) -> NetworkLayout | None:
        """Sets up the layout that the topology asks for, and returns it.

        If the node can have no pod network, it returns None and leaves the reason in `_why_not`.
        """
        if self._unable:
            return None
        try:
            layout = self.topology.layout(self._names, self._node, self._address.value)
        except ValueError as error:
            self._why_not = str(error)
            return None
        if why := prerequisites.check_address(layout):
            self._why_not = why
            return None
        if layout.families == self._refused:
            return None
        if before is not None and _own_ranges(before) == _own_ranges(layout):
            await self._use(layout, sync=layout != before)
            return layout
        try:
            why = await self._set_up(layout)
        except OSError as error:
            why = f"the kernel cannot make a pod network: {error}"
        self._refused, self._why_not = (layout.families, why) if why else ((), "")
        return None if why else layout

    async def _set_up(self, layout: NetworkLayout) -> str:
        """Creates the pod network in the kernel. Returns what prevents that, or "". Raises: OSError."""
        gateway = str(layout.families[0].gateway)
        has_gateway = devices.exists(self._names) and netns.in_pod_network(is_assigned)(gateway)
        if has_gateway and (self._takes_over or self.pods.layout is not None):
            await in_thread(devices.make_gateway, layout)
            # The kernel's rules are newer than the Services on the disk, so they stay until a master has sent
            # the current Services.
            await self._use(layout, sync=not has_tables(layout))
            return ""
        if not has_gateway:
            await in_thread(devices.remove, self._names)
        await in_thread(devices.remove_abandoned, self._names)
        if why := await in_thread(prerequisites.check_overlap, layout):
            return why
        await in_thread(devices.make_gateway, layout)
        await self._use(layout, sync=True)
        if self._rules.error or netns.pod_network.is_rootless:
            return self._rules.error
        # A firewall for the second IP family is no reason to do without the first.
        why = await self.firewall.check(replace(layout, families=layout.families[:1]))
        return f"{why}, and restart the agent" if why else ""

    async def _use(self, layout: NetworkLayout, *, sync: bool) -> None:
        nodes = [ip for node in self.topology.nodes.values() if (ip := address_of(node)) is not None]
        await self._servers.use(layout, self.topology.cluster)
        await self._rules.set_layout(layout, nodes)
        if sync:
            await self._rules.sync()
        if not self._rules.error:
            devices.track_half_closed_connections()

    async def _remove(self) -> None:
        try:
            await in_thread(devices.remove, self._names)
        except OSError as error:
            log.warning("cannot remove the node's network devices and rules", why=error)

    def _needs_proxy(self, service: core.Service) -> bool:
        layout = self.pods.layout
        key = (service.metadata.namespace, service.metadata.name)
        return layout is None or not kernel_serves_node_ports(service, self.catalog.slices(key), layout)

    # -- the condition -----------------------------------------------------------------------------

    def _report(self) -> None:
        """Tells the agent of a changed condition, and records an event when a fault begins or ends."""
        before = self._said
        now = self.condition()
        if now == before:
            return
        self._said = now
        has_network = self.pods.layout is not None
        self._changed_at = time.time()
        is_faulty = has_network and now.status != "True"
        (log.warning if self._refused or is_faulty else log.info)(now.message)
        if is_faulty:
            self._listener.record(None, RecordEvent("Warning", now.reason, now.message, ""))
        elif has_network and before.status != "True" and before.reason != "HostNetwork":
            self._listener.record(None, RecordEvent("Normal", "PodNetworkWorks", now.message, ""))
        self._servers.set_can_serve(not self.firewall.problem)
        self._listener.changed()


def _own_ranges(layout: NetworkLayout) -> list[IpNetwork]:
    return [family.node_cidr for family in layout.families]
