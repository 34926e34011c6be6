"""Computes the environment variables for Services, such as WEB_SERVICE_HOST, named as in Kubernetes.

Normally the values are the Service's cluster IP and ports.

On a node without a pod network, cluster IPs do not work, and the agent proxies Services in user space. The
values are then the node's address and the Service's node ports. Two kinds of Services use a loopback address
of the proxy instead: those without node ports, and those with externalTrafficPolicy Local, whose node ports
may not answer on this node.

Source: Kubernetes, pkg/kubelet/envvars.
"""

from collections.abc import Callable, Iterable, Sequence
from typing import Protocol

from orchestra.base.addresses import host_port
from orchestra.pb import core
from orchestra_agent.pod_model.spec.environment import variable_name

# Only this many Services, the first by name, get variables. Each has at least seven, and the kernel limits a
# program's environment to 2 MiB.
SERVICES_MAX = 1000


class ListenAddress(Protocol):
    """The address and port at which the userspace proxy listens for one port of a Service."""

    @property
    def host(self) -> str: ...

    @property
    def port(self) -> int: ...


# Returns the loopback address and port at which the proxy listens for each port of a Service.
LoopbackLookup = Callable[[core.Service], Sequence[tuple[ListenAddress, core.ServicePort]]]


def no_loopback_addresses(service: core.Service) -> Sequence[tuple[ListenAddress, core.ServicePort]]:
    """The LoopbackLookup of a node that has no loopback addresses for Services."""
    return ()


def cluster_ip_variables(services: Iterable[core.Service]) -> dict[str, str]:
    """Returns the variables for a pod that can reach cluster IPs."""
    variables: dict[str, str] = {}
    for service in _sorted_and_capped(services):
        if service.spec.clusterIP not in ("", "None"):
            variables |= _variables_of_service(
                service, service.spec.clusterIP, [(p, p.port) for p in service.spec.ports]
            )
    return variables


def service_variables(
    services: Iterable[core.Service], address: str, loopback_lookup: LoopbackLookup = no_loopback_addresses
) -> dict[str, str]:
    """Returns the variables for a pod that cannot reach cluster IPs. `address` is the node's IP address."""
    variables: dict[str, str] = {}
    for service in _sorted_and_capped(services):
        ports = [port for port in service.spec.ports if port.nodePort and (port.protocol or "TCP") == "TCP"]
        if ports and service.spec.externalTrafficPolicy != "Local":
            variables |= _variables_of_service(service, address, [(port, port.nodePort) for port in ports])
        elif listeners := loopback_lookup(service):
            first_listener, _ = listeners[0]
            numbered_ports = [(port, listener.port) for listener, port in listeners]
            variables |= _variables_of_service(service, first_listener.host, numbered_ports)
    return variables


def _sorted_and_capped(services: Iterable[core.Service]) -> list[core.Service]:
    return sorted(services, key=lambda service: service.metadata.name)[:SERVICES_MAX]


def _variables_of_service(
    service: core.Service, host: str, ports: list[tuple[core.ServicePort, int]]
) -> dict[str, str]:
    """Returns the variables of one Service. `ports` pairs each of its ports with the number to connect to."""
    name = variable_name(prefix="", name=service.metadata.name)
    variables = {}
    for port, number in ports:
        protocol = port.protocol or "TCP"
        url = f"{protocol.lower()}://{host_port(host, number)}"
        variables[f"{name}_SERVICE_HOST"] = host
        variables.setdefault(f"{name}_SERVICE_PORT", str(number))
        if port.name:
            variables[variable_name(f"{name}_SERVICE_PORT_", port.name)] = str(number)
        # Docker's link variables.
        variables.setdefault(f"{name}_PORT", url)
        prefix = f"{name}_PORT_{port.port}_{protocol}"
        variables[prefix] = url
        variables[f"{prefix}_PROTO"] = protocol.lower()
        variables[f"{prefix}_PORT"] = str(number)
        variables[f"{prefix}_ADDR"] = host
    return variables
