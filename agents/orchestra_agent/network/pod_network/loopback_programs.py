"""Keeps a pod's hostPort from intercepting the traffic of a program that listens on the machine's loopback.

A hostPort applies to every address of the machine, and the nftables rules see a packet before any socket
does. So a pod would get the clients of a local resolver or database that has the same port number. This
module finds such programs, and has the nftables rules skip the DNAT for their loopback address and port.
"""

import asyncio
from collections.abc import Iterable
from ipaddress import IPv4Address
from typing import Final

from orchestra.aio.waiting import wait_until_set
from orchestra.pb import core
from orchestra_agent.network.kernel.netstat import ListeningSocket, listening_sockets
from orchestra_agent.network.netfilter.kernel_services import KernelServices
from orchestra_agent.network.services.frontends import (
    PROTOCOL_NUMBERS,
    NatFrontend,
    NatTarget,
    Rank,
    parse_ip,
)

# The sockets are polled, because the kernel has no notification for a new listening socket.
_POLL_SECONDS: Final = 10.0
_LOCALHOST: Final = IPv4Address("127.0.0.1")


class LoopbackExemptions:
    """Exempts a loopback address from the NAT rules if a program listens there on a hostPort's number."""

    def __init__(self, rules: KernelServices) -> None:
        self._rules = rules
        # The hostPorts as (protocol number, port), by the UID of their pod.
        self._host_ports: dict[str, set[tuple[int, int]]] = {}
        self._exempt: dict[NatFrontend, NatTarget] = {}
        self._host_ports_added = asyncio.Event()

    def set_host_ports(self, uid: str, ports: Iterable[core.ContainerPort]) -> None:
        """Replaces the hostPorts of a pod."""
        self._host_ports.pop(uid, None)
        if host_ports := {(PROTOCOL_NUMBERS[each.protocol], each.hostPort) for each in ports}:
            self._host_ports[uid] = host_ports
            self._host_ports_added.set()

    async def run(self) -> None:
        """Calls `scan` periodically while pods have hostPorts. Runs until it is cancelled."""
        while True:
            self._host_ports_added.clear()
            await self.scan()
            timeout = _POLL_SECONDS if self._host_ports else None
            await wait_until_set(self._host_ports_added, timeout)

    async def scan(self) -> None:
        """Updates the exemptions from the listening sockets. `rules` writes them to the kernel soon after."""
        sockets = await asyncio.to_thread(listening_sockets) if self._host_ports else ()
        published = {port for ports in self._host_ports.values() for port in ports}
        # A target with `Rank.EXEMPT` means no DNAT, and takes precedence over the target of a hostPort.
        exempt = {
            frontend: NatTarget(Rank.EXEMPT)
            for frontend in filter(None, map(_loopback_frontend, sockets))
            if (frontend.protocol, frontend.port) in published
        }
        if exempt != self._exempt:
            self._exempt = exempt
            # If pods have no IPv4 addresses, no hostPort applies to 127.0.0.0/8, so nothing needs an
            # exemption.
            self._rules.set_extra_frontends(
                name="loopback", provider=lambda layout: exempt if layout.family(version=4) else {}
            )


def _loopback_frontend(listening: ListeningSocket) -> NatFrontend | None:
    """Returns the IPv4 loopback address and the port at which a socket can be reached, if there is one.

    IPv6 needs no exemption, because hostPorts never apply to ::1.
    """
    # A socket that is bound to a wildcard address also listens on 127.0.0.1.
    ip = _LOCALHOST if listening.listens_on(str(_LOCALHOST)) else parse_ip(listening.address)
    if ip is None or ip.version != 4 or not ip.is_loopback:
        return None
    return NatFrontend(ip, PROTOCOL_NUMBERS[listening.protocol], listening.port)
