"""Decides who may reach the pods that share the machine's network without having asked for it.

The machine itself and the cluster's other nodes reach all their ports. Anybody else reaches only a hostPort,
or a published port on which the pod itself listens. The spawner's `port_guard` enforces that.
"""

import asyncio
from collections.abc import Awaitable, Callable, Collection, Iterable, Iterator
from ipaddress import ip_network
from typing import TYPE_CHECKING, Final

from orchestra.linux.ip import IpNetwork
from orchestra.objects.network.published_ports import host_ip_of, is_suspended, publishes_ports
from orchestra.pb import core
from orchestra_agent.network.exposure.clients import collapsed
from orchestra_agent.network.exposure.state import HostPort
from orchestra_agent.network.services.catalog import ServiceCatalog, ServiceKey
from orchestra_agent.network.services.frontends import parse_ip
from orchestra_agent.network.services.privacy import ServicePrivacy

if TYPE_CHECKING:
    from orchestra_agent.runtime.spawner.protocol.request_parts import Admission

_LOOPBACK: Final = (ip_network("127.0.0.0/8"), ip_network("::1"))
_EVERYBODY: Final = (ip_network("0.0.0.0/0"), ip_network("::/0"))
# Collects a burst of changes.
_PAUSE_S: Final = 0.05

# Passes a pod's rules to the runtime.
Enforce = Callable[["list[Admission]"], Awaitable[None]]


class PortGuards:
    """Keeps the rules of the node's guarded pods current."""

    def __init__(self, catalog: ServiceCatalog) -> None:
        self._catalog = catalog
        self._node = ""
        self._cluster: Collection[str] = ()
        # By the pod's uid. A pod is missing in `_enforced` until the runtime has its rules.
        self._pods: dict[str, tuple[core.Pod, Enforce]] = {}
        self._enforced: dict[str, list[Admission]] = {}
        # By uid, the NAMESPACE/NAME of each running pod that needs a guard, but has started without one.
        self.unguarded: dict[str, str] = {}
        self.on_unguarded_change: Callable[[], None] = lambda: None
        self._changed = asyncio.Event()
        catalog.subscribe(self._service_changed)
        catalog.exposure.on_change.append(self._changed.set)

    def _service_changed(self, key: ServiceKey) -> None:
        if self._pods:
            self._changed.set()

    def set_cluster(self, node: str, networks: Collection[str]) -> None:
        """Sets this node's name, and the addresses from which the cluster's nodes and pods connect."""
        self._node = node
        self._cluster = networks
        self._changed.set()

    async def add_pod(self, pod: core.Pod, enforce: Enforce) -> None:
        """Guards a new sandbox. Raises: RuntimeFailure."""
        rules = self._rules(pod)
        await enforce(rules)
        self._enforced[pod.metadata.uid] = rules
        self.set_pod(pod, enforce)

    def set_pod(self, pod: core.Pod, enforce: Enforce) -> None:
        """Adopts or updates a pod that has a guard."""
        self._pods[pod.metadata.uid] = pod, enforce
        self._changed.set()

    def note_unguarded(self, pod: core.Pod) -> None:
        self.unguarded[pod.metadata.uid] = f"{pod.metadata.namespace}/{pod.metadata.name}"
        self.on_unguarded_change()

    def remove_pod(self, uid: str) -> None:
        if self.unguarded.pop(uid, ""):
            self.on_unguarded_change()
        self._pods.pop(uid, None)
        self._enforced.pop(uid, None)

    async def run(self) -> None:
        """Follows all changes until it is cancelled. After a failure, its supervisor runs it again."""
        while True:
            self._changed.clear()
            results = await asyncio.gather(*map(self._sync, self._pods), return_exceptions=True)
            for error in filter(None, results):
                raise error
            await self._changed.wait()
            await asyncio.sleep(_PAUSE_S)

    async def _sync(self, uid: str) -> None:
        if uid not in self._pods:
            return
        pod, enforce = self._pods[uid]
        rules = self._rules(pod)
        if rules != self._enforced.get(uid):
            await enforce(rules)
            if uid in self._pods:
                self._enforced[uid] = rules

    def _rules(self, pod: core.Pod) -> "list[Admission]":
        return admissions(self._cluster, self._open_ports(pod), self._catalog.exposure.clients.networks)

    def _open_ports(self, pod: core.Pod) -> Iterator[tuple[HostPort, bool]]:
        """Yields the ports that a pod itself serves to other machines, each with whether it is private."""
        meta = pod.metadata
        exposure = self._catalog.exposure
        if (host_ports := exposure.host_ports.get(meta.uid)) is not None:
            yield from ((port, bool(exposure.private_host_ports(meta.uid))) for port in host_ports.ports)
        labels = dict(meta.labels).items()
        for service in filter(publishes_ports, self._catalog.services(meta.namespace)):
            selector = dict(service.spec.selector).items()
            if is_suspended(service) or not selector or not selector <= labels:
                continue
            slices = self._catalog.slices((meta.namespace, service.metadata.name))
            privacy = ServicePrivacy(service, slices, exposure.view, self._node)
            targets = {(port.name, port.port) for each in slices for port in each.ports}
            for port in service.spec.ports:
                if (port.name, port.port) in targets:
                    published = HostPort(host_ip_of(service), port.protocol or "TCP", port.port)
                    yield published, privacy.has_private_sockets(is_published=True)


def admissions(
    cluster: Iterable[str], open_ports: Iterable[tuple[HostPort, bool]], private: Iterable[IpNetwork]
) -> "list[Admission]":
    """Returns a pod's rules. `private` has the clients of the `open_ports` that are private."""
    networks = (ip_network(each.partition("%")[0]) for each in cluster if each)
    rules = [_admission(HostPort("", "", 0), (*_LOOPBACK, *networks))]
    for port, is_private in sorted(open_ports):
        ip = parse_ip(port.host)
        if not port.host or (ip is not None and not ip.is_loopback):
            rules.append(_admission(port, private if is_private else _EVERYBODY))
    return rules


def _admission(port: HostPort, clients: Iterable[IpNetwork]) -> "Admission":
    ip = parse_ip(port.host)
    networks = collapsed(each for each in clients if ip is None or each.version == ip.version)
    return {
        "protocol": port.protocol or "TCP",
        "port": port.port,
        "host": "" if ip is None or ip.is_unspecified else ip.packed.hex(),
        "clients": [(each.network_address.packed.hex(), each.prefixlen) for each in networks],
    }
