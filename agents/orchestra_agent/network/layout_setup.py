"""Creates a node's pod network in the kernel, takes over an existing one, or finds out why there can be
none.
"""

from collections.abc import Callable
from dataclasses import replace
from ipaddress import ip_address

from orchestra.aio.waiting import in_thread
from orchestra.base.log import get_logger
from orchestra.linux.ip import IpNetwork
from orchestra.objects.pods.network import NO_RANGE
from orchestra_agent.network import devices, prerequisites
from orchestra_agent.network.addressing.layout import KernelNames, NetworkLayout
from orchestra_agent.network.addressing.topology import Topology
from orchestra_agent.network.kernel import netns
from orchestra_agent.network.netfilter.kernel_services import has_tables
from orchestra_agent.network.pod_network.links import PodLinks
from orchestra_agent.network.routing.firewall import FirewallMonitor
from orchestra_agent.network.routing.peers import address_of
from orchestra_agent.network.servers import NetworkServers
from orchestra_agent.node.address import NodeAddress, is_assigned

log = get_logger("agent.network")


class LayoutSetup:
    """Sets up the devices, the Service rules and the DNS server of the node `node` for its layout.

    `why_unsupported` is why this agent can have no pod network whatever the topology is, or "" if it can.
    """

    def __init__(
        self,
        node: str,
        names: KernelNames,
        address: NodeAddress,
        topology: Topology,
        pods: PodLinks,
        servers: NetworkServers,
        firewall: FirewallMonitor,
        encrypted_nodes: Callable[[], set[str]],
        why_unsupported: str,
    ) -> None:
        self._node = node
        self._names = names
        self._address = address
        self._topology = topology
        self._pods = pods
        self._rules = pods.rules
        self._servers = servers
        self._firewall = firewall
        self._encrypted_nodes = encrypted_nodes
        self.why_unsupported = why_unsupported
        # Why the node has no pod network now. Meaningful only while `pods.layout` is None.
        self.why_no_pod_network = why_unsupported or NO_RANGE
        # The layout with which the setup has failed. Its ranges are not tried again until this is cleared.
        self.failed_layout: NetworkLayout | None = None
        # Whether pods from before the agent's restart still run, and so may be using the existing network. It
        # is cleared once the network has been configured.
        self.has_inherited_pods = False

    async def establish(self, before: NetworkLayout | None) -> NetworkLayout | None:
        """Computes the layout from the topology, sets it up in the kernel, and returns it.

        If the node can have no pod network, it returns None and stores the reason in `why_no_pod_network`.
        """
        if self.why_unsupported:
            return None
        try:
            layout = self._topology.layout(self._names, self._node, self._address.value)
        except ValueError as error:
            self.why_no_pod_network = str(error)
            return None
        if self._address.mesh_address:
            layout = replace(layout, local_address=ip_address(self._address.local))
        if obstacle := prerequisites.check_address(layout):
            self.why_no_pod_network = obstacle
            return None
        if self.failed_layout is not None and layout.families == self.failed_layout.families:
            return None
        if before is not None and _node_cidrs(before) == _node_cidrs(layout):
            # The devices stay as they are.
            await self._configure_services(layout, sync=layout != before)
            return layout
        try:
            obstacle = await self._set_up(layout)
        except OSError as error:
            obstacle = f"the kernel cannot make a pod network: {error}"
        self.why_no_pod_network = obstacle
        self.failed_layout = layout if obstacle else None
        return None if obstacle else layout

    async def _set_up(self, layout: NetworkLayout) -> str:
        """Creates the pod network in the kernel. Returns what prevents that, or "". Raises: OSError."""
        gateway = str(layout.families[0].gateway)
        is_assigned_in_pod_namespace = netns.in_pod_network(is_assigned)
        has_gateway = devices.exists(self._names) and is_assigned_in_pod_namespace(gateway)
        if has_gateway and (self.has_inherited_pods or self._pods.layout is not None):
            # Pods may be using this network, so it is taken over without further checks.
            await in_thread(devices.make_gateway, layout)
            # The agent's saved copy of the Services may be older than the rules in the kernel. So if the
            # node's nftables tables exist, they stay until a master has sent the current Services.
            await self._configure_services(layout, sync=not has_tables(layout))
            return ""
        if not has_gateway:
            # This node may still have devices for an earlier pod CIDR.
            await in_thread(devices.remove, self._names)
        await in_thread(devices.remove_abandoned, self._names)
        if overlap := await in_thread(prerequisites.check_overlap, layout):
            return overlap
        await in_thread(devices.make_gateway, layout)
        if not netns.pod_network.is_rootless:
            # After a reboot, a port that the firewall denies must not be open even for a moment.
            await self._firewall.apply_incoming_rules(layout)
        await self._configure_services(layout, sync=True)
        if self._rules.error or netns.pod_network.is_rootless:
            return self._rules.error
        # Only the primary IP family is checked: a firewall that blocks the second is no reason to give up
        # both.
        return await self._firewall.check(layout, only_primary_family=True)

    async def _configure_services(self, layout: NetworkLayout, *, sync: bool) -> None:
        """Passes the layout to the DNS server, the announcer and the rules. `sync` writes the rules now."""
        # Only these addresses may send VXLAN packets to this node.
        encrypted = self._encrypted_nodes()
        plain_nodes = (node for node in self._topology.nodes.values() if node.name not in encrypted)
        node_addresses = [ip for ip in map(address_of, plain_nodes) if ip is not None]
        self._firewall.set_nodes(node_addresses)
        self._servers.set_nodes(self._topology.nodes)
        await self._servers.configure(layout, self._topology.cluster)
        await self._rules.set_layout(layout, node_addresses)
        self._rules.set_host_namespaces(self._topology.host_namespaces())
        if sync:
            await self._rules.sync()
        if not self._rules.error:
            devices.track_half_closed_connections()

    async def remove(self, *, with_mesh: bool = False) -> None:
        """Removes the pod network from the kernel, and with `with_mesh` also the mesh between sites."""
        try:
            if with_mesh:
                await in_thread(devices.remove_mesh, self._names)
            await in_thread(devices.remove, self._names)
        except OSError as error:
            log.warning("cannot remove the node's network devices and rules", why=error)


def _node_cidrs(layout: NetworkLayout) -> list[IpNetwork]:
    return [family.node_cidr for family in layout.families]
