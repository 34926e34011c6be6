"""Reads what it takes to find the pod and the port for `[SCHEME:]NAME[:PORT]`."""

import random
from contextlib import AsyncExitStack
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
from orchestra.objects.workloads.scale_to_zero import wakes
from orchestra.pb import core, discovery

__all__ = ["Target", "keep_awake", "parse_target", "pod_port", "service_endpoint"]


async def pod_port(client: Client, namespace: str, target: Target) -> int:
    """Returns the number of the pod's port that the target names. Raises: ApiError."""
    return target.number or port_of_pod(cast(core.Pod, await client.get(POD, namespace, target.name)), target)


async def service_slices(client: Client, namespace: str, name: str) -> list[discovery.EndpointSlice]:
    """Returns the EndpointSlices of a Service. Raises: ApiError."""
    found = await client.list(ENDPOINT_SLICE, namespace, labels=f"{SERVICE_NAME}={name}")
    return found.items


async def keep_awake(client: Client, namespace: str, name: str, stack: AsyncExitStack) -> None:
    """Wakes a Service whose pods may sleep, and keeps it awake until the stack closes. Raises: ApiError."""
    if wakes(await service_slices(client, namespace, name)):
        await stack.enter_async_context(client.use_service(namespace, name))


async def service_endpoint(client: Client, namespace: str, target: Target) -> tuple[str, int]:
    """The name and the port of one of the Service's ready pods. Raises: ApiError."""
    service = cast(core.Service, await client.get(SERVICE, namespace, target.name))
    places = ready_places(service, await service_slices(client, namespace, target.name), target)
    random.shuffle(places)
    for name, number in places:
        try:
            return name, declared_port(cast(core.Pod, await client.get(POD, namespace, name)), number)
        except NotFound:
            continue
    raise Unavailable(f'no endpoints available for service "{target.name}": it has no ready pod')
