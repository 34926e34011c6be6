"""Reads what it takes to find the pod and the port for `[SCHEME:]NAME[:PORT]`."""

import random
from typing import cast

from orchestra.base.errors import NotFound, Unavailable
from orchestra.client.client import Client
from orchestra.objects.kinds import ENDPOINT_SLICE, POD, SERVICE
from orchestra.objects.network.proxy_targets import (
    SERVICE_NAME,
    Target,
    declared_port,
    parse_target,
    port_of_pod,
    ready_places,
)
from orchestra.pb import core, discovery

__all__ = ["Target", "parse_target", "pod_port", "service_endpoint"]


async def pod_port(client: Client, namespace: str, target: Target) -> int:
    """Returns the number of the pod's port that the target names. Raises: ApiError."""
    return target.number or port_of_pod(cast(core.Pod, await client.get(POD, namespace, target.name)), target)


async def service_endpoint(client: Client, namespace: str, target: Target) -> tuple[str, int]:
    """The name and the port of one of the Service's ready pods. Raises: ApiError."""
    service = cast(core.Service, await client.get(SERVICE, namespace, target.name))
    slices = await client.list(ENDPOINT_SLICE, namespace, labels=f"{SERVICE_NAME}={target.name}")
    places = ready_places(service, cast(list[discovery.EndpointSlice], slices.items), target)
    random.shuffle(places)
    for name, number in places:
        try:
            return name, declared_port(cast(core.Pod, await client.get(POD, namespace, name)), number)
        except NotFound:
            continue
    raise Unavailable(f'no endpoints available for service "{target.name}": it has no ready pod')
