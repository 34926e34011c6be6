"""Decides which ports of a Service are private on this node."""

from collections.abc import Collection, Iterable, Iterator, Mapping
from ipaddress import IPv4Address, IPv6Address

from orchestra.objects.exposure import defaults
from orchestra.objects.exposure.verdicts import Default, ObjectExposure
from orchestra.pb import core, discovery
from orchestra_agent.network.addressing.layout import NetworkLayout
from orchestra_agent.network.exposure.state import ExposureView, HostPort
from orchestra_agent.network.services.frontends import (
    PROTOCOL_NUMBERS,
    NatFrontend,
    NatTarget,
    Rank,
    kernel_serves_node_ports,
    parse_ip,
)


class ServicePrivacy:
    """The verdicts on one Service, for the node with the name `node`."""

    def __init__(
        self,
        service: core.Service,
        slices: Collection[discovery.EndpointSlice],
        view: ExposureView,
        node: str,
    ) -> None:
        self._service = service
        self._slices = slices
        self._view = view
        self._exposure = ObjectExposure(service.metadata.annotations).of()
        endpoints = (each for slice_ in slices for each in slice_.endpoints)
        self._has_local_pod = view.is_local_cluster or any(each.nodeName == node for each in endpoints)

    def _is_private(self, default: Default) -> bool:
        return self._view.is_private(self._exposure, default)

    def _has_private_ports(self, *, is_published: bool) -> bool:
        if is_published:
            return self._is_private(
                defaults.of_published_port(self._service, has_local_pod=self._has_local_pod)
            )
        return self._is_private(defaults.of_node_port(self._service, self._view.place))

    def _may_reach_proxy_in_disguise(self, *, keeps_address: bool) -> bool:
        """Whether the proxy would see an address of the node in place of a stranger's, and trust it."""
        service = self._service
        if keeps_address or not (
            defaults.leads_to_proxy(service) or self._view.entrances.are_behind(service, self._slices)
        ):
            return False
        # Not even the owner's choice opens it, but an upgraded cluster keeps what it has served.
        return self._view.is_private(self._exposure._replace(choice=""), Default.NEVER)

    def _keeps_address(self, for_outside: NatTarget | None) -> bool:
        """Whether no proxy but the node's own gets outside clients. An endpoint's nodeName may be wrong."""
        is_pod = bool(self._service.spec.selector)
        return for_outside is not None and not any(
            each.host not in self._view.own_hosts
            and self._view.entrances.includes(each.host, each.port, is_pod=is_pod)
            for each in for_outside.endpoints
        )

    def has_private_sockets(self, *, is_published: bool) -> bool:
        """Whether the published ports, or else the node ports, are private in the userspace proxy."""
        return self._has_private_ports(is_published=is_published) or self._may_reach_proxy_in_disguise(
            keeps_address=False
        )

    def has_private_health_port(self) -> bool:
        return self._has_private_ports(is_published=False)

    def marked(
        self, targets: Mapping[NatFrontend, NatTarget], published: Collection[NatFrontend]
    ) -> dict[NatFrontend, NatTarget]:
        """Returns the Service's frontends with `is_private` set on the targets."""
        result = dict(targets)
        for frontend, target in targets.items():
            if frontend.from_outside or target.rank < Rank.NODE or target.rank is Rank.CLUSTER_IP:
                continue
            if target.rank is Rank.NODE:
                is_private = self._has_private_ports(is_published=frontend in published)
            else:
                is_private = self._is_private(defaults.of_address(str(frontend.ip), self._view.place))
            keeps_address = self._keeps_address(targets.get(frontend._replace(from_outside=True)))
            if is_private or self._may_reach_proxy_in_disguise(keeps_address=keeps_address):
                result[frontend] = target._replace(is_private=True)
        return result

    def private_sockets(self, layout: NetworkLayout, published: Iterable[HostPort]) -> Iterator[HostPort]:
        """Yields the private ports at which the agent itself listens for the Service."""
        spec = self._service.spec
        address = str(layout.address)
        if self.has_private_sockets(is_published=True):
            yield from published
        if spec.healthCheckNodePort and self.has_private_health_port():
            yield HostPort(address, "TCP", spec.healthCheckNodePort)
        is_proxied = not kernel_serves_node_ports(self._service, self._slices, layout)
        if is_proxied and self.has_private_sockets(is_published=False):
            yield from (
                HostPort(address, each.protocol, each.nodePort) for each in spec.ports if each.nodePort
            )


def socket_frontends(ports: Iterable[HostPort]) -> Iterator[NatFrontend]:
    """Converts ports to frontends. A wildcard address stands for both IP families, as a socket at :: does."""
    for host, protocol, port in ports:
        ip = parse_ip(host)
        for each in (IPv4Address(0), IPv6Address(0)) if ip is None or ip.is_unspecified else (ip,):
            yield NatFrontend(each, PROTOCOL_NUMBERS[protocol], port)
