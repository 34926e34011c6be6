"""Turns the grants of the VPN's clients into the addresses and ports that they may connect to.

A *grant* names Services as an RBAC rule does, and an *access* is the set of grants that some clients share.

Only cluster IPs and the pods of headless Services are destinations. External IPs and load balancer addresses
are not: a user who may edit a Service could set them to any address. A headless Service without ports stands
for every port of its pods.
"""

import re
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import product
from typing import Final, NamedTuple

from orchestra.linux.ip import Ip
from orchestra.pb import core, discovery
from orchestra.pb import vpn_v1_pb2 as pb
from orchestra_agent.network.addressing.layout import FamilyRanges
from orchestra_agent.network.services.catalog import ServiceKey
from orchestra_agent.network.services.frontends import parse_ip

# The most destinations of all accesses together. It bounds the time that nft takes for each change.
DESTINATIONS_MAX: Final = 50_000
_PROTOCOL_NUMBERS: Final = {"TCP": 6, "UDP": 17, "SCTP": 132}
_PORT_NUMBER: Final = re.compile("[1-9][0-9]{0,4}")


class Destination(NamedTuple):
    """An address and port at which clients reach a Service."""

    ip: Ip
    # Both are 0 for every protocol and port.
    protocol: int
    port: int


class ServicePort(NamedTuple):
    name: str
    # 0 for a headless Service without ports.
    number: int
    destinations: frozenset[Destination]


class ResolvedAccess(NamedTuple):
    """The destinations of one access."""

    destinations: frozenset[Destination] = frozenset()
    # The number of Services to which they belong.
    services: int = 0
    # The access has too many grants or destinations, and so gets none.
    is_over_limit: bool = False


def ports_of(
    service: core.Service, slices: Iterable[discovery.EndpointSlice], families: Sequence[FamilyRanges]
) -> tuple[ServicePort, ...]:
    """Returns those ports of a Service that have a destination."""
    if service.spec.clusterIP == "None" and not service.spec.ports:
        everything = frozenset(Destination(ip, 0, 0) for each in slices for ip in _pod_ips(each, families))
        return (ServicePort("", 0, everything),) if everything else ()
    service_cidrs = [cidr for family in families for cidr in family.service_cidrs]
    cluster_ips = [
        ip
        for ip in map(parse_ip, service.spec.clusterIPs or [service.spec.clusterIP])
        if ip is not None and any(ip in cidr for cidr in service_cidrs)
    ]
    pods = _pods_by_port_name(slices, families) if service.spec.clusterIP == "None" else {}
    ports = []
    for port in service.spec.ports:
        protocol = _PROTOCOL_NUMBERS[port.protocol or "TCP"]
        targets = [*((ip, port.port) for ip in cluster_ips), *pods.get(port.name, ())]
        if targets:
            destinations = frozenset(Destination(ip, protocol, number) for ip, number in targets)
            ports.append(ServicePort(port.name, port.port, destinations))
    return tuple(ports)


def _pods_by_port_name(
    slices: Iterable[discovery.EndpointSlice], families: Sequence[FamilyRanges]
) -> dict[str, list[tuple[Ip, int]]]:
    """Returns the address and target port of each pod."""
    pods: dict[str, list[tuple[Ip, int]]] = {}
    for each in slices:
        ips = _pod_ips(each, families)
        for port in each.ports:
            if 0 < port.port < 1 << 16:
                pods.setdefault(port.name, []).extend((ip, port.port) for ip in ips)
    return pods


def _pod_ips(endpoint_slice: discovery.EndpointSlice, families: Sequence[FamilyRanges]) -> list[Ip]:
    """Returns the endpoints in the pods' ranges.

    Unready pods are included, so that a failed probe does not stop an open connection.
    """
    addresses = (parse_ip(each.addresses[0]) for each in endpoint_slice.endpoints if each.addresses)
    return [ip for ip in addresses if ip is not None and any(ip in each.cluster_cidr for each in families)]


def _at_port(pods: ServicePort, wanted: str) -> ServicePort | None:
    """Narrows a Service without ports to one port. The result is None if `wanted` is no port's number."""
    number = int(wanted) if _PORT_NUMBER.fullmatch(wanted) else 0
    if not 0 < number < 1 << 16:
        return None
    pairs = product(pods.destinations, _PROTOCOL_NUMBERS.values())
    return ServicePort(
        "", number, frozenset(Destination(pod.ip, protocol, number) for pod, protocol in pairs)
    )


def parse_resource_name(text: str) -> tuple[str, str | None]:
    """Splits a name as in the URL of services/proxy into the Service's name and its port.

    The forms are NAME, NAME:PORT and SCHEME:NAME:PORT. PORT is a name or a number, and is empty for the
    unnamed port. The result has None for all ports.
    """
    match text.split(":"):
        case [name, port] | ["" | "http" | "https", name, port] if name:
            return name, port
        case _:
            return text, None


class _Index:
    """Finds the Services of a grant."""

    def __init__(self, services: Mapping[ServiceKey, Sequence[ServicePort]]) -> None:
        self._services = services
        # Both are by (namespace, name), where "" stands for any: the Services, and their destinations' count.
        self._keys: dict[ServiceKey, list[ServiceKey]] = {}
        self._sizes = Counter[ServiceKey]()
        for key, ports in services.items():
            namespace, name = key
            # A grant for one port of a Service without ports has a destination for each protocol.
            size = sum(
                len(port.destinations) * (1 if port.number else len(_PROTOCOL_NUMBERS)) for port in ports
            )
            for pattern in (key, (namespace, ""), ("", name), ("", "")):
                self._keys.setdefault(pattern, []).append(key)
                self._sizes[pattern] += size

    def size_of(self, grant: pb.Grant) -> int:
        """Returns an upper bound of the number of a grant's destinations."""
        return self._sizes[grant.namespace, parse_resource_name(grant.resource_name)[0]]

    def ports_of(self, grant: pb.Grant) -> Iterator[tuple[ServiceKey, ServicePort]]:
        """Yields each port that a grant allows, with its Service."""
        name, wanted_port = parse_resource_name(grant.resource_name)
        for key in self._keys.get((grant.namespace, name), ()):
            for port in self._services[key]:
                if wanted_port is not None and not port.number:
                    narrowed = _at_port(port, wanted_port)
                    if narrowed is not None:
                        yield key, narrowed
                elif wanted_port in (None, port.name, str(port.number)):
                    yield key, port


def resolve(
    accesses: Sequence[pb.Access], services: Mapping[ServiceKey, Sequence[ServicePort]]
) -> list[ResolvedAccess]:
    """Returns the destinations of each access.

    The smallest accesses are served first, so that a user with very many Services cannot crowd out others.
    """
    index = _Index(services)
    sizes = [sum(map(index.size_of, access.grants)) for access in accesses]
    resolved = [ResolvedAccess(is_over_limit=True)] * len(accesses)
    room = DESTINATIONS_MAX
    for number in sorted(range(len(accesses)), key=sizes.__getitem__):
        if sizes[number] <= room and not accesses[number].is_over_limit:
            room -= sizes[number]
            ports = [each for grant in accesses[number].grants for each in index.ports_of(grant)]
            destinations = frozenset(each for _, port in ports for each in port.destinations)
            resolved[number] = ResolvedAccess(destinations, services=len({key for key, _ in ports}))
    return resolved
