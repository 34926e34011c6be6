"""Keeps the node's `ExposureState` current with the cluster's topology and the machine's addresses."""

import asyncio
import contextlib
from collections.abc import Iterator
from ipaddress import ip_address, ip_network
from typing import Final

from orchestra.aio.actor import Actor
from orchestra.base.log import get_logger
from orchestra.linux import netlink
from orchestra.linux.ip import IpNetwork
from orchestra.linux.rtnetlink import ADDRESS_CHANGES, Rtnetlink, is_about_virtual_ip
from orchestra.objects.components import DNS, KUBE_PROXY
from orchestra.objects.exposure import defaults
from orchestra.objects.exposure.nodes import NodePlace, PublicAddress
from orchestra.objects.exposure.policy import policy_of
from orchestra.objects.network.sites import DEFAULT_SITE, is_public
from orchestra_agent.network.addressing.topology import Topology
from orchestra_agent.network.exposure.clients import Clients, DeviceAddress, Machine, describe_machine
from orchestra_agent.network.exposure.state import AGENT, ExposureState, ExposureView, HostPort, HostPorts
from orchestra_agent.node.address import NodeAddress
from orchestra_agent.settings import AgentSettings

log = get_logger("agent.network")

# One change of the network causes many notifications, and each new pod causes one. This pause collects them.
_PAUSE_SECONDS: Final = 1.0


class NodeExposure(Actor):
    def __init__(
        self, settings: AgentSettings, address: NodeAddress, topology: Topology, state: ExposureState
    ) -> None:
        self._settings = settings
        self._address = address
        self._topology = topology
        self._state = state
        self._machine = read_machine()
        # Whether `state` is from a master's message. The topology has that message before `update` is called.
        self._has_policy = False

    @property
    def _is_local_cluster(self) -> bool:
        return ip_address(self._address.value).is_loopback

    @property
    def public_address(self) -> PublicAddress:
        """How the internet reaches this node. The nodes of a local cluster never count as public."""
        if self._machine.public_devices and not self._is_local_cluster:
            return PublicAddress.OWN
        return PublicAddress.FORWARDED if self._settings.public_address else PublicAddress.NONE

    def update(self) -> None:
        """Applies the current topology and the node's address."""
        topology = self._topology
        stored = (each.partition("=") for each in topology.cluster.exposure_policy)
        policy = policy_of({name: value for name, _, value in stored})
        # Until a master has sent the node's site, no scope of sites includes it.
        node = topology.nodes.get(self._settings.name)
        sites = frozenset(() if node is None else node.site_names or [node.site or DEFAULT_SITE])
        joined_seconds = 0 if node is None else node.joined_seconds
        place = NodePlace(sites, self.public_address, len(topology.nodes) == 1, joined_seconds)
        clients = Clients(self._machine, policy.trusted_networks if policy else (), tuple(self._cluster()))
        self._state.update(ExposureView(policy, place, self._is_local_cluster), clients)
        ports = [HostPort(self._address.value, "TCP", each.port) for each in (DNS, KUBE_PROXY)]
        if self._settings.health_port:
            ports.append(HostPort("", "TCP", self._settings.health_port))
        self._state.set_host_ports(AGENT, HostPorts(tuple(ports), default=defaults.of_agent_port(place)))
        self._has_policy = bool(topology.cluster.service_cidrs) and node is not None

    def is_forbidden_at_agent(self, client: str) -> bool:
        """Whether the agent's own ports are private, and the client with this IP address is a stranger."""
        if not self._state.clients.is_stranger_peer(client):
            return False
        # Before a master's first message, the missing policy does not mean that the cluster has none.
        if not self._has_policy:
            return self._state.view.place.is_public
        return bool(self._state.private_host_ports(AGENT))

    def _cluster(self) -> Iterator[IpNetwork]:
        yield from map(ip_network, self._topology.cluster.pod_cidrs)
        addresses = {node.address for node in self._topology.nodes.values()}
        yield from (ip_network(each) for each in sorted(addresses) if is_public(each) and "%" not in each)

    async def run(self) -> None:
        """Follows the machine's addresses until it is cancelled, as when a router gets a new IPv6 prefix."""
        changed = asyncio.Event()

        def notified(message: bytes) -> None:
            if not is_about_virtual_ip(message):
                changed.set()

        with contextlib.ExitStack() as stack:
            try:
                stack.enter_context(netlink.notifications(netlink.ROUTE, ADDRESS_CHANGES, notified))
            except OSError as error:
                log.debug("cannot follow the machine's addresses for exposure", why=error)
            while True:
                changed.clear()
                if (machine := read_machine()) != self._machine:
                    self._machine = machine
                    self.update()
                await asyncio.sleep(_PAUSE_SECONDS)
                await changed.wait()


def read_machine() -> Machine:
    """Reads the machine's addresses. Without netlink, as in some sandboxes, the machine counts as private."""
    found = []
    try:
        with Rtnetlink() as kernel:
            for ip, prefix_length, index, is_virtual in kernel.assigned_addresses():
                # A load balancer's address moves between nodes, and says nothing about this machine.
                if ip.is_loopback or ip.is_link_local or is_virtual:
                    continue
                # The device may have been deleted just now.
                with contextlib.suppress(OSError):
                    link = kernel.link(index)
                    if not link.name.startswith("orch"):
                        kind = "dummy" if link.name == "lo" else link.kind
                        found.append(DeviceAddress(link.name, kind, ip, prefix_length))
    except OSError as error:
        log.debug("cannot read the machine's addresses for exposure", why=error)
    return describe_machine(found)
