"""Finds the pod and the port for `[SCHEME:]NAME[:PORT]`, as Kubernetes' proxy subresource does."""

import random
from typing import NamedTuple, cast

from orchestra.base.errors import BadRequest, NotFound, Unavailable
from orchestra.client.client import Client
from orchestra.objects.kinds import ENDPOINT_SLICE, POD, SERVICE
from orchestra.pb import core, discovery


class Target(NamedTuple):
    """The parsed form of `[SCHEME:]NAME[:PORT]`."""

    scheme: str
    name: str
    # The port's name or number, or "" if none was given.
    port: str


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


async def pod_port(client: Client, namespace: str, target: Target) -> int:
    """Returns the number of the pod's port that the target names. Raises: ApiError.

    If the target names none, this is the first TCP port that the pod declares, or else the scheme's default.
    """
    if target.port.isdecimal() and len(target.port) <= 5 and 0 < int(target.port) < 65536:
        return int(target.port)
    pod = cast(core.Pod, await client.get(POD, namespace, target.name))
    for container in (*pod.spec.containers, *pod.spec.initContainers):
        for port in container.ports:
            if port.protocol == "TCP" and target.port in ("", port.name):
                return port.containerPort
    if target.port:
        raise BadRequest(f'pod {target.name} has no TCP port "{target.port[:99]}"')
    return 443 if target.scheme == "https" else 80


async def service_endpoint(client: Client, namespace: str, target: Target) -> tuple[str, int]:
    """The name and the port of one of the Service's ready pods. Raises: ApiError."""
    service = cast(core.Service, await client.get(SERVICE, namespace, target.name))
    ports = [port for port in service.spec.ports if port.protocol == "TCP"]
    chosen = [port for port in ports if target.port in ("", port.name, str(port.port))]
    if len(chosen) != 1:
        known = ", ".join(port.name or str(port.port) for port in ports) or "none"
        raise BadRequest(f"name a TCP port of the service, as {target.name}:PORT (it has: {known})")
    slices = await client.list(ENDPOINT_SLICE, namespace, labels=f"kubernetes.io/service-name={target.name}")
    places = [
        (endpoint.targetRef.name, port.port)
        for slice_ in cast(list[discovery.EndpointSlice], slices.items)
        for port in slice_.ports
        if port.name == chosen[0].name
        for endpoint in slice_.endpoints
        if endpoint.targetRef.kind == "Pod" and endpoint.targetRef.namespace in ("", namespace)
        if endpoint.conditions.ready or not endpoint.conditions.HasField("ready")
    ]
    random.shuffle(places)
    for name, number in places:
        try:
            pod = cast(core.Pod, await client.get(POD, namespace, name))
        except NotFound:
            continue
        # A slice has the port that the program listens on. A stream takes the one that the pod declares.
        statuses = (*pod.status.containerStatuses, *pod.status.initContainerStatuses)
        declared = {port.hostPort: port.containerPort for status in statuses for port in status.ports}
        return name, declared.get(number, number)
    raise Unavailable(f'no endpoints available for service "{target.name}": it has no ready pod')
