"""Gives each pod its share of the node's network: its addresses, its link to the node and its hostPorts."""

import asyncio
import os
import time
from collections.abc import Awaitable, Callable, Collection, Sequence
from ipaddress import ip_address

from orchestra.aio.waiting import in_thread
from orchestra.base.addresses import host_port
from orchestra.base.log import get_logger
from orchestra.objects.pods.dns import DEFAULT_DOMAIN
from orchestra.pb import core
from orchestra_agent.network import devices
from orchestra_agent.network.addressing.ipam import AddressPool, pod_number_of
from orchestra_agent.network.addressing.layout import NetworkLayout
from orchestra_agent.network.kernel import netns
from orchestra_agent.network.netfilter.kernel_services import KernelServices
from orchestra_agent.network.pod_network.loopback_programs import LoopbackExemptions
from orchestra_agent.network.policies.loader import PolicyGate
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

log = get_logger("agent.network")

# Returns a descriptor of a pod's network namespace, which the caller closes. Raises: RuntimeFailure.
OpenNamespace = Callable[[], Awaitable[int]]

# A pod runs within this time after it was connected.
_START_S = 0.1
_STARTS_WAITED_MAX = 20


class PodLinks:
    """The part of NodeNetwork that the pods' workers use."""

    def __init__(self, catalog: ServiceCatalog | None = None, proxy: NodePortProxy | None = None) -> None:
        # The kernel's rules do not serve the machine if the pod network is apart, so the proxy has to.
        self._proxy = proxy if netns.pod_network.is_rootless else None
        self._syncs: set[asyncio.Task[object]] = set()
        self._catalog = catalog or ServiceCatalog()
        self.rules = KernelServices(self._catalog)
        self.pool = AddressPool()
        self.policies = PolicyGate()
        self.loopback = LoopbackExemptions(self.rules)
        # None while new pods share the node's network.
        self.layout: NetworkLayout | None = None
        self.mtu = 1500
        self.domain = DEFAULT_DOMAIN
        # Pods are connected one at a time: the kernel serializes the work anyway, and each thread costs
        # memory. Whoever else changes their devices holds the lock too.
        self.device_lock = asyncio.Lock()
        # The primary address of each pod that has a link, and what opens its network namespace, by its uid.
        self._linked: dict[str, tuple[str, OpenNamespace]] = {}
        self._connected_at = -_START_S

    @property
    def nameserver(self) -> str:
        """The address at which the node answers DNS queries, or "" if it does not."""
        return str(self.layout.families[0].gateway) if self.layout is not None else ""

    @property
    def masters_service(self) -> core.Service | None:
        """The Service `kubernetes`, which leads to the masters."""
        return self._catalog.service(KUBERNETES_SERVICE)

    async def connect(self, uid: str, address: str, open_namespace: OpenNamespace) -> None:
        """Gives a pod's network namespace its addresses. Raises: RuntimeFailure, OSError."""
        if (wait_s := self.pool.reusable_at(address) - time.monotonic()) > 0:
            await asyncio.sleep(wait_s)
        # The spawner may be busy with other pods, so the lock is not held while it answers.
        namespace = await open_namespace()
        self._connected_at = time.monotonic()
        try:
            async with self.device_lock:
                await self._connect(self.layout, address, namespace)
                self.adopt(uid, address, open_namespace)
        finally:
            self._connected_at = time.monotonic()
            os.close(namespace)

    async def _connect(self, layout: NetworkLayout | None, address: str, namespace: int) -> None:
        if layout is None or not (number := pod_number_of(layout, address)):
            raise OSError(f"the node has no range with the pod's address {address}")
        await in_thread(devices.connect_pod, layout, number, namespace, self.mtu)

    async def wait_for_starts(self) -> None:
        """Waits until no pod has been connected for a moment, but for two seconds at most."""
        for _ in range(_STARTS_WAITED_MAX):
            if time.monotonic() >= self._connected_at + _START_S:
                return
            await asyncio.sleep(_START_S)

    def adopt(self, uid: str, address: str, open_namespace: OpenNamespace) -> None:
        """Takes note of a pod that has its link, so that the link is mended from now on."""
        self._linked[uid] = address, open_namespace

    def linked_pod_numbers(self, layout: NetworkLayout) -> list[int]:
        """Returns the numbers of the pods that have links."""
        return [number for address, _ in self._linked.values() if (number := pod_number_of(layout, address))]

    async def reconnect(self, layout: NetworkLayout, present: Collection[str]) -> None:
        """Gives a new link to each pod whose device is not among these. The caller holds `device_lock`."""
        for uid, (address, open_namespace) in list(self._linked.items()):
            if layout.names.pod_device(pod_number_of(layout, address)) in present:
                continue
            try:
                namespace = await open_namespace()
                try:
                    await self._connect(layout, address, namespace)
                finally:
                    os.close(namespace)
                log.warning("a pod's device was deleted: it has a new one", address=address)
            except (RuntimeFailure, OSError) as error:
                # As a rule the pod has ended, and its device has gone with its namespace.
                log.debug("cannot give a pod a new device", address=address, why=error)
                self._linked.pop(uid, None)

    def publish_host_ports(
        self, uid: str, addresses: Sequence[str], ports: Sequence[core.ContainerPort]
    ) -> None:
        """Forwards hostPorts to a pod, from the next `rules.sync` on.

        The `containerPort` of each port must be the one on which the pod really listens.
        """
        self.rules.set_extra_frontends(uid, lambda layout: host_port_frontends(layout, addresses, ports))
        self.loopback.set_host_ports(uid, ports)
        self._proxy_host_ports(uid, addresses[0], ports)

    def _proxy_host_ports(self, uid: str, address: str, ports: Sequence[core.ContainerPort]) -> None:
        if self._proxy is None:
            return
        places = {
            ProxyPort(each.hostPort, each.protocol, each.hostIP): Address(address, each.containerPort)
            for each in ports
            if each.protocol != "SCTP"
        }
        self._proxy.set_host_ports(uid, places)
        self._syncs.add(task := asyncio.create_task(self._proxy.sync()))
        task.add_done_callback(self._syncs.discard)

    def release(self, uid: str) -> None:
        """Frees the addresses and hostPorts of a pod that has ended. Its link goes with its namespace."""
        self.pool.release(uid, time.monotonic())
        self.policies.remove_pod(uid)
        self._linked.pop(uid, None)
        self.rules.set_extra_frontends(uid, None)
        self.loopback.set_host_ports(uid, ())
        self._proxy_host_ports(uid, "", ())

    def masters_for_pods(self, masters: str) -> str:
        """Rewrites the agent's list of masters so that a pod can use it.

        A pod cannot reach a master on the node's loopback, so the Service `kubernetes` takes its place.
        """
        service = self.masters_service
        found = []
        for master in masters.split(","):
            host = master.rpartition(":")[0].strip("[]")
            is_local = host in ("localhost", "unix") or (
                (ip := parse_ip(host)) is not None and ip.is_loopback
            )
            if is_local and service is not None and service.spec.ports:
                master = host_port(service.spec.clusterIP, service.spec.ports[0].port)
            found.append(master)
        return ",".join(dict.fromkeys(found))


def host_port_frontends(
    layout: NetworkLayout, addresses: Sequence[str], ports: Sequence[core.ContainerPort]
) -> dict[NatFrontend, NatTarget]:
    """Returns the frontends for a pod's hostPorts.

    A port without hostIP is on every address of the machine. If the node is on loopback, such a port is only
    on the node's address.
    """
    found = {}
    for port in ports:
        for own in map(ip_address, addresses):
            default = layout.address if layout.address.is_loopback else type(own)(0)
            ip = parse_ip(port.hostIP) if port.hostIP else default
            # A pod must not take over the traffic to another machine.
            if (
                ip is not None
                and ip.version == own.version
                and layout.family(ip.version)
                and is_assigned(str(ip))
            ):
                frontend = NatFrontend(ip, PROTOCOL_NUMBERS[port.protocol], port.hostPort)
                found[frontend] = NatTarget(Rank.NODE, (Address(str(own), port.containerPort),))
    return found
