"""Resolves the target of a proxy request, `[SCHEME:]NAME[:PORT]`, to a pod and a port number."""

import random
from contextlib import AsyncExitStack

from orchestra.base.errors import NotFound, Unavailable
from orchestra.client.client import Client
from orchestra.objects.kinds import ENDPOINT_SLICE, POD, SERVICE
from orchestra.objects.network.proxy_targets import (
    SERVICE_NAME_LABEL,
    Target,
    declared_port,
    port_of_pod,
    ready_pod_ports,
)
from orchestra.objects.workloads.scale_to_zero import service_may_sleep
from orchestra.pb import discovery


async def pod_port(client: Client, namespace: str, target: Target) -> int:
    """Returns the number of the pod's port that the target names. Raises: ApiError."""
    # `target.number` is 0 if the port is given by name, or not at all.
    return target.number or port_of_pod(await client.get(POD, namespace, target.name), target)


async def service_slices(client: Client, namespace: str, name: str) -> list[discovery.EndpointSlice]:
    """Returns the EndpointSlices of a Service. Raises: ApiError."""
    found = await client.list(ENDPOINT_SLICE, namespace, labels=f"{SERVICE_NAME_LABEL}={name}")
    return found.items


async def keep_awake(client: Client, namespace: str, name: str, stack: AsyncExitStack) -> None:
    """If the Service's workload can scale to zero, scales it up and keeps it up until `stack` closes.

    Raises: ApiError.
    """
    if service_may_sleep(await service_slices(client, namespace, name)):
        await stack.enter_async_context(client.use_service(namespace, name))


async def service_endpoint(client: Client, namespace: str, target: Target) -> tuple[str, int]:
    """Returns the name and the containerPort of a random ready pod of the Service. Raises: ApiError."""
    service = await client.get(SERVICE, namespace, target.name)
    endpoints = ready_pod_ports(service, await service_slices(client, namespace, target.name), target)
    random.shuffle(endpoints)
    for name, number in endpoints:
        try:
            # Unlike in Kubernetes, an EndpointSlice may list a host port that the node has assigned to the
            # pod. A port-forward needs the containerPort, so `declared_port` translates the number back.
            return name, declared_port(await client.get(POD, namespace, name), number)
        except NotFound:
            continue
    raise Unavailable(f'no endpoints available for service "{target.name}": it has no ready pod')
