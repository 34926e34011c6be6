"""Decides which addresses of a LoadBalancer Service are announced, and which nodes can serve its clients."""

from collections.abc import Collection
from ipaddress import ip_address

from orchestra.objects.network.endpoint_conditions import is_last_resort, is_ready
from orchestra.pb import core, discovery
from orchestra_agent.network.addressing.layout import in_pool
from orchestra_agent.network.services.endpoints import has_ready_endpoints, is_asleep


def announced_addresses(service: core.Service, pool: str | None) -> list[bytes]:
    """Returns the packed addresses that the agents announce for a Service.

    `pool` is the text of the masters' flag --load-balancer-pool. If the agent does not know that text (None),
    every address counts as inside the pool. Addresses outside it are left to another controller, as are all
    of a Service with a loadBalancerClass.
    """
    if service.spec.type != "LoadBalancer" or service.spec.loadBalancerClass:
        return []
    addresses = []
    for ingress in service.status.loadBalancer.ingress:
        try:
            address = ip_address(ingress.ip)
        except ValueError:
            # The entry has a host name instead.
            continue
        if ingress.ipMode != "Proxy" and in_pool(pool, address):
            addresses.append(address.packed)
    return addresses


def count_local_endpoints(slices: Collection[discovery.EndpointSlice], node: str) -> int:
    """Counts a Service's ready endpoints on a node. One with several ports or IP families counts once.

    Terminating endpoints do not count, so that a load balancer moves its clients away.
    """
    by_family: dict[str, set[str]] = {}
    for each in slices:
        for endpoint in each.endpoints:
            if each.ports and endpoint.addresses and endpoint.nodeName == node and is_ready(endpoint):
                # Pods with hostNetwork share an IP address, so pods are counted by uid.
                identity = endpoint.targetRef.uid or endpoint.addresses[0]
                by_family.setdefault(each.addressType, set()).add(identity)
    return max(map(len, by_family.values()), default=0)


def weight(slices: Collection[discovery.EndpointSlice], node: str) -> int:
    """Returns a node's weight for external load balancers: how many ready endpoints the Service has there.

    While a Service that scales to zero has no ready endpoint, every node has the weight 1: any node can
    accept a connection, and keep the client waiting until a pod has started.
    """
    count = count_local_endpoints(slices, node)
    if not count and is_asleep(slices):
        return 1
    return count


def is_candidate(service: core.Service, slices: Collection[discovery.EndpointSlice], node: str) -> bool:
    """Returns whether a node can serve a Service's external clients, and so may announce its addresses."""
    if service.spec.externalTrafficPolicy != "Local" or weight(slices, node) > 0:
        return True
    # While no node has a ready pod, the candidates are the nodes with a "last resort" endpoint: one that is
    # terminating, but still serving.
    return not has_ready_endpoints(slices) and any(
        endpoint.nodeName == node and is_last_resort(endpoint)
        for each in slices
        for endpoint in each.endpoints
    )
