"""Works out where the kernel sends a new connection to each address and port of a Service. Pure.

Text that users wrote reaches nftables only through this module, and only as parsed addresses and numbers.

Source: Kubernetes, "Virtual IPs and Service Proxies".
"""

from collections.abc import Collection, Iterable, Iterator, Mapping
from enum import IntEnum
from functools import lru_cache
from ipaddress import ip_address, ip_network
from typing import Final, NamedTuple

from orchestra.base.addresses import LOCAL_API_HOST
from orchestra.linux.ip import Ip, IpNetwork
from orchestra.objects.network.dns_service import is_served_by_nodes
from orchestra.objects.workloads.scale_to_zero import wakes
from orchestra.pb import core, discovery
from orchestra_agent.network.addressing.layout import DNS_PORT, NetworkLayout
from orchestra_agent.network.services.endpoints import (
    Address,
    affinity_seconds,
    endpoints_of,
    has_ready_endpoints,
    is_served_by_other_proxy,
)

# IANA's protocol numbers, by the names that a port's spec uses.
PROTOCOL_NUMBERS: Final = {"": 6, "TCP": 6, "UDP": 17, "SCTP": 132}
# The namespace and name of the Service that leads to the masters.
KUBERNETES_SERVICE: Final = ("default", "kubernetes")


class NatFrontend(NamedTuple):
    """An address, protocol and port that clients connect to."""

    # The unspecified address (0.0.0.0 or ::) stands for every address of the machine.
    ip: Ip
    protocol: int
    port: int
    # If set, this frontend serves only clients outside of the cluster. For them it takes precedence over the
    # same frontend without the flag.
    from_outside: bool = False


class Rank(IntEnum):
    """The kind of a claim to a frontend. If several claim the same frontend, the lowest rank gets it."""

    # A master's own address. The kernel leaves it alone, and pods may go there even if it is on loopback.
    MASTER = 0
    # What else the kernel leaves alone: a program on the machine's loopback, and the cluster IP of a Service
    # that another proxy serves.
    EXEMPT = 1
    DNS = 2
    NODE = 3
    CLUSTER_IP = 4
    LOAD_BALANCER = 5
    EXTERNAL_IP = 6


class NatTarget(NamedTuple):
    """Where the connections to a frontend go, and which clients may connect."""

    rank: Rank
    endpoints: tuple[Address, ...] = ()
    # How long a client stays with its endpoint; 0 without session affinity.
    affinity_seconds: int = 0
    # The address ranges of the only clients that may connect; None admits all.
    allowed_sources: tuple[IpNetwork, ...] | None = None
    # Whether the Service's pods may sleep, so that its use is measured.
    scales_to_zero: bool = False
    # Whether they sleep now, so that connections are held.
    holds_connections: bool = False


@lru_cache(maxsize=1024)
def parse_ip(text: str) -> Ip | None:
    """Parses an IP address and drops its IPv6 zone. Returns None for text that is no address."""
    try:
        return ip_address(ip_address(text).packed)
    except ValueError:
        return None


def frontends_of(
    service: core.Service,
    slices: Collection[discovery.EndpointSlice],
    layout: NetworkLayout,
    *,
    offline: bool = False,
    avoided: Collection[str] = (),
) -> dict[NatFrontend, NatTarget]:
    """Returns the frontends of one Service on one node, each with its target.

    `offline` is passed on to `endpoints_of`, which explains it. Endpoints on the `avoided` nodes are left out
    where that leaves some, and takes no client away from its endpoint.
    """
    spec = service.spec
    found = {}
    is_masters = (service.metadata.namespace, service.metadata.name) == KUBERNETES_SERVICE
    may_sleep = wakes(slices)

    def target(rank: Rank, ip: Ip, port: core.ServicePort, local_only: bool) -> NatTarget:
        usable = [each for each in slices if each.addressType == f"IPv{ip.version}"]
        listed = endpoints_of(
            port, usable, layout.node, zone=layout.zone, local_only=local_only, offline=offline
        )
        # A pod may wake on another node than the one that holds its client. Only an address that the agents
        # announce follows it there.
        is_announced = rank is Rank.LOAD_BALANCER and not spec.loadBalancerClass and layout.in_pool(ip)
        if may_sleep and local_only and not listed and not is_announced:
            return target(rank, ip, port, False)
        endpoints = routable_endpoints(
            listed, ip.version, on_loopback=is_masters or layout.address.is_loopback
        )
        if (
            avoided
            and PROTOCOL_NUMBERS[port.protocol] != PROTOCOL_NUMBERS["UDP"]
            and not affinity_seconds(service)
        ):
            endpoints = without_endpoints_on(endpoints, usable, avoided)
        sources = _sources(spec, ip.version) if rank is Rank.LOAD_BALANCER else None
        holds = may_sleep and not endpoints and not has_ready_endpoints(usable)
        return NatTarget(rank, endpoints, affinity_seconds(service), sources, may_sleep, holds)

    for rank, ip in _addresses(service, slices, layout):
        for port in spec.ports:
            frontend = NatFrontend(
                ip, PROTOCOL_NUMBERS[port.protocol], port.nodePort if rank is Rank.NODE else port.port
            )
            if not frontend.port or frontend in found:
                continue
            is_internal = rank is Rank.CLUSTER_IP
            if is_served_by_other_proxy(service):
                # Otherwise the rule for the whole Service range would refuse the connection.
                if is_internal:
                    found[frontend] = NatTarget(Rank.EXEMPT)
                continue
            found[frontend] = target(rank, ip, port, is_internal and spec.internalTrafficPolicy == "Local")
            if not is_internal and spec.externalTrafficPolicy == "Local":
                found[frontend._replace(from_outside=True)] = target(rank, ip, port, True)
    for master in [each for behind in found.values() for each in behind.endpoints] if is_masters else ():
        hosts = (master.host, "127.0.0.1") if master.host == LOCAL_API_HOST else (master.host,)
        for host in hosts:
            found[NatFrontend(ip_address(host), PROTOCOL_NUMBERS["TCP"], master.port)] = NatTarget(
                Rank.MASTER
            )
    return found


