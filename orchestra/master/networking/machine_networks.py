"""Finds the address ranges that are in use on this machine: its routes, and the ranges of other clusters.

Several clusters can run on one machine, so each master publishes its cluster's ranges as `Reservations`.
"""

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

# The route flags RTF_GATEWAY and RTF_REJECT. Source: linux/route.h.
_GATEWAY = 0x2
_REJECT = 0x200
# By IP version: `routes` omits a route with a shorter prefix than this, because it leads to no particular
# network. For example, a VPN overrides the default route with 0.0.0.0/1 and 128.0.0.0/1.
_PREFIX_MIN: Final = {4: 8, 6: 16}
# The name of the abstract Unix socket that serves as a lock, and the prefix of the reservations' sockets.
_SOCKET: Final = "orchestra-range"
_LOCK_ATTEMPTS = 200
_LOCK_RETRY_SECONDS = 0.01


class KernelRoute(NamedTuple):
    """A network that this machine has a route to."""

    network: Network
    device: str
    # Whether the network is reached without a gateway.
    is_direct: bool = True

    @property
    def is_agent_route(self) -> bool:
        """Whether the agent has created the route's device, for a pod network."""
        return self.device.startswith("orch")


def routes() -> list[KernelRoute]:
    """Returns the machine's routes, except very wide ones (see _PREFIX_MIN) and reject or blackhole ones."""
    return [each for each in _all_routes() if each.network.prefixlen >= _PREFIX_MIN[each.network.version]]


def uplink_networks() -> list[Network]:
    """Returns the directly connected networks of the devices that have a default route (prefix length 0)."""
    devices = {each.device for each in _all_routes() if not each.network.prefixlen}
    return [each.network for each in routes() if each.is_direct and each.device in devices]


def _all_routes() -> list[KernelRoute]:
    # Each entry is the network, the device, and the flags in hexadecimal.
    found: list[tuple[Network, str, str]] = []
    # The first line of /proc/net/route is a header. Addresses are in the machine's byte order.
    for fields in [line.split() for line in proc_net_lines("route")][1:]:
        device, destination, _, flags, _, _, _, mask, *_ = fields
        address = struct.pack("=I", int(destination, 16))
        prefix_length = int(mask, 16).bit_count()
        found.append((IPv4Network((address, prefix_length), strict=False), device, flags))
    for fields in map(str.split, proc_net_lines("ipv6_route")):
        # The columns are: destination, prefix length, six others, flags, device.
        network6 = IPv6Network((int(fields[0], 16), int(fields[1], 16)), strict=False)
        found.append((network6, fields[-1], fields[8]))
    return [
        KernelRoute(network, device, not int(flags, 16) & _GATEWAY)
        for network, device, flags in found
        # The device "*" marks a route without a device, such as a blackhole route.
        if device != "*" and not int(flags, 16) & _REJECT
    ]


class Reservations:
    """Shows the masters of other clusters on this machine which ranges this cluster uses.

    Each range is published in the name of an abstract Unix socket. Such sockets belong to a network
    namespace, as routes do, and disappear when their process exits.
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
            # The random suffix lets several sockets, old and new or of several masters, hold the same range.
            self._sockets[-1].bind(f"\0{_SOCKET},{network},{cluster},{os.urandom(8).hex()}")
        for each in before:
            each.close()

    def close(self) -> None:
        """Releases all ranges."""
        self.hold("", ())


def reserved_ranges() -> set[tuple[Network, str]]:
    """Returns the ranges that masters on this machine have reserved, each with the name of its cluster."""
    found = re.findall(rf" @{_SOCKET},([0-9a-f.:/]+),(\w+),", "".join(proc_net_lines("unix")))
    return {(ip_network(text, strict=False), cluster) for text, cluster in found if not cidr_problem(text)}


@asynccontextmanager
async def range_choice_lock() -> AsyncIterator[None]:
    """Holds a machine-wide lock for the block, so that one master at a time chooses its ranges.

    After 2 s it goes ahead without the lock, because any local user could hold the lock indefinitely.
    """
    with socket.socket(socket.AF_UNIX) as lock:
        for _ in range(_LOCK_ATTEMPTS):
            try:
                lock.bind(f"\0{_SOCKET}")
                break
            except OSError as error:
                if error.errno != errno.EADDRINUSE:
                    raise
            await asyncio.sleep(_LOCK_RETRY_SECONDS)
        yield
