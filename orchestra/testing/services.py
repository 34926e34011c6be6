"""Finds the ways from the test's process to a Service."""

import asyncio
import socket
import zlib
from collections.abc import Callable, Sequence
from typing import Final

from orchestra.base.errors import AlreadyExists, NotFound
from orchestra.client import Client
from orchestra.client.probing import error_phrase
from orchestra.objects.kinds import SERVICE
from orchestra.pb import core
from orchestra.testing.errors import ClusterError
from orchestra.testing.machines.machine import Machine
from orchestra.testing.relays import Way, Ways, connect

# What a Service's name may have before the suffix of its twin.
_NAME_CHARS: Final = 48
# How long the nodes may take to serve a new Service.
_SERVED_SECONDS: Final = 30.0
_POLL_SECONDS: Final = 0.02


def choose_port(
    service: core.Service, pods: Sequence[core.Pod], wanted: int | str | None
) -> core.ServicePort:
    """Returns the TCP port with this number or name, by default the first. Raises: ClusterError.

    A headless Service without ports, such as that of a Compose service, leads to any port of its `pods`.
    """
    ports = [each for each in service.spec.ports if each.protocol == "TCP"]
    if service.spec.clusterIP == "None" and not service.spec.ports:
        declared = (port for pod in pods for container in pod.spec.containers for port in container.ports)
        names = {port.containerPort: port.name for port in declared if port.protocol == "TCP"}
        for number, port_name in ({wanted: ""} if isinstance(wanted, int) else names).items():
            ports.append(core.ServicePort(name=port_name, port=number))
            ports[-1].targetPort.intVal = number
        if not ports:
            raise ClusterError(f"service/{service.metadata.name} declares no port: give the port's number")
    for port in ports:
        if wanted in (None, port.port, port.name):
            return port
    name = f"service/{service.metadata.name}"
    if not ports:
        raise ClusterError(f"{name} has no TCP port")
    raise ClusterError(f"{name} has no TCP port {wanted}, only {', '.join(str(each.port) for each in ports)}")


def twin_of(service: core.Service, port: core.ServicePort, service_type: str) -> core.Service:
    """Returns a Service of another type for the same pods, which is deleted with the original."""
    name = service.metadata.name
    if not service.spec.selector:
        raise ClusterError(f"service/{name} has no selector, so the test cannot reach it")
    twin = core.Service()
    checksum = zlib.crc32(f"{service.metadata.uid}:{port.port}".encode())
    twin.metadata.name = f"{name[:_NAME_CHARS]}-test-{checksum:08x}"
    twin.metadata.namespace = service.metadata.namespace
    twin.metadata.ownerReferences.add(apiVersion="v1", kind="Service", name=name, uid=service.metadata.uid)
    twin.spec.type = service_type
    twin.spec.selector.update(service.spec.selector)
    twin.spec.publishNotReadyAddresses = service.spec.publishNotReadyAddresses
    twin.spec.ports.add(port=port.port, targetPort=port.targetPort)
    return twin


async def find_service(client: Client, namespace: str, name: str) -> core.Service:
    """Returns a Service. Raises: ClusterError, which lists the existing ones."""
    try:
        return await client.get(SERVICE, namespace, name)
    except NotFound:
        known = [each.metadata for each in (await client.list(SERVICE)).items]
    problem = f"the namespace {namespace} has no Service {name}"
    for other in known:
        if other.name == name:
            raise ClusterError(f'{problem}, but {other.namespace} has: pass namespace="{other.namespace}"')
    names = ", ".join(each.name for each in known if each.namespace == namespace)
    raise ClusterError(f"{problem}, only: {names}" if names else problem)


async def ways_to(
    client: Client,
    service: core.Service,
    port: core.ServicePort,
    nodes: Callable[[], Sequence[Machine]],
    *,
    is_isolated: bool,
) -> Ways:
    """An isolated node reaches the cluster IP. Other nodes serve only node ports to the host's programs.

    A Service without that address gets a twin.
    """
    has_cluster_ip = service.spec.clusterIP not in ("", "None")
    has_node_port = port.nodePort and service.spec.externalTrafficPolicy != "Local"
    if not (has_cluster_ip if is_isolated else has_node_port):
        twin = twin_of(service, port, "ClusterIP" if is_isolated else "NodePort")
        try:
            service = await client.create(twin)
        except AlreadyExists:
            service = await client.get(SERVICE, twin.metadata.namespace, twin.metadata.name)
        port = service.spec.ports[0]
    if is_isolated:
        return lambda: [
            Way(each.name, each.open_socket, (service.spec.clusterIP, port.port)) for each in nodes()
        ]
    return lambda: [Way(each.name, socket.socket, (each.address, port.nodePort)) for each in nodes()]


async def wait_until_served(name: str, ways: Ways) -> None:
    """Waits until a Service accepts a connection, so that the test's first request does not fail.

    Raises: ClusterError.
    """
    why = "timed out"
    # A node drops the first SYN for a Service that it does not know yet, and TCP would wait a second.
    patience = _POLL_SECONDS
    try:
        async with asyncio.timeout(_SERVED_SECONDS):
            while True:
                try:
                    async with asyncio.timeout(patience):
                        _, connection = await connect(ways())
                except TimeoutError:
                    patience *= 2
                except OSError as error:
                    why = error_phrase(error)
                    await asyncio.sleep(_POLL_SECONDS)
                else:
                    connection.close()
                    return
    except TimeoutError:
        raise ClusterError(f"service/{name} accepts no connection in {_SERVED_SECONDS:g} s: {why}") from None