def dns_frontends(
    layout: NetworkLayout, ports: Mapping[int, int], service: core.Service | None
) -> dict[NatFrontend, NatTarget]:
    """Returns the frontends that lead to the node's DNS server, whose port for each protocol is in `ports`.

    They are at the node's gateway, and at the cluster IP of `service`, which is kube-dns if that exists.
    """
    family = layout.families[0]
    found = {}
    clients: dict[Ip, tuple[IpNetwork, ...] | None] = {family.gateway: None}
    if service is not None and is_served_by_nodes(service):
        own = [ip_network(layout.address)] if layout.address.version == family.version else []
        for ip in map(parse_ip, service.spec.clusterIPs):
            if ip is not None and any(ip in each for each in family.service_cidrs):
                clients[ip] = (family.cluster_cidr, *own)
    for ip, sources in clients.items():
        for protocol, port in ports.items():
            server = Address(str(family.gateway), port)
            found[NatFrontend(ip, protocol, DNS_PORT)] = NatTarget(
                Rank.DNS, (server,), allowed_sources=sources
            )
    return found


def kernel_serves_node_ports(
    service: core.Service, slices: Iterable[discovery.EndpointSlice], layout: NetworkLayout
) -> bool:
    """Returns whether the kernel can serve a Service's node ports. If not, the userspace proxy does.

    The kernel does not translate between IP families, resolves no names, and routes packets with loopback
    addresses only to and from pods, and only in IPv4.
    """
    node = layout.address
    families = service.spec.ipFamilies
    if layout.family(node.version) is None or (families and f"IPv{node.version}" not in families):
        return False
    if node.is_loopback:
        return node.version == 4 and bool(service.spec.selector)
    hosts = (parse_ip(host) for each in slices for endpoint in each.endpoints for host in endpoint.addresses)
    return bool(service.spec.selector) or all(
        ip is not None and ip.version == node.version and not ip.is_loopback for ip in hosts
    )


def _addresses(
    service: core.Service, slices: Iterable[discovery.EndpointSlice], layout: NetworkLayout
) -> Iterator[tuple[Rank, Ip]]:
    spec = service.spec
    if spec.type == "ExternalName":
        return
    if spec.type in ("NodePort", "LoadBalancer") and kernel_serves_node_ports(service, slices, layout):
        yield Rank.NODE, layout.address
    ingress = service.status.loadBalancer.ingress if spec.type == "LoadBalancer" else ()
    for rank, texts in (
        (Rank.CLUSTER_IP, spec.clusterIPs or [spec.clusterIP]),
        (Rank.LOAD_BALANCER, [each.ip for each in ingress if each.ipMode != "Proxy"]),
        (Rank.EXTERNAL_IP, spec.externalIPs),
    ):
        for ip in filter(None, map(parse_ip, texts)):
            family = layout.family(ip.version)
            if family is None or _is_special(ip) or ip.is_loopback or ip in family.cluster_cidr:
                continue
            if rank is Rank.CLUSTER_IP or not any(ip in each for each in family.service_cidrs):
                yield rank, ip


def _is_special(ip: Ip) -> bool:
    return ip.is_unspecified or ip.is_link_local or ip.is_multicast


def without_endpoints_on(
    endpoints: tuple[Address, ...], slices: Iterable[discovery.EndpointSlice], nodes: Collection[str]
) -> tuple[Address, ...]:
    """Leaves out the endpoints on some nodes, unless there are no others."""
    far = {
        parse_ip(host)
        for part in (slices if nodes else ())
        for each in part.endpoints
        if each.nodeName in nodes
        for host in each.addresses
    }
    return tuple(each for each in endpoints if parse_ip(each.host) not in far) or endpoints


def routable_endpoints(listed: Iterable[Address], version: int, *, on_loopback: bool) -> tuple[Address, ...]:
    """Returns the endpoints that the kernel may send connections to, sorted.

    Loopback addresses count only with `on_loopback`: a hand-made EndpointSlice must not open the node's
    127.0.0.1 to clients.
    """
    found = {
        Address(str(ip), each.port)
        for each in listed
        if (ip := parse_ip(each.host)) is not None and ip.version == version and 0 < each.port < 1 << 16
        if not _is_special(ip) and (on_loopback or not ip.is_loopback)
    }
    return tuple(sorted(found))


def _sources(spec: core.ServiceSpec, version: int) -> tuple[IpNetwork, ...] | None:
    if not spec.loadBalancerSourceRanges:
        return None
    ranges = (ip_network(text.strip(), strict=False) for text in spec.loadBalancerSourceRanges)
    return tuple(
        ip_network((each.network_address.packed, each.prefixlen))
        for each in ranges
        if each.version == version
    )
