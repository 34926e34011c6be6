"""Reserves a port of the node for each port that a pod's containers declare.

If the manifest sets a hostPort, exactly that port is reserved. For a pod with its own IP address, the caller
passes only ports with a hostPort. For a pod in the node's network namespace, the agent chooses a free port
for every other declared port, and tells the program through its PORT variable. Several nodes, each with its
own agent, may share one machine and its ports.

Some programs are assumed to listen only on their containerPort (`hardcoded_port`), so the agent tries that
port first for them.
"""

from collections.abc import Iterable, Mapping, Sequence

from orchestra.pb import core
from orchestra_agent.network.fallback.loopback_block import ask_agents_to_free_port
from orchestra_agent.network.pod_network.host_ports import (
    HostPortTaken,
    HostPortTerminating,
    NoFreePort,
    PortReservations,
)
from orchestra_agent.network.services.endpoints import ProxyPort
from orchestra_agent.pod_model.spec.environment import HostPort, hardcoded_port

# The ports of each container, by the container's name.
Ports = Mapping[str, Sequence[HostPort]]


async def free_required_ports(containers: Iterable[core.Container], address: str) -> None:
    """Makes the Service proxies on this machine close these containers' hostPorts and hardcoded ports.

    If a node's pods have no IP addresses of their own, its agent runs a userspace proxy that listens for each
    Service on a loopback address. While the proxy listens on a port, no container can bind the same port at
    0.0.0.0. `address` is the node's IP address.
    """
    for container in containers:
        for port in container.ports:
            if number := port.hostPort or hardcoded_port(container, port):
                await ask_agents_to_free_port(
                    ProxyPort(number, port.protocol or "TCP", port.hostIP or address)
                )


async def reserve_ports(
    containers: Sequence[core.Container],
    reservations: PortReservations,
    address: str,
    previous_status: core.PodStatus | None = None,
) -> dict[str, list[HostPort]]:
    """Reserves the containers' ports, and returns them by container name.

    If a terminating pod still has one of the hostPorts, this waits until it is free. `address` is the node's
    IP address. `previous_status` is the pod's status from before a reboot. The pod gets the same ports again
    if they are free, because other nodes send Service traffic to the old ports until they learn of new ones.
    Raises: HostPortTaken, NoFreePort, OSError; nothing is reserved then.
    """
    while True:
        try:
            return _reserve(
                containers, reservations, address, _ports_in_status(previous_status or core.PodStatus())
            )
        except HostPortTerminating:
            await reservations.wait_for_host_port_removal()


def _ports_in_status(status: core.PodStatus) -> dict[tuple[str, int, str], int]:
    """Returns the node's ports that a status lists, by (container name, containerPort, protocol).

    Unlike in Kubernetes, a container's status has `ports`, where `hostPort` is the port that it was given.
    """
    return {
        (container.name, port.containerPort, port.protocol or "TCP"): port.hostPort
        for container in (*status.initContainerStatuses, *status.containerStatuses)
        for port in container.ports
    }


def _reserve(
    containers: Iterable[core.Container],
    reservations: PortReservations,
    address: str,
    previous: Mapping[tuple[str, int, str], int],
) -> dict[str, list[HostPort]]:
    reserved: dict[str, list[HostPort]] = {}
    try:
        for container in containers:
            container_ports = reserved[container.name] = []
            for port in container.ports:
                protocol = port.protocol or "TCP"
                if port.hostPort:
                    reservations.add_host_port(port.hostIP, port.hostPort, protocol)
                wanted = hardcoded_port(container, port) or previous.get(
                    (container.name, port.containerPort, protocol), 0
                )
                number = port.hostPort or reservations.reserve(address, protocol, wanted)
                container_ports.append(
                    HostPort(
                        port.name,
                        port.containerPort,
                        number,
                        protocol,
                        port.hostIP,
                        fixed=bool(port.hostPort),
                    )
                )
    except (HostPortTaken, NoFreePort, OSError):
        release_ports(reserved, reservations)
        raise
    return reserved


def reclaim_ports(ports: Ports, reservations: PortReservations) -> None:
    """Reserves the ports of a running pod again, after the agent has restarted.

    The pod already listens on them, so conflicts are ignored.
    """
    for port in (port for container_ports in ports.values() for port in container_ports):
        if port.fixed:
            reservations.add_host_port(port.host, port.host_port, port.protocol, running=True)
        else:
            reservations.try_reserve(port.host_port)


def mark_ports_terminating(ports: Ports, reservations: PortReservations) -> None:
    """Marks the hostPorts of a terminating pod, so that a new pod waits for them instead of failing."""
    for port in (port for container_ports in ports.values() for port in container_ports):
        if port.fixed:
            reservations.mark_host_port_terminating(port.host, port.host_port, port.protocol)


def release_ports(ports: Ports, reservations: PortReservations) -> None:
    """Releases the ports, so that other pods can reserve them."""
    for port in (port for container_ports in ports.values() for port in container_ports):
        if port.fixed:
            reservations.remove_host_port(port.host, port.host_port, port.protocol)
        else:
            reservations.release(port.host_port)
