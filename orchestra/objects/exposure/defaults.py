"""The `Default` of each kind of port and host name, and the keys under which objects record their scopes."""

from collections.abc import Iterable, Iterator
from typing import Final

from orchestra.objects.exposure.nodes import NodePlace, PublicAddress
from orchestra.objects.exposure.verdicts import Default
from orchestra.objects.network.gateways import MANAGED_BY, MANAGER
from orchestra.objects.network.private_hosts import is_private_host
from orchestra.objects.network.published_ports import publishes_ports
from orchestra.objects.network.sites import is_public
from orchestra.objects.pods.static_pods import PROXY
from orchestra.pb import core

# The key of the rules that have no host name.
ANY_HOST: Final = "*"
# The only key of a pod or a workload with hostPorts.
HOST_PORTS: Final = "hostPorts"


def of_host(host: str) -> Default:
    """Returns the default of a route's host name, which may be a wildcard, or "" for all names."""
    return Default.NEVER if host and is_private_host(host) else Default.IN_SCOPE


def of_node_port(service: core.Service, node: NodePlace) -> Default:
    """Returns the default of a Service's node ports.

    A LoadBalancer gets node ports unasked. They follow its address: a public one needs them to be reachable.
    """
    if service.spec.type == "NodePort" or not node.is_public:
        return Default.IN_SCOPE
    addresses = () if publishes_ports(service) else service.status.loadBalancer.ingress
    return (
        Default.IN_SCOPE if any(each.hostname or is_public(each.ip) for each in addresses) else Default.LONE
    )


def of_address(address: str, node: NodePlace) -> Default:
    """Returns the default of a load balancer's address or an external IP.

    A router can forward strangers to a private address. On a VM, only a neighbour's route leads there.
    """
    if is_public(address):
        # An IPv6 pool at home has public addresses too, and a VM would lead past the router's firewall.
        return Default.IN_SCOPE if ":" in address else Default.ALWAYS
    return Default.LONE if node.public_address is PublicAddress.OWN else Default.IN_SCOPE


def of_published_port(service: core.Service, *, has_local_pod: bool) -> Default:
    """Returns the default of a published port. As under Docker, it is public on its pod's own machine."""
    is_of_gateway = service.metadata.labels.get(MANAGED_BY) == MANAGER
    return Default.IN_SCOPE if has_local_pod or is_of_gateway else Default.LONE


def of_agent_port(node: NodePlace) -> Default:
    """Returns the default of the agent's ports for health checks and metrics, which need no credentials."""
    return Default.NEVER if node.is_public else Default.ALWAYS


def selects_proxy(service: core.Service) -> bool:
    """Whether a Service's endpoints are the proxy's pods."""
    return service.spec.selector.get("app.kubernetes.io/name") == PROXY


def leads_to_proxy(service: core.Service) -> bool:
    """Whether a Service selects the proxy, or is one that Orchestra maintains for Ingresses or a Gateway."""
    is_front = service.metadata.labels.get(MANAGED_BY) == MANAGER
    # The UDP ports of a Gateway lead to its backends.
    return selects_proxy(service) or (is_front and any(port.protocol != "UDP" for port in service.spec.ports))


def keys_of_service(service: core.Service) -> set[str]:
    if publishes_ports(service):
        return {"published"}
    if service.spec.type in ("NodePort", "LoadBalancer"):
        return {service.spec.type}
    return {"externalIPs"} if service.spec.externalIPs else set()


def keys_of_hosts(hosts: Iterable[str]) -> set[str]:
    """Returns the keys of a route with these host names. A route without any serves all names."""
    return {host or ANY_HOST for host in hosts} or {ANY_HOST}


def outer_host_ports(spec: core.PodSpec) -> Iterator[core.ContainerPort]:
    """Yields the `host_ports` that other machines can reach."""
    return (port for port in host_ports(spec) if port.hostIP not in ("127.0.0.1", "::1"))


def host_ports(spec: core.PodSpec) -> Iterator[core.ContainerPort]:
    """Yields the ports that a pod declares on its node. Each has its number in `hostPort`, or else in
    `containerPort`.
    """
    for container in (*spec.initContainers, *spec.containers):
        yield from (port for port in container.ports if port.hostPort or spec.hostNetwork)
