"""Which addresses a Service has, and whether this node may announce them. Pure."""

from collections.abc import Collection
from ipaddress import ip_address

from orchestra.objects.network.endpoint_conditions import is_last_resort, is_ready
from orchestra.pb import core, discovery
from orchestra_agent.network.addressing.layout import in_pool
from orchestra_agent.network.services.endpoints import has_ready_endpoints, is_asleep


def announced_addresses(service: core.Service, pool: str | None) -> list[bytes]:
    """Returns the packed addresses that the agents announce for a Service.

    Another program announces those outside the `pool`, and all of a Service with a loadBalancerClass.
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
        if ingress.ipMode != "Proxy" and in_pool(pool, address):
            found.append(address.packed)
    return found


def local_endpoints(slices: Collection[discovery.EndpointSlice], node: str) -> int:
    """Counts a Service's ready endpoints on a node. One with several ports or IP families counts once.

    Terminating endpoints do not count, so that a load balancer moves its clients away.
    """
    by_family: dict[str, set[str]] = {}
    for each in slices:
        for endpoint in each.endpoints:
            if each.ports and endpoint.addresses and endpoint.nodeName == node and is_ready(endpoint):
                # Pods in the node's network share an address.
                identity = endpoint.targetRef.uid or endpoint.addresses[0]
                by_family.setdefault(each.addressType, set()).add(identity)
    return max(map(len, by_family.values()), default=0)


def weight(slices: Collection[discovery.EndpointSlice], node: str) -> int:
    """Returns a node's share of a Service's clients. While the Service sleeps, every node can hold them."""
    return local_endpoints(slices, node) or int(is_asleep(slices))


def is_candidate(service: core.Service, slices: Collection[discovery.EndpointSlice], node: str) -> bool:
    """Returns whether a node may hold a Service's addresses, which it may if it can serve their clients."""
    if service.spec.externalTrafficPolicy != "Local" or weight(slices, node) > 0:
        return True
    # While no node has a ready pod, the address stays with those whose terminating pods still serve.
    return not has_ready_endpoints(slices) and any(
        endpoint.nodeName == node and is_last_resort(endpoint)
        for each in slices
        for endpoint in each.endpoints
    )
