"""Keeps hostPorts away from the programs that serve the machine itself on loopback.

A hostPort is on every address of the machine. The rules take a packet before any socket does, so a pod would
get the clients of a local resolver or database that has the same port.
"""

import asyncio
import contextlib
from collections.abc import Iterable
from ipaddress import IPv4Address
from typing import Final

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
_LOOK_AGAIN_S: Final = 10.0
_LOCALHOST: Final = IPv4Address("127.0.0.1")


class LoopbackExemptions:
    """Tells the rules to spare each loopback address at which a program listens on a hostPort's number."""

    def __init__(self, rules: KernelServices) -> None:
        self._rules = rules
        # The protocols and numbers of the hostPorts, by the uid of their pod.
        self._ports: dict[str, set[tuple[int, int]]] = {}
        self._spared: dict[NatFrontend, NatTarget] = {}
        self._changed = asyncio.Event()

    def set_host_ports(self, uid: str, ports: Iterable[core.ContainerPort]) -> None:
        """Replaces the hostPorts of a pod."""
        self._ports.pop(uid, None)
        if numbers := {(PROTOCOL_NUMBERS[each.protocol], each.hostPort) for each in ports}:
            self._ports[uid] = numbers
            self._changed.set()

    async def run(self) -> None:
        """Calls `scan` regularly while pods have hostPorts, until it is cancelled."""
        while True:
            self._changed.clear()
            await self.scan()
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(self._changed.wait(), _LOOK_AGAIN_S if self._ports else None)

    async def scan(self) -> None:
        """Finds the programs. They are spared from the rules' next `sync` on."""
        sockets = await asyncio.to_thread(listening_sockets) if self._ports else ()
        published = {port for ports in self._ports.values() for port in ports}
        spared = {
            each: NatTarget(Rank.EXEMPT)
            for each in filter(None, map(_on_loopback, sockets))
            if (each.protocol, each.port) in published
        }
        if spared != self._spared:
            self._spared = spared
            self._rules.set_extra_frontends("loopback", lambda layout: spared if layout.family(4) else {})


def _on_loopback(listening: ListeningSocket) -> NatFrontend | None:
    """Returns where the machine's own clients reach a socket. IPv6's loopback never has a hostPort."""
    ip = _LOCALHOST if listening.listens_on(str(_LOCALHOST)) else parse_ip(listening.address)
    if ip is None or ip.version != 4 or not ip.is_loopback:
        return None
    return NatFrontend(ip, PROTOCOL_NUMBERS[listening.protocol], listening.port)
