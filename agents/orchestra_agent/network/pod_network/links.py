"""Connects pods to the node's pod network, and forwards their hostPorts.

A pod's link is the veth pair between its network namespace and the node, and its device is the node's end of
that pair.
"""

import asyncio
import os
import time
from abc import abstractmethod
from collections.abc import Awaitable, Callable, Collection, Sequence
from functools import cached_property, partial
from ipaddress import ip_address
from typing import TYPE_CHECKING

from orchestra.aio.actor import Actor, OnDemand, actor_of
from orchestra.aio.waiting import in_thread, spawn
from orchestra.base.addresses import host_port
from orchestra.base.log import get_logger
from orchestra.objects.pods.dns import DEFAULT_DOMAIN
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import core
from orchestra_agent.network import devices
from orchestra_agent.network.addressing.ipam import AddressPool, Succession, pod_number_of
from orchestra_agent.network.addressing.layout import HOST_NAMESPACE_NUMBER, NetworkLayout
from orchestra_agent.network.kernel import netns
from orchestra_agent.network.netfilter import conntrack
from orchestra_agent.network.netfilter.kernel_services import KernelServices
from orchestra_agent.network.pod_network.loopback_programs import LoopbackExemptions
from orchestra_agent.network.policies.gate import PolicyGate
from orchestra_agent.network.services.catalog import ServiceCatalog
from orchestra_agent.network.services.endpoints import Address, ProxyPort
from orchestra_agent.network.services.frontends import (
    KUBERNETES_SERVICE,
    PROTOCOL_NUMBERS,
    NatFrontend,
    NatTarget,
    Rank,
    parse_ip,
)
from orchestra_agent.network.userspace_proxy.proxy import NodePortProxy
from orchestra_agent.node.address import is_assigned
from orchestra_agent.runtime.contract import RuntimeFailure

if TYPE_CHECKING:
    from orchestra.pb.agent_v1_pb2_grpc import AgentsAsyncStub
    from orchestra_agent.network.pod_network.host_namespace import HostNamespace
    from orchestra_agent.network.pod_network.port_guards import PortGuards
    from orchestra_agent.network.services.own_names import OwnNames

log = get_logger("agent.network")

# A pod of a Compose service gets the address of the pod that it replaces (see `addressing/ipam.py`). These
# are the timeout and the polling interval of its wait for that address.
_PREDECESSOR_SECONDS = 5.0
_PREDECESSOR_POLL_SECONDS = 0.02

# Returns a file descriptor of a pod's network namespace, which the caller closes. Raises: RuntimeFailure.
OpenNamespace = Callable[[], Awaitable[int]]

# A pod's containers normally start within this time after the pod was connected.
_POD_START_SECONDS = 0.1
# `wait_for_starts` waits for at most this many such periods.
_START_PERIODS_MAX = 20


class NetworkSeparator(Actor):
    """Keeps Compose pods apart that share no network."""

    # Why the last write has failed, or "".
    error = ""

    @abstractmethod
    async def sync(self) -> None:
        """Puts all changes into effect. A failure sets `error`, and `run` tries again."""


