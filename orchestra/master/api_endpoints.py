"""Finds the masters' IP addresses, for the endpoints of the Service `kubernetes`.

A master may advertise a host name or listen on a wildcard, but an endpoint needs an IP address.
"""

import asyncio
import socket
from collections.abc import Callable, Iterable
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
_CACHE_SECONDS: Final = 30.0


class MasterEndpoints:
    """A callable that returns the IP address and the API port of each running master.

    `own_address` returns this master's HOST:PORT, where HOST is empty if it listens on all addresses.
    `is_advertised` is true if the user has set that address with --advertise. `losable_host` is that
    address's IP if the machine may lose it, or else "".
    """

    def __init__(
        self,
        backend: StoreBackend,
        network: MasterNetwork,
        own_address: Callable[[], str],
        *,
        is_advertised: bool,
        losable_host: str = "",
    ) -> None:
        self._backend = backend
        self._network = network
        self._own_address = own_address
        self._losable_host = losable_host
        # In a pod, 127.0.0.1 is the pod itself. So a master on 127.0.0.1 also listens on LOCAL_API_HOST
        # (127.77.255.1). Although that is a loopback address too, a route in each pod forwards it to the
        # pod's node. It replaces 127.0.0.1 as the endpoint, unless the user has set --advertise: an
        # advertised 127.0.0.1 may be the address of a proxy, which would not listen on LOCAL_API_HOST.
        self._substitutes = {} if is_advertised else {"127.0.0.1": LOCAL_API_HOST}
        # For each host: its IP address or "", and the event loop time at which that expires.
        self._resolved: dict[str, tuple[str, float]] = {}

    async def __call__(self) -> list[tuple[str, int]]:
        return await self._resolve({self._own_address(), *await self._backend.live_addresses()})

    async def own(self) -> list[tuple[str, int]]:
        """Returns the endpoint of this master alone, if it has one."""
        return await self._resolve([self._own_address()])

    async def all(self) -> list[tuple[str, int]]:
        """Returns the endpoints of all masters, whether they are running or not."""
        return await self._resolve({self._own_address(), *self._backend.addresses()})

    async def _resolve(self, addresses: Iterable[str]) -> list[tuple[str, int]]:
        """Resolves HOST:PORT addresses. The cache keeps only the hosts of the last call."""
        masters = []
        for address in addresses:
            port = address.rpartition(":")[2]
            if port.isdecimal() and not address.startswith("unix:"):
                masters.append((host_of(address).strip("[]"), int(port)))
        now = asyncio.get_running_loop().time()
        self._resolved = {host: self._resolved.get(host, ("", now)) for host, _ in masters}
        for host, (previous_ip, expires_at) in self._resolved.items():
            if expires_at <= now:
                # If the lookup fails, the previous address stays.
                self._resolved[host] = await self._address_of(host) or previous_ip, now + _CACHE_SECONDS
        found = ((self._resolved[host][0], port) for host, port in masters)
        return [(self._substitutes.get(ip, ip), port) for ip, port in found if ip]

    async def _address_of(self, host: str) -> str:
        """Returns one IP address for a host, of the Service's IP family if possible, or "" if it has none."""
        if host and host == self._losable_host and host not in self._network.own_addresses():
            # The machine is offline. Only its own pods can reach the API, and they do so over loopback.
            return LOCAL_API_HOST
        is_ip_address = not ip_problem(host)
        if is_ip_address:
            return host
        if not host:
            # This master listens on all addresses. Prefer one on an interface with a default route. The
            # others may belong to container bridges, which no other machine reaches.
            default_route_subnets = machine_networks.uplink_networks()
            found = self._network.own_addresses() or ["127.0.0.1", "::1"]
            found.sort(key=lambda each: not any(ip_address(each) in net for net in default_route_subnets))
        else:
            try:
                answers = await asyncio.get_running_loop().getaddrinfo(host, None, type=socket.SOCK_STREAM)
            except (OSError, UnicodeError) as error:
                log.warning("cannot resolve a master's name for the service kubernetes", host=host, why=error)
                return ""
            # Loopback addresses come last, because Debian gives a machine's own name the address 127.0.1.1.
            found = sorted(
                {str(each[4][0]) for each in answers}, key=lambda ip: (ip_address(ip).is_loopback, ip)
            )
        ranges = self._network.ranges
        versions = [ranges.api_address.version] if ranges.services else []
        # This picks the first address of the Service's family, and strips an IPv6 zone.
        return min(found, key=lambda each: ip_address(each).version not in versions).partition("%")[0]
