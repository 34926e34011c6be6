"""Serves the published ports of Services on this node, and reports to the leader which ones are unavailable.

The publisher decides only *where* ports are served. The userspace proxy and the
nftables rules then follow the Services' endpoints by themselves, as they do for node ports.

The kernel sends no notification when a program opens or closes a socket, so the publisher polls.

Several nodes may share a machine, as under `orchestra up`. Each serves its own address. For the machine's
other addresses they compete for a lock for each Service: an abstract Unix socket, which ends with its
process.
"""

import asyncio
from collections.abc import Iterable, Mapping, Sequence
from ipaddress import ip_address
from typing import Final

from orchestra.aio.actor import Actor
from orchestra.aio.waiting import wait_until_set
from orchestra.linux.rtnetlink import Rtnetlink
from orchestra.objects.network.published_ports import (
    asking_since_ns,
    host_ip_of,
    is_suspended,
    ports_id,
    publishes_ports,
)
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import core
from orchestra_agent.features.published_ports import occupants
from orchestra_agent.features.published_ports.plan import (
    NodeAddresses,
    Occupant,
    Port,
    Publication,
    Request,
    describe_problems,
    plan,
)
from orchestra_agent.features.published_ports.programs import Programs, uptime_seconds
from orchestra_agent.features.published_ports.sources import PublisherSources
from orchestra_agent.network.exposure.state import HostPort
from orchestra_agent.network.kernel import netns
from orchestra_agent.network.services.catalog import ServiceKey
from orchestra_agent.network.services.endpoints import ProxyPort, proxied_ports
from orchestra_agent.network.services.frontends import parse_ip

# The intervals of polling: normally, and while a port is unavailable.
_POLL_S: Final = 5.0
_RETRY_S: Final = 1.0
# Debian gives this address to the machine's host name. No device lists it, but all of 127.0.0.0/8 is local.
_HOST_NAME_ADDRESS: Final = ip_address("127.0.1.1")

_PlanInputs = tuple[list[Request], NodeAddresses, dict[Port, list[Occupant]]]


