"""Which addresses a Service has, and whether this node may announce them. Pure."""

from collections.abc import Collection
from ipaddress import ip_address

from orchestra.pb import core, discovery
from orchestra_agent.services.routes import endpoints_of, is_asleep


def announced_addresses(service: core.Service) -> list[bytes]:
    """Returns the packed addresses that the agents announce for a Service.

    A Service with a loadBalancerClass has none, because another program announces it.
    """
    if service.spec.type != "LoadBalancer" or service.spec.loadBalancerClass:
        return []
    found = []
    for ingress in service.status.loadBalancer.ingress:
        try:
            address = ip_address(ingress.ip)
        except ValueError:
            # The entry has a host name instead.
            continue
        if ingress.ipMode != "Proxy":
            found.append(address.packed)
    return found


def local_endpoints(service: core.Service, slices: Collection[discovery.EndpointSlice], node: str) -> int:
    """Counts a Service's ready endpoints on a node. One with several ports or IP families counts once."""
    counts = [0]
    for port in service.spec.ports:
        found = endpoints_of(service, port, slices, node, local_only=True)
        ipv6 = sum(":" in address.host for address in found)
        counts += [ipv6, len(found) - ipv6]
    return max(counts)


def weight(service: core.Service, slices: Collection[discovery.EndpointSlice], node: str) -> int:
    """Returns a node's share of a Service's clients. While the Service sleeps, every node can hold them."""
    return local_endpoints(service, slices, node) or int(is_asleep(service, slices))


def is_candidate(service: core.Service, slices: Collection[discovery.EndpointSlice], node: str) -> bool:
    """Returns whether a node may hold a Service's addresses, which it may if it can serve their clients."""
    return service.spec.externalTrafficPolicy != "Local" or weight(service, slices, node) > 0
