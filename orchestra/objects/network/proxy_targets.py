"""Resolves a target `[SCHEME:]NAME[:PORT]` to a pod and a port, as Kubernetes' proxy subresource does.

NAME is a pod or a Service.
"""

from collections.abc import Callable, Iterable
from typing import Final, NamedTuple

from orchestra.base.errors import BadRequest
from orchestra.objects.network.endpoint_conditions import is_ready
from orchestra.pb import core, discovery

# The label by which an EndpointSlice names its Service.
SERVICE_NAME_LABEL: Final = "kubernetes.io/service-name"


class Target(NamedTuple):
    """The parsed form of `[SCHEME:]NAME[:PORT]`."""

    scheme: str
    name: str
    # The port's name or number, or "" if none was given.
    port: str

    @property
    def number(self) -> int:
        """The port's number, or 0 if the port is a name, missing, or above 65535."""
        is_number = self.port.isdecimal() and len(self.port) <= 5 and int(self.port) < 65536
        return int(self.port) if is_number else 0


class ServiceEndpoint(NamedTuple):
    """The address and port of one endpoint of a Service."""

    # An IP address or a DNS name.
    address: str
    port: int
    # The name of the pod, which is in the Service's namespace, or "" if the endpoint refers to no such pod.
    pod: str = ""


def parse_target(text: str) -> Target:
    """Parses `[SCHEME:]NAME[:PORT]`. The scheme defaults to http. Raises: BadRequest."""
    match text.split(":"):
        case [name] if name:
            return Target("http", name, "")
        case [name, port] if name:
            return Target("http", name, port)
        case ["" | "http" | "https" as scheme, name, port] if name:
            return Target(scheme or "http", name, port)
    raise BadRequest(f'expected NAME, NAME:PORT, http:NAME:[PORT] or https:NAME:[PORT], got "{text[:99]}"')


def port_of_pod(pod: core.Pod, target: Target) -> int:
    """Returns the number of the pod's port that the target names. Raises: BadRequest.

    If the target names none, this is the first TCP port that the pod declares, or else the scheme's default.
    """
    if target.number:
        return target.number
    for container in (*pod.spec.containers, *pod.spec.initContainers):
        for port in container.ports:
            if port.protocol == "TCP" and target.port in ("", port.name):
                return port.containerPort
    if target.port:
        raise BadRequest(f'pod {target.name} has no TCP port "{target.port[:99]}"')
    return 443 if target.scheme == "https" else 80


def ready_pod_ports(
    service: core.Service, slices: Iterable[discovery.EndpointSlice], target: Target
) -> list[tuple[str, int]]:
    """Returns (pod name, port number) for each ready pod behind the Service port that `target` names.

    Raises: BadRequest unless the target selects exactly one TCP port of the Service.
    """
    ports = [port for port in service.spec.ports if port.protocol == "TCP"]
    chosen = [port for port in ports if target.port in ("", port.name, str(port.port))]
    if len(chosen) != 1:
        port_names = ", ".join(port.name or str(port.port) for port in ports) or "none"
        raise BadRequest(f"name a TCP port of the service, as {target.name}:PORT (it has: {port_names})")
    return [(each.pod, each.port) for each in ready_endpoints(service, slices, chosen[0].name) if each.pod]


def ready_endpoints(
    service: core.Service,
    slices: Iterable[discovery.EndpointSlice],
    port_name: str,
    is_usable: Callable[[discovery.Endpoint], bool] = is_ready,
) -> list[ServiceEndpoint]:
    """Returns the usable endpoints of the Service's port with this name.

    A dual-stack pod is listed only once, with its address of the Service's primary IP family.
    """
    # A targetRef without a namespace refers to the Service's own.
    namespaces = ("", service.metadata.namespace)
    # The key is the pod's name (or else the address) and the port.
    found = dict[tuple[str, int], ServiceEndpoint]()
    primary_family_first = sorted(slices, key=lambda each: [each.addressType] != service.spec.ipFamilies[:1])
    for slice_ in primary_family_first:
        for port in (each.port for each in slice_.ports if each.name == port_name and each.port):
            for endpoint in slice_.endpoints:
                if endpoint.addresses and is_usable(endpoint):
                    address = endpoint.addresses[0]
                    reference = endpoint.targetRef
                    pod = (
                        reference.name
                        if reference.kind == "Pod" and reference.namespace in namespaces
                        else ""
                    )
                    found.setdefault((pod or address, port), ServiceEndpoint(address, port, pod))
    return list(found.values())


def declared_port(pod: core.Pod, slice_port: int) -> int:
    """Translates the port number in an EndpointSlice back to the containerPort that the pod declares.

    Unlike in Kubernetes, the two can differ. Some Orchestra nodes run all pods in the host's network
    namespace, and may assign a container another port than the declared one. The slice lists the assigned
    port. Orchestra's extra field `ports` in the container's status has both; the assigned one is `hostPort`.
    """
    statuses = (*pod.status.containerStatuses, *pod.status.initContainerStatuses)
    declared = {port.hostPort: port.containerPort for status in statuses for port in status.ports}
    return declared.get(slice_port, slice_port)