class PortPublisher(Actor):
    """Reconciles the node's published ports with the Services that ask for them.

    `taken_ports` has the sockets of other programs, as the previous agent process saved them.
    """

    def __init__(self, sources: PublisherSources, taken_ports: bytes) -> None:
        self._sources = sources
        # The Services with published ports.
        self.services: set[ServiceKey] = set()
        self._changed = asyncio.Event()
        self._proxy = sources.proxy
        self._catalog = sources.proxy.catalog
        self._pod_network = sources.network.pods
        self._programs = Programs(taken_ports, sources.save_taken_ports, uptime_seconds())
        # The names of the locks on the machine's addresses that this node's spawner holds.
        self._locks: set[str] = set()
        # The last plan, and its inputs. The inputs are None before the first plan, and after a failure.
        self._publications: dict[ServiceKey, Publication] = {}
        self._inputs: _PlanInputs | None = None
        # The sockets that the proxy has opened for the last plan.
        self._own_sockets: set[ProxyPort] = set()
        # The sockets that were assumed to be the previous agent's. None after the first plan for a master's
        # Services. Those from the disk may lack the newest, whose sockets the spawner keeps until then.
        self._assumed_own: set[ProxyPort] | None = set()
        self._last_report: wire.PublishedPortsReport | None = None
        self._updating = asyncio.Lock()
        self._catalog.subscribe(self._service_changed)

    def _service_changed(self, key: ServiceKey) -> None:
        service = self._catalog.service(key)
        if service is not None and publishes_ports(service) and not is_suspended(service):
            self.services.add(key)
            self._changed.set()
        elif key in self.services:
            self.services.remove(key)
            self._changed.set()

    async def run(self) -> None:
        """Updates the ports whenever their Services change, and at intervals, until it is cancelled."""
        while True:
            self._changed.clear()
            await self.update()
            has_problem = any(each.problems for each in self._publications.values())
            interval_s = _RETRY_S if has_problem else _POLL_S
            await wait_until_set(self._changed, interval_s if self._publications else None)

    async def update(self) -> None:
        """Plans and applies the published ports, and reports the result if it has changed."""
        async with self._updating:
            is_offline = self._catalog.offline
            services = await self._update()
            if self._assumed_own is not None and self._inputs is None:
                # A socket that was assumed to be the previous agent's is another program's. Find out whose.
                services = await self._update()
            if not is_offline:
                self._assumed_own = None
            self._report(services)

    async def _update(self) -> list[core.Service]:
        """Plans and applies the ports if any input has changed. Returns the Services, oldest first."""
        services = sorted(filter(None, map(self._catalog.service, self.services)), key=_age_order)
        await self._update_locks(services)
        addresses = self._addresses(services)
        requests = [self._request(service, addresses) for service in services]
        inputs = requests, addresses, await self._occupants(requests, addresses)
        if inputs != self._inputs:
            # If `_apply` is interrupted, the next update has to repeat it.
            self._inputs = None
            if await self._apply(dict(zip(map(_key_of, services), plan(*inputs), strict=True))):
                self._inputs = inputs
        return services

    # -- facts -----------------------------------------------------------------------------------

    async def _update_locks(self, services: Iterable[core.Service]) -> None:
        names = set(map(_lock_name, services))
        if names != self._locks:
            # Services from the disk may lack some whose sockets are open, so their locks must stay.
            self._locks = await self._sources.hold_locks(names, self._catalog.offline)

    def _addresses(self, services: Iterable[core.Service]) -> NodeAddresses:
        node = ip_address(self._sources.address.value)
        layout = self._pod_network.layout
        families = () if layout is None else layout.families
        with Rtnetlink() as kernel:
            assigned = [each for each in kernel.addresses() if not each.is_link_local]
        assigned = [each for each in assigned if not any(each in family.cluster_cidr for family in families)]
        # A Service may ask for any address of 127.0.0.0/8.
        host_ips = filter(None, (parse_ip(host_ip_of(service)) for service in services))
        assigned += [
            _HOST_NAME_ADDRESS,
            *(each for each in host_ips if each.version == 4 and each.is_loopback),
        ]
        texts = set(map(str, assigned))
        other_nodes = {
            each.address
            for each in self._sources.network.topology.nodes.values()
            if each.name != self._sources.node and (each.address in texts or each.address.startswith("127."))
        }
        # If another node has the same address as this one, that address is one of the machine's too.
        machine = [each for each in assigned if each != node and str(each) not in other_nodes]
        if str(node) in other_nodes:
            machine.append(node)
        return NodeAddresses(
            node,
            gateways=tuple(family.gateway for family in families),
            machine=tuple(dict.fromkeys(machine)),
            is_shared=bool(other_nodes),
            is_rootless=netns.pod_network.is_rootless,
        )

    def _request(self, service: core.Service, addresses: NodeAddresses) -> Request:
        key = _key_of(service)
        slices = self._catalog.slices(key)
        layout = self._pod_network.layout
        ports = proxied_ports(service)
        numbers = {port.name: port.port for port in ports}
        endpoints = [each for slice_ in slices for each in slice_.endpoints if each.addresses]
        endpoint_ips = {parse_ip(each.addresses[0]) for each in endpoints}
        kernel_versions = []
        if layout is not None:
            # The kernel forwards only to pods of the pod network, and does not translate between IP families.
            pod_ranges = [family.cluster_cidr for family in layout.families]
            if all(ip is not None and any(ip in each for each in pod_ranges) for ip in endpoint_ips):
                families = service.spec.ipFamilies
                kernel_versions = [each.version for each in pod_ranges if f"IPv{each.version}" in families]
        served_by_pod = {
            Port(port.port, port.protocol or "TCP")
            for slice_ in slices
            if any(addresses.is_on_machine(each.addresses[0]) for each in slice_.endpoints if each.addresses)
            for port in slice_.ports
            if numbers.get(port.name) == port.port
        }
        # Without a pod network, or without root, a pod may listen on the machine's own addresses.
        pods_may_share_network = layout is None or addresses.is_rootless
        awaits_pod = pods_may_share_network and not endpoints and not self._catalog.scales_to_zero(key)
        # The ports whose targetPort may have the same number. `intVal` is 0 for a named targetPort.
        unmapped = (port for port in ports if port.targetPort.intVal in (0, port.port))
        return Request(
            name="/".join(key),
            ports=tuple(map(_port_of, ports)),
            host_ip=parse_ip(host_ip_of(service)),
            serves_machine=_lock_name(service) in self._locks,
            kernel_versions=tuple(kernel_versions),
            is_local=addresses.node.is_loopback
            or all(each.nodeName == self._sources.node for each in endpoints),
            served_by_pod=frozenset(served_by_pod),
            kept_for_pod=frozenset(map(_port_of, unmapped) if awaits_pod else ()),
        )

    async def _occupants(
        self, requests: Sequence[Request], addresses: NodeAddresses
    ) -> dict[Port, list[Occupant]]:
        wanted = {port for request in requests for port in request.ports if port not in request.served_by_pod}
        if self._assumed_own is not None:
            # The spawner may still hold the TCP sockets of the previous agent, with clients in their queues.
            # They cannot be told from another program's sockets, so assume that they are the agent's own.
            # If that is wrong, binding fails, and `update` plans again.
            publications = plan(requests, addresses, {})
            places = {place for each in publications for place in each.sockets if place.protocol == "TCP"}
            # This also holds for the next update, if this one is interrupted.
            self._own_sockets |= places - self._assumed_own
            self._assumed_own |= places
        programs = await self._programs.scan(wanted, self._own_sockets, addresses)
        by_port: dict[Port, list[Occupant]] = {}
        # The first occupant of a port is the one that is reported, so the more specific ones come first.
        for port, occupant in (
            *occupants.of_pods(self._sources.pods()),
            *occupants.of_cluster(wanted, addresses, self._catalog, self._sources.ingress_addresses()),
            *programs,
            *occupants.of_privileges(wanted),
        ):
            if port in wanted:
                by_port.setdefault(port, []).append(occupant)
        return by_port

    # -- effects ---------------------------------------------------------------------------------

    async def _apply(self, publications: Mapping[ServiceKey, Publication]) -> bool:
        """Passes a plan to the proxy and to the rules. Returns whether all its sockets could be opened."""
        rules = self._pod_network.rules
        is_complete = True
        for key in self._publications.keys() - publications.keys():
            self._proxy.set_published_ports(key, ())
            rules.set_published_ports(key, ())
        self._publications = dict(publications)
        for key, publication in publications.items():
            self._proxy.set_published_ports(key, publication.sockets)
        await self._proxy.sync()
        for key, publication in publications.items():
            if failed := [place for place in publication.sockets if not self._proxy.is_listening(place)]:
                publication.withdraw(failed)
                self._proxy.set_published_ports(key, publication.sockets)
                is_complete = False
            sockets = [HostPort(each.host, each.protocol, each.port) for each in publication.sockets]
            rules.set_published_ports(key, publication.frontends, sockets)
        await self._proxy.sync()
        self._own_sockets = {place for each in publications.values() for place in each.sockets}
        # Until a master has sent the Services, a restarted agent leaves the existing rules as they are.
        if rules.is_current:
            await rules.sync()
        return is_complete

    def _report(self, services: Iterable[core.Service]) -> None:
        report = wire.PublishedPortsReport()
        rules_error = self._pod_network.rules.error
        for service in services:
            publication = self._publications[_key_of(service)]
            if publication.problems:
                report.problems[ports_id(service)] = describe_problems(publication.problems)
            elif publication.frontends and rules_error:
                report.problems[ports_id(service)] = f"the nftables rules cannot be written: {rules_error}"
            elif publication.has_address:
                report.served.append(ports_id(service))
            else:
                report.without_address.append(ports_id(service))
        if report != self._last_report:
            self._last_report = report
            self._sources.report(report)


def _lock_name(service: core.Service) -> str:
    return f"orchestra-published-{service.metadata.uid}"


def _key_of(service: core.Service) -> ServiceKey:
    return service.metadata.namespace, service.metadata.name


def _age_order(service: core.Service) -> tuple[int, ServiceKey]:
    return asking_since_ns(service), _key_of(service)


def _port_of(port: core.ServicePort) -> Port:
    return Port(port.port, port.protocol or "TCP")
