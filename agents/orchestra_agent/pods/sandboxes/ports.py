"""Reserves a host port for each port that a pod's containers declare."""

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
from orchestra_agent.pod_model.spec.environment import HostPort, fixed_port

Ports = Mapping[str, Sequence[HostPort]]


async def free_fixed_ports(containers: Iterable[core.Container], address: str) -> None:
    """Has the loopback addresses of Services leave the ports that the manifest insists on."""
    for container in containers:
        for port in container.ports:
            if number := port.hostPort or fixed_port(container, port):
                await ask_agents_to_free_port(
                    ProxyPort(number, port.protocol or "TCP", port.hostIP or address)
                )


async def reserve_ports(
    containers: Sequence[core.Container],
    reservations: PortReservations,
    address: str,
    before: core.PodStatus | None = None,
) -> dict[str, list[HostPort]]:
    """Reserves the ports, by container: the manifest's hostPort, or a free one. Waits for ending pods.

    address: the node's. before: the pod's status before a reboot. It gets the same ports again if they are
    free, because other nodes know no others until a master tells them.
    Raises: PortTaken, NoFreePort, OSError; nothing is reserved then.
    """
    while True:
        try:
            return _reserve(containers, reservations, address, _previous(before or core.PodStatus()))
        except HostPortTerminating:
            await reservations.wait_for_host_port_removal()


def _previous(status: core.PodStatus) -> dict[tuple[str, int, str], int]:
    return {
        (found.name, port.containerPort, port.protocol or "TCP"): port.hostPort
        for found in (*status.initContainerStatuses, *status.containerStatuses)
        for port in found.ports
    }


def _reserve(
    containers: Iterable[core.Container],
    reservations: PortReservations,
    address: str,
    previous: Mapping[tuple[str, int, str], int],
) -> dict[str, list[HostPort]]:
    found: dict[str, list[HostPort]] = {}
    try:
        for container in containers:
            got = found[container.name] = []
            for port in container.ports:
                protocol = port.protocol or "TCP"
                if port.hostPort:
                    reservations.add_host_port(port.hostIP, port.hostPort, protocol)
                wanted = fixed_port(container, port) or previous.get(
                    (container.name, port.containerPort, protocol), 0
                )
                number = port.hostPort or reservations.reserve(address, protocol, wanted)
                got.append(
                    HostPort(
                        port.name, port.containerPort, number, protocol, port.hostIP, bool(port.hostPort)
                    )
                )
    except (HostPortTaken, NoFreePort, OSError):
        release_ports(found, reservations)
        raise
    return found


def reclaim_ports(ports: Ports, reservations: PortReservations) -> None:
    """Reserves the ports of a running pod that the previous agent started."""
    for port in (port for found in ports.values() for port in found):
        if port.fixed:
            reservations.add_host_port(port.host, port.host_port, port.protocol, running=True)
        else:
            reservations.try_reserve(port.host_port)


def mark_claims_ending(ports: Ports, reservations: PortReservations) -> None:
    """Lets a new pod wait for the hostPorts of this one, which is ending."""
    for port in (port for found in ports.values() for port in found):
        if port.fixed:
            reservations.mark_host_port_terminating(port.host, port.host_port, port.protocol)


def release_ports(ports: Ports, reservations: PortReservations) -> None:
    """Releases the ports."""
    for port in (port for found in ports.values() for port in found):
        if port.fixed:
            reservations.remove_host_port(port.host, port.host_port, port.protocol)
        else:
            reservations.release(port.host_port)
