"""The address ranges that are in use on this machine: by its routes, and by the clusters that run on it."""

import asyncio
import errno
import os
import re
import socket
import struct
from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager
from ipaddress import IPv4Network, IPv6Network, ip_network
from typing import Final, NamedTuple

from orchestra.base.system.local_sockets import proc_net_lines
from orchestra.objects.network.ranges import Network
from orchestra.objects.validation.addresses import cidr_problem

# Source: linux/route.h.
_GATEWAY = 0x2
_REJECT = 0x200
# The shortest prefix that counts as a network, by IP version. A wider route is a default route, or one of the
# two halves of it that a VPN sets.
_PREFIX_MIN: Final = {4: 8, 6: 16}
_SOCKET: Final = "orchestra-range"
_TURN_TRIES = 200
_TURN_SECONDS = 0.01


class Route(NamedTuple):
    """A network that this machine has a route to."""

    network: Network
    device: str
    # Whether the network is reached without a gateway.
    is_direct: bool = True

    @property
    def is_agents(self) -> bool:
        """Whether it leads to a device that an agent has made."""
        return self.device.startswith("orch")


def routes() -> list[Route]:
    """The machine's routes, without default routes and those that lead nowhere."""
    return [each for each in _all_routes() if each.network.prefixlen >= _PREFIX_MIN[each.network.version]]


def uplink_networks() -> list[Network]:
    """The networks on the devices that have a default route."""
    devices = {each.device for each in _all_routes() if not each.network.prefixlen}
    return [each.network for each in routes() if each.is_direct and each.device in devices]


def _all_routes() -> list[Route]:
    found: list[tuple[Network, str, str]] = []
    for fields in [line.split() for line in proc_net_lines("route")][1:]:
        address = struct.pack("=I", int(fields[1], 16))
        length = int(fields[7], 16).bit_count()
        found.append((IPv4Network((address, length), strict=False), fields[0], fields[3]))
    for fields in map(str.split, proc_net_lines("ipv6_route")):
        found.append(
            (IPv6Network((int(fields[0], 16), int(fields[1], 16)), strict=False), fields[-1], fields[8])
        )
    return [
        Route(network, device, not int(flags, 16) & _GATEWAY)
        for network, device, flags in found
        if device != "*" and not int(flags, 16) & _REJECT
    ]


class Reservations:
    """Shows other clusters' masters which ranges this one uses.

    Each range is the name of an abstract Unix socket. Those belong to a network namespace, as routes do, and
    go with their process.
    """

    def __init__(self) -> None:
        self._sockets: list[socket.socket] = []

    def hold(self, cluster: str, networks: Iterable[Network]) -> None:
        """Replaces the ranges that this master reserves.

        `cluster` is a name of up to 16 letters and digits that all masters of the cluster share.
        """
        before, self._sockets = self._sockets, []
        for network in networks:
            self._sockets.append(socket.socket(socket.AF_UNIX))
            self._sockets[-1].bind(f"\0{_SOCKET},{network},{cluster},{os.urandom(8).hex()}")
        for each in before:
            each.close()

    def close(self) -> None:
        """Releases all ranges."""
        self.hold("", ())


def reserved() -> set[tuple[Network, str]]:
    """The ranges that masters on this machine hold, each with its cluster."""
    found = re.findall(rf" @{_SOCKET},([0-9a-f.:/]+),(\w+),", "".join(proc_net_lines("unix")))
    return {(ip_network(text, strict=False), cluster) for text, cluster in found if not cidr_problem(text)}


@asynccontextmanager
async def turn_to_choose() -> AsyncIterator[None]:
    """Holds a machine-wide lock for the block, so that one master at a time chooses its ranges.

    Bound: it goes ahead without the lock after 2 s, because any user can hold it.
    """
    with socket.socket(socket.AF_UNIX) as lock:
        for _ in range(_TURN_TRIES):
            try:
                lock.bind(f"\0{_SOCKET}")
                break
            except OSError as error:
                if error.errno != errno.EADDRINUSE:
                    raise
            await asyncio.sleep(_TURN_SECONDS)
        yield
