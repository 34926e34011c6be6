"""Keeps the node's `ExposureState` current with the cluster's topology and the machine's addresses."""

import asyncio
import contextlib
from collections.abc import Callable, Iterable, Iterator
from ipaddress import ip_address, ip_network
from typing import Final

from orchestra.aio.actor import Actor
from orchestra.base.log import get_logger
from orchestra.linux import netlink
from orchestra.linux.ip import IpNetwork
from orchestra.linux.rtnetlink import ADDRESS_CHANGES, Rtnetlink
from orchestra.objects.components import DNS, KUBE_PROXY
from orchestra.objects.exposure import defaults
from orchestra.objects.exposure.entrances import ProxyEntrances, Socket, relaying_sockets
from orchestra.objects.exposure.nodes import NodePlace, PublicAddress
from orchestra.objects.exposure.policy import policy_of
from orchestra.objects.network.sites import DEFAULT_SITE, is_public
from orchestra.pb import agent_v1_pb2 as wire
from orchestra_agent.network.addressing.topology import Topology
from orchestra_agent.network.exposure.clients import Clients, DeviceAddress, Machine, describe_machine
from orchestra_agent.network.exposure.state import AGENT, ExposureView, HostPort, HostPorts
from orchestra_agent.network.services.catalog import ServiceCatalog, ServiceKey
from orchestra_agent.node.address import NodeAddress
from orchestra_agent.settings import AgentSettings

log = get_logger("agent.network")

# One change of the network causes many notifications, and each new pod causes one. This pause collects them.
_PAUSE_SECONDS: Final = 1.0


class NodeExposure(Actor):
    def __init__(
        self,
        settings: AgentSettings,
        address: NodeAddress,
        topology: Topology,
        catalog: ServiceCatalog,
        report_node: Callable[[], None],
    ) -> None:
        self._settings = settings
        self._address = address
        self._topology = topology
        self._catalog = catalog
        self._state = catalog.exposure
        self._report_node = report_node
        self._machine, self._hosts = read_machine()
        # None until the proxy's manager has said where the proxy listens.
        self._proxy_ports: frozenset[int] | None = None
        # The `relaying_sockets` of the Services that have any.
        self._relaying: dict[ServiceKey, frozenset[Socket]] = {}
        # Whether `state` is from a master's message. The topology has that message before `update` is called.
        self._has_policy = False
        catalog.subscribe(self._service_changed)

    @property
    def proxy_sockets(self) -> wire.ProxySockets | None:
        if self._proxy_ports is None:
            return None
        hosts = self._hosts if self._proxy_ports else ()
        return wire.ProxySockets(words=[*map(str, sorted(self._proxy_ports)), *sorted(hosts)])

    def set_proxy_ports(self, ports: frozenset[int]) -> None:
        """Tells this node and the others of the ports on which the proxy is about to listen."""
        if ports != self._proxy_ports:
            self._proxy_ports = ports
            self.update()
            self._report_node()

    def _service_changed(self, key: ServiceKey) -> None:
        service = self._catalog.service(key)
        sockets = frozenset() if service is None else relaying_sockets(service)
        before = self._relaying.pop(key, frozenset())
        if sockets:
            self._relaying[key] = sockets
        if sockets != before:
            view = self._state.view
            self._state.update(
                view._replace(entrances=self._with_relaying(view.entrances)), self._state.clients
            )

    def _with_relaying(self, entrances: ProxyEntrances) -> ProxyEntrances:
        return entrances._replace(relaying=frozenset[Socket]().union(*self._relaying.values()))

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
        public_address = self.public_address
        if public_address is PublicAddress.NONE and node and node.public_address in tuple(PublicAddress):
            public_address = PublicAddress(node.public_address)
        place = NodePlace(sites, public_address, len(topology.nodes) == 1, joined_seconds)
        own_hosts = self._hosts | {self._address.value}
        nodes: list[Iterable[str]] = [
            (each.address, each.own_address, *each.proxy_sockets) for each in topology.nodes.values()
        ]
        nodes.append((*own_hosts, *map(str, self._proxy_ports or ())))
        entrances = ProxyEntrances.of_nodes(nodes, map(ip_network, topology.cluster.service_cidrs))
        view = ExposureView(policy, place, self._is_local_cluster, self._with_relaying(entrances), own_hosts)
        clients = Clients(self._machine, policy.trusted_networks if policy else (), tuple(self._cluster()))
        self._state.update(view, clients)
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
        with contextlib.ExitStack() as stack:
            try:
                stack.enter_context(
                    netlink.notifications(netlink.ROUTE, ADDRESS_CHANGES, lambda _: changed.set())
                )
            except OSError as error:
                log.debug("cannot follow the machine's addresses for exposure", why=error)
            while True:
                changed.clear()
                if (found := read_machine()) != (self._machine, self._hosts):
                    self._machine, self._hosts = found
                    self.update()
                    if self._proxy_ports:
                        self._report_node()
                await asyncio.sleep(_PAUSE_SECONDS)
                await changed.wait()


def read_machine() -> tuple[Machine, frozenset[str]]:
    """Returns how the machine is attached, and all addresses at which other nodes may reach it.

    Without netlink, as in some sandboxes, the machine counts as private.
    """
    found = []
    hosts = set()
    try:
        with Rtnetlink() as kernel:
            for ip, prefix_length, index, is_virtual in kernel.assigned_addresses():
                if ip.is_loopback or ip.is_link_local:
                    continue
                hosts.add(str(ip))
                # A load balancer's address moves between nodes, and says nothing about this machine.
                if is_virtual:
                    continue
                # The device may have been deleted just now.
                with contextlib.suppress(OSError):
                    link = kernel.link(index)
                    if not link.name.startswith("orch"):
                        kind = "dummy" if link.name == "lo" else link.kind
                        found.append(DeviceAddress(link.name, kind, ip, prefix_length))
    except OSError as error:
        log.debug("cannot read the machine's addresses for exposure", why=error)
    return describe_machine(found), frozenset(hosts)
