"""Environment variables for Services, such as WEB_SERVICE_HOST, named as in Kubernetes.

Their values are the cluster IP and the Service's ports. On a node without a pod network they are the node's
address and the node ports. Other Services have their loopback address there, as have those with
externalTrafficPolicy Local, whose node ports may not answer on this node.

Source: Kubernetes, pkg/kubelet/envvars.
"""

from collections.abc import Callable, Iterable, Sequence
from typing import Protocol

from orchestra.base.addresses import host_port
from orchestra.pb import core
from orchestra_agent.pod_model.spec.environment import variable_name

# Each has seven variables, and the kernel starts no program with more than 2 MiB of them.
SERVICES_MAX = 1000


class ListenAddress(Protocol):
    """The address and port at which the userspace proxy listens for one port of a Service."""

    @property
    def host(self) -> str: ...

    @property
    def port(self) -> int: ...


# Tells where the ports of a Service answer on loopback.
Places = Callable[[core.Service], Sequence[tuple[ListenAddress, core.ServicePort]]]


def no_places(service: core.Service) -> Sequence[tuple[ListenAddress, core.ServicePort]]:
    """The Places of a node without loopback addresses for Services."""
    return ()


def cluster_ip_variables(services: Iterable[core.Service]) -> dict[str, str]:
    """The variables on a node with a pod network."""
    found: dict[str, str] = {}
    for service in _first(services):
        if service.spec.clusterIP not in ("", "None"):
            found |= _variables(service, service.spec.clusterIP, [(p, p.port) for p in service.spec.ports])
    return found


def service_variables(
    services: Iterable[core.Service], address: str, places: Places = no_places
) -> dict[str, str]:
    """The variables on a node without a pod network. address: the node's."""
    found: dict[str, str] = {}
    for service in _first(services):
        ports = [port for port in service.spec.ports if port.nodePort and (port.protocol or "TCP") == "TCP"]
        if ports and service.spec.externalTrafficPolicy != "Local":
            found |= _variables(service, address, [(port, port.nodePort) for port in ports])
        elif told := places(service):
            found |= _variables(service, told[0][0].host, [(port, place.port) for place, port in told])
    return found


def _first(services: Iterable[core.Service]) -> list[core.Service]:
    return sorted(services, key=lambda service: service.metadata.name)[:SERVICES_MAX]


def _variables(service: core.Service, host: str, ports: list[tuple[core.ServicePort, int]]) -> dict[str, str]:
    """Returns the variables of one Service. `ports` pairs each port with the number at which it answers."""
    name = variable_name("", service.metadata.name)
    found = {}
    for port, number in ports:
        protocol = port.protocol or "TCP"
        url = f"{protocol.lower()}://{host_port(host, number)}"
        found[f"{name}_SERVICE_HOST"] = host
        found.setdefault(f"{name}_SERVICE_PORT", str(number))
        if port.name:
            found[variable_name(f"{name}_SERVICE_PORT_", port.name)] = str(number)
        # Docker's link variables.
        found.setdefault(f"{name}_PORT", url)
        prefix = f"{name}_PORT_{port.port}_{protocol}"
        found[prefix] = url
        found[f"{prefix}_PROTO"] = protocol.lower()
        found[f"{prefix}_PORT"] = str(number)
        found[f"{prefix}_ADDR"] = host
    return found