class PodLinks:
    """The parts of the node's network that pods use."""

    def __init__(self, catalog: ServiceCatalog | None = None, proxy: NodePortProxy | None = None) -> None:
        # Normally nftables rules forward hostPorts. But a rootless agent keeps the pod network and its rules
        # in a separate network namespace, which connections to the machine never enter. It also needs
        # `proxy`, which listens on the machine's ports and relays to the pods.
        self._proxy = proxy if netns.pod_network.is_rootless else None
        # References to running tasks, so that they are not garbage collected.
        self._proxy_syncs: set[asyncio.Task[object]] = set()
        self._catalog = catalog or ServiceCatalog()
        self.rules = KernelServices(self._catalog)
        self.exposure = self._catalog.exposure
        self.pool = AddressPool()
        # Returns the connection to the leader, or None without a session. The agent sets it.
        self.leader: Callable[[], AgentsAsyncStub | None] = lambda: None
        self.policies = PolicyGate()
        # None until a pod needs a port guard. `make_port_guards` then calls `on_port_guards`.
        self.port_guards: PortGuards | None = None
        self.on_port_guards: Callable[[PortGuards], None] = lambda guards: None
        self._has_port_guards = asyncio.Event()
        self.compose_pods = self._catalog.compose_pods
        # Adds a pod to `compose_pods`, given its addresses and the namespaces that it searches.
        self.join_compose_networks: Callable[[core.Pod, Sequence[str], list[str]], None] = lambda *_: None
        self.separator: OnDemand[NetworkSeparator] | None = None
        self.loopback = LoopbackExemptions(self.rules)
        # None while the node has no pod network. New pods then run in the node's network namespace.
        self.layout: NetworkLayout | None = None
        # For the DNS server: the namespaces that each pod with Docker options searches, by its primary
        # address.
        self.docker_pods: dict[str, list[str]] = {}
        # Called when a pod has got or released its addresses, after `docker_pods` has been updated.
        self.on_address: Callable[[], None] = lambda: None
        # Returns once the node's DNS server and proxy know the Services that a new pod may use.
        self.wait_for_servers: Callable[[], Awaitable[None]] = lambda: asyncio.sleep(0)
        # The MTU for new pods.
        self.mtu = 1500
        # The cluster's DNS domain.
        self.domain = DEFAULT_DOMAIN
        # Held by all code that changes the devices of pods. Pods are connected one at a time, because the
        # kernel serializes the work anyway, and each thread costs memory.
        self.device_lock = asyncio.Lock()
        # For each pod that has a link, by UID: its primary address, and the function that opens its
        # namespace.
        self._linked: dict[str, tuple[str, OpenNamespace]] = {}
        # The monotonic time at which connecting a pod last began or ended.
        self._last_connect_at = -_POD_START_SECONDS
        # The network namespace of the node's hostNetwork pods. None if they run in the machine's network.
        self.host_namespace: HostNamespace | None = None

    def make_port_guards(self) -> "PortGuards":
        """Returns `port_guards`, which the first call imports and creates."""
        if self.port_guards is None:
            from orchestra_agent.network.pod_network.port_guards import PortGuards

            self.port_guards = PortGuards(self._catalog)
            self.on_port_guards(self.port_guards)
            self._has_port_guards.set()
        return self.port_guards

    async def run_port_guards(self) -> None:
        await self._has_port_guards.wait()
        await self.make_port_guards().run()

    def remove_port_guard(self, uid: str) -> None:
        if self.port_guards is not None:
            self.port_guards.remove_pod(uid)

    def enable_host_namespace(self) -> None:
        """Makes the node run its hostNetwork pods in a network namespace, wherever its layout allows that."""
        from orchestra_agent.network.pod_network.host_namespace import HostNamespace

        self.host_namespace = HostNamespace(
            self.rules, lambda: self.layout, lambda: self.mtu, self.device_lock
        )

    @property
    def nameserver(self) -> str:
        """The address at which the node answers DNS queries, or "" if it does not."""
        # This is the pods' default gateway in the first IP family.
        return str(self.layout.families[0].gateway) if self.layout is not None else ""

    @property
    def masters_service(self) -> core.Service | None:
        """The Service `kubernetes`, whose endpoints are the masters."""
        return self._catalog.service(KUBERNETES_SERVICE)

    @cached_property
    def own_names(self) -> "OwnNames":
        """Lets a starting pod wait until its Service's name resolves to it."""
        from orchestra_agent.network.services.own_names import OwnNames

        return OwnNames(self._catalog)

    async def allocate(self, uid: str, layout: NetworkLayout) -> tuple[str, ...]:
        """Returns a pod's addresses, which may be those of its predecessor. Raises: NoFreeAddress."""
        deadline = time.monotonic() + _PREDECESSOR_SECONDS
        while self.pool.has_closing_predecessor(uid) and time.monotonic() < deadline:  # noqa: ASYNC110
            await asyncio.sleep(_PREDECESSOR_POLL_SECONDS)
        succession = self.pool.succession(uid)
        addresses = self.pool.allocate(uid, layout)
        if succession is None:
            return addresses
        if refusal := await self._hand_over(layout.node, addresses, succession):
            log.warning("a pod does not get its predecessor's address", address=addresses[0], why=refusal)
            return self.pool.refuse_handover(uid, layout, time.monotonic())
        self.pool.approve_handover(uid)
        return addresses

    async def _hand_over(self, node: str, addresses: Sequence[str], succession: Succession) -> str:
        """Returns "" once no node allows the addresses more than the successor may do, or else a reason."""
        predecessor, successor = succession
        if predecessor == successor:
            return ""
        from orchestra_agent.network.pod_network.handover import request_handover

        request = wire.AddressHandover(
            node=node, addresses=addresses, predecessor=predecessor, successor=successor
        )
        refusal = await request_handover(self.leader, request)
        # The leader considers the pods only as peers. This node's policies may also select them differently.
        if not refusal and self.policies.selects_differently(predecessor, successor):
            try:
                await self.forget_addresses(addresses)
            except OSError as error:
                return str(error)
        return refusal

    async def forget_addresses(self, addresses: Collection[str]) -> None:
        """Brings the packet filters up to date, and drops the addresses' connections. Raises: OSError."""
        await self.policies.sync()
        if (separator := actor_of(self.separator)) is not None:
            await separator.sync()
            if separator.error:
                raise OSError(separator.error)
        await asyncio.to_thread(conntrack.delete_flows_of, addresses)

    async def connect(self, uid: str, address: str, open_namespace: OpenNamespace) -> None:
        """Creates a pod's link, and configures its addresses. `address` is the pod's primary address.

        Raises: RuntimeFailure, OSError.
        """
        # If the address was just freed, wait until other nodes have learned that its previous pod has ended.
        if (wait_s := self.pool.reusable_at(address) - time.monotonic()) > 0:
            await asyncio.sleep(wait_s)
        # The container runtime may be busy with other pods, so the lock is not held during this call.
        namespace = await open_namespace()
        self._last_connect_at = time.monotonic()
        try:
            async with self.device_lock:
                await self._connect(self.layout, address, namespace)
                self.adopt(uid, address, open_namespace)
        finally:
            self._last_connect_at = time.monotonic()
            os.close(namespace)

    async def _connect(self, layout: NetworkLayout | None, address: str, namespace: int) -> None:
        number = pod_number_of(layout, address) if layout is not None else 0
        if layout is None or not number:
            raise OSError(f"the node has no range with the pod's address {address}")
        is_docker_pod = address in self.docker_pods
        await in_thread(
            partial(devices.connect_pod, has_subnet=is_docker_pod), layout, number, namespace, self.mtu
        )
        if is_docker_pod:
            from orchestra_agent.network.pod_network.docker_dns import route_docker_dns

            await in_thread(route_docker_dns, layout, namespace)

    async def wait_for_starts(self) -> None:
        """Waits for a pause in a burst of pod starts, but for two seconds at most.

        Call it before syncing routes and devices, as a sync delays new pods.
        """
        for _ in range(_START_PERIODS_MAX):
            if time.monotonic() >= self._last_connect_at + _POD_START_SECONDS:
                return
            await asyncio.sleep(_POD_START_SECONDS)

    def adopt(self, uid: str, address: str, open_namespace: OpenNamespace) -> None:
        """Records that a pod has a link, so that the link is repaired if something changes or deletes it."""
        self._linked[uid] = address, open_namespace

    def linked_pod_numbers(self, layout: NetworkLayout) -> list[int]:
        """Returns the pod numbers of the pods that have links, and of the host namespace if it has pods."""
        numbers = [
            number for address, _ in self._linked.values() if (number := pod_number_of(layout, address))
        ]
        if self.host_namespace is not None and self.host_namespace.has_pods:
            numbers.append(HOST_NAMESPACE_NUMBER)
        return numbers

    async def reconnect(self, layout: NetworkLayout, existing_devices: Collection[str]) -> None:
        """Creates a new link for each pod whose device is missing. The caller holds `device_lock`."""
        for uid, (address, open_namespace) in list(self._linked.items()):
            if layout.names.pod_device(pod_number_of(layout, address)) in existing_devices:
                continue
            try:
                namespace = await open_namespace()
                try:
                    await self._connect(layout, address, namespace)
                finally:
                    os.close(namespace)
                log.warning("a pod's device was deleted: it has a new one", address=address)
            except (RuntimeFailure, OSError) as error:
                # Usually the pod has ended, and its device was deleted with its namespace.
                log.debug("cannot give a pod a new device", address=address, why=error)
                self._linked.pop(uid, None)

    def publish_host_ports(
        self, uid: str, addresses: Sequence[str], ports: Sequence[core.ContainerPort]
    ) -> None:
        """Forwards hostPorts to a pod. The rules take effect at the next call of `self.rules.sync`.

        Each `containerPort` must be the port on which the container really listens, even if its manifest
        declares another one.
        """
        self.rules.set_extra_frontends(uid, lambda layout: host_port_frontends(layout, addresses, ports))
        self.loopback.set_host_ports(uid, ports)
        self._proxy_host_ports(uid, addresses[0], ports)

    def _proxy_host_ports(self, uid: str, address: str, ports: Sequence[core.ContainerPort]) -> None:
        if self._proxy is None:
            return
        targets = {
            ProxyPort(each.hostPort, each.protocol, each.hostIP): Address(address, each.containerPort)
            for each in ports
            if each.protocol != "SCTP"
        }
        self._proxy.set_host_ports(uid, targets)
        spawn(self._proxy.sync(), "host ports", group=self._proxy_syncs)

    def release(self, uid: str) -> None:
        """Frees the addresses and hostPorts of a pod that has ended. The kernel deletes the pod's link."""
        self.pool.release(uid, time.monotonic())
        self.on_address()
        self.policies.remove_pod(uid)
        self.remove_port_guard(uid)
        self._linked.pop(uid, None)
        self.rules.set_extra_frontends(uid, None)
        self.exposure.set_host_ports(uid, None)
        self.loopback.set_host_ports(uid, ())
        self._proxy_host_ports(uid, "", ())
        if self.host_namespace is not None:
            self.host_namespace.remove_pod(uid)

    def masters_for_pods(self, masters: str) -> str:
        """Rewrites the agent's comma-separated list of master addresses, so that a pod can use it.

        A pod cannot reach a master on the node's loopback or on a Unix socket, so such an address is replaced
        by that of the Service `kubernetes`.
        """
        service = self.masters_service
        rewritten = []
        for master in masters.split(","):
            host = master.rpartition(":")[0].strip("[]")
            ip = parse_ip(host)
            is_local = host in ("localhost", "unix") or (ip is not None and ip.is_loopback)
            if is_local and service is not None and service.spec.ports:
                master = host_port(service.spec.clusterIP, service.spec.ports[0].port)
            rewritten.append(master)
        return ",".join(dict.fromkeys(rewritten))


