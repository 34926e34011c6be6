"""Finds out what already has the ports that Services want to publish.

Each function yields one type of occupant, as (port, occupant) pairs. `programs.py` finds the remaining type,
the machine's own programs.
"""

import errno
from collections.abc import Collection, Iterable, Iterator
from ipaddress import ip_address
from typing import Final

from orchestra.objects.pods.network import long_running_containers
from orchestra.pb import core
from orchestra_agent.features.published_ports.plan import NodeAddresses, Occupant, Port
from orchestra_agent.network.addressing.layout import DNS_PORT, VXLAN_PORT
from orchestra_agent.network.kernel.sockets import bind_error
from orchestra_agent.network.services.catalog import ServiceCatalog
from orchestra_agent.network.services.endpoints import node_ports
from orchestra_agent.network.services.frontends import KUBERNETES_SERVICE, parse_ip
from orchestra_agent.pod_model.spec.environment import hardcoded_port

_EVERY_ADDRESS: Final = ip_address("::")
_NODE_PORTS: Final = range(30_000, 32_768)
_FIRST_UNPRIVILEGED_PORT: Final = 1024


def of_pods(pods: Iterable[tuple[core.Pod, bool]]) -> Iterator[tuple[Port, Occupant]]:
    """Yields the hostPorts of pods, and the fixed ports of the pods that share the node's network."""
    for pod, shares_network in pods:
        name = f"{pod.metadata.namespace}/{pod.metadata.name}"
        for container in long_running_containers(pod.spec):
            for port in container.ports:
                number = port.hostPort or (hardcoded_port(container, port) if shares_network else 0)
                if number:
                    why = f"pod {name} {'has it as a hostPort' if port.hostPort else 'listens on it'}"
                    address = parse_ip(port.hostIP) or _EVERY_ADDRESS
                    yield Port(number, port.protocol or "TCP"), Occupant(address, why, is_pod=True)


def of_cluster(
    wanted: Collection[Port],
    addresses: NodeAddresses,
    catalog: ServiceCatalog,
    ingress_addresses: Iterable[tuple[str, int]],
) -> Iterator[tuple[Port, Occupant]]:
    """Yields the ports of the proxy for Ingresses, the masters and the pod network, and the node ports."""
    for host, number in ingress_addresses:
        yield Port(number, "TCP"), Occupant(ip_address(host), "the proxy for Ingresses has it")
    # A master keeps its port even while it is down. Without it, nobody could delete the Service any more.
    for slice_ in catalog.slices(KUBERNETES_SERVICE):
        if any(addresses.is_on_machine(host) for each in slice_.endpoints for host in each.addresses):
            for master_port in slice_.ports:
                yield (
                    Port(master_port.port, "TCP"),
                    Occupant(_EVERY_ADDRESS, "a master of the cluster has it"),
                )
    for gateway in addresses.gateways:
        yield Port(VXLAN_PORT, "UDP"), Occupant(addresses.node, "the pod network needs it")
        for protocol in ("TCP", "UDP"):
            yield Port(DNS_PORT, protocol), Occupant(gateway, "the cluster's DNS has it")
    if not any(port.number in _NODE_PORTS for port in wanted):
        return
    for key in catalog.service_keys():
        service = catalog.service(key)
        assert service is not None
        for place, _ in node_ports(service):
            why = f"the Service {'/'.join(key)} has it as a node port"
            yield Port(place.port, place.protocol), Occupant(addresses.node, why)


def of_privileges(wanted: Iterable[Port]) -> Iterator[tuple[Port, Occupant]]:
    """Yields the ports that this agent is not allowed to listen on, with the remedy."""
    for port in wanted:
        is_privileged = port.number < _FIRST_UNPRIVILEGED_PORT
        if is_privileged and bind_error("127.0.0.1", port.number, port.protocol) == errno.EACCES:
            why = (
                "only root may listen on it. Publish a port above 1023, or allow this one "
                f"with `sudo sysctl net.ipv4.ip_unprivileged_port_start={port.number}`"
            )
            yield port, Occupant(_EVERY_ADDRESS, why)
