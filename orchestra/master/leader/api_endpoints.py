"""Finds the IP addresses of the masters, for the Service `kubernetes`."""

import asyncio
import socket
from collections.abc import Callable
from ipaddress import ip_address
from typing import Final

from orchestra.base.addresses import LOCAL_API_HOST
from orchestra.base.log import get_logger
from orchestra.master.backend import StoreBackend
from orchestra.master.networking import machine_networks
from orchestra.master.networking.cluster_ranges import MasterNetwork
from orchestra.master.settings import host_of
from orchestra.objects.validation.addresses import ip_problem

log = get_logger("master")

# How long the address of a name, or of this machine, is cached.
_KEPT_SECONDS: Final = 30.0


class MasterEndpoints:
    """Returns the IP address and the port of each live master when called. It implements ApiEndpoints.

    `own` returns this master's HOST:PORT, where HOST is empty if it listens on all addresses.
    `is_advertised` says that the user has chosen it, so that it may be a proxy's and is listed as it is.
    """

    def __init__(
        self, backend: StoreBackend, network: MasterNetwork, own: Callable[[], str], *, is_advertised: bool
    ) -> None:
        self._backend = backend
        self._network = network
        self._own = own
        # The addresses under which masters are listed in place of their own.
        self._substitutes = {} if is_advertised else {"127.0.0.1": LOCAL_API_HOST}
        # By host: its address or "", and when to look again.
        self._known: dict[str, tuple[str, float]] = {}

    async def __call__(self) -> list[tuple[str, int]]:
        addresses = {self._own(), *await self._backend.live_addresses()}
        masters = [
            (host_of(each).strip("[]"), int(port))
            for each in addresses
            if (port := each.rpartition(":")[2]).isdecimal() and not each.startswith("unix")
        ]
        now = asyncio.get_running_loop().time()
        self._known = {host: self._known.get(host, ("", now)) for host, _ in masters}
        for host, (before, due) in self._known.items():
            if due <= now:
                self._known[host] = await self._address_of(host) or before, now + _KEPT_SECONDS
        found = ((self._known[host][0], port) for host, port in masters)
        return [(self._substitutes.get(ip, ip), port) for ip, port in found if ip]

    async def _address_of(self, host: str) -> str:
        """Returns one IP address for a host, of the Service's IP family if possible, or "" if it has none."""
        if not ip_problem(host):
            return host
        if not host:
            # Addresses on an uplink come first. The others may belong to container bridges, which no other
            # machine reaches.
            uplinks = machine_networks.uplink_networks()
            found = self._network.own_addresses() or ["127.0.0.1", "::1"]
            found.sort(key=lambda each: not any(ip_address(each) in block for block in uplinks))
        else:
            try:
                answers = await asyncio.get_running_loop().getaddrinfo(host, None, type=socket.SOCK_STREAM)
            except (OSError, UnicodeError) as error:
                log.warning("cannot resolve a master's name for the service kubernetes", host=host, why=error)
                return ""
            # Debian gives a machine's own name the address 127.0.1.1.
            found = sorted(
                {str(each[4][0]) for each in answers}, key=lambda ip: (ip_address(ip).is_loopback, ip)
            )
        primary = [each.version for each in self._network.ranges.services[:1]]
        return min(found, key=lambda each: ip_address(each).version not in primary).partition("%")[0]