def host_port_frontends(
    layout: NetworkLayout, addresses: Sequence[str], ports: Sequence[core.ContainerPort]
) -> dict[NatFrontend, NatTarget]:
    """Returns the frontends for the hostPorts of the pod that has these addresses.

    A port without hostIP is forwarded from every address of the machine. But several nodes can run on one
    machine if each has a loopback address, such as 127.0.0.2, as its node address (`layout.address`). Such a
    node forwards the port only from that address, so that it does not take the other nodes' traffic.
    """
    frontends = {}
    for port in ports:
        for pod_ip in map(ip_address, addresses):
            # The address 0 of either family is its wildcard address.
            default_ip = layout.address if layout.address.is_loopback else type(pod_ip)(0)
            host_ip = parse_ip(port.hostIP) if port.hostIP else default_ip
            if host_ip is None or host_ip.version != pod_ip.version or not layout.family(host_ip.version):
                continue
            # The address must belong to this machine, so that a pod cannot take over another machine's
            # traffic.
            if is_assigned(str(host_ip)):
                frontend = NatFrontend(host_ip, PROTOCOL_NUMBERS[port.protocol], port.hostPort)
                frontends[frontend] = NatTarget(Rank.NODE, (Address(str(pod_ip), port.containerPort),))
    return frontends
