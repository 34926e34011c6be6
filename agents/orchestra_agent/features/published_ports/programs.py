"""Tracks the machine's programs that listen on ports which Services want to publish.

A Service must not take a port from a program that is only restarting, or that has not started yet because the
machine is booting. So a socket still counts for a while after it has closed, and the list of sockets is saved
for the next start of the agent.
"""

import asyncio
import contextlib
from collections.abc import Callable, Collection, Iterable
from ipaddress import ip_address
from pathlib import Path
from typing import Final, NamedTuple

from orchestra_agent.features.published_ports.plan import NodeAddresses, Occupant, Port
from orchestra_agent.network.kernel.netstat import listening_sockets, program_on_port
from orchestra_agent.network.services.endpoints import ProxyPort
from orchestra_agent.network.services.serialization import decode_proxy_ports, encode_proxy_ports

# A program that has stopped listening keeps its port for this long.
FREE_FOR_S: Final = 5.0
# While the machine boots, a program that had a port earlier keeps it for RETURN_WAIT_S, because the agent may
# start before that program does. The machine counts as booting until its uptime is BOOT_PERIOD_S.
RETURN_WAIT_S: Final = 120.0
BOOT_PERIOD_S: Final = 600.0
_MAY_RETURN: Final = "a program had it before the reboot, and gets two minutes to come back"
_WILDCARDS: Final = ("0.0.0.0", "::")
# Finding a program's name reads the descriptors of all processes, so one scan looks up only this many.
_LOOKUPS_MAX: Final = 4


class _Sighting(NamedTuple):
    """What is known about a program's socket."""

    # A clause for the user, such as "nginx (process 7) listens on it".
    why: str
    # The event loop time until which the socket counts, even if it has closed.
    until: float


def uptime_seconds() -> float:
    """Returns the time since the machine booted, or 0 if that is unknown."""
    # Unlike CLOCK_BOOTTIME, this file has the age of the container if the machine is an LXC container.
    with contextlib.suppress(OSError):
        return float(Path("/proc/uptime").read_text().split()[0])
    return 0.0


class Programs:
    """The sockets that other programs have, or recently had, on the ports that Services want to publish.

    `save` is called with the encoded list of sockets whenever that list changes. `saved` is what the previous
    agent process last passed to it.
    """

    def __init__(self, saved: bytes, save: Callable[[bytes], None], uptime_s: float) -> None:
        self._save = save
        self._saved = set(decode_proxy_ports(saved))
        self._sightings: dict[ProxyPort, _Sighting] = {}
        if uptime_s < BOOT_PERIOD_S:
            until = asyncio.get_running_loop().time() + RETURN_WAIT_S
            self._sightings = dict.fromkeys(self._saved, _Sighting(_MAY_RETURN, until))

    async def scan(
        self, wanted: Collection[Port], own: Collection[ProxyPort], addresses: NodeAddresses
    ) -> list[tuple[Port, Occupant]]:
        """Returns the programs that have a wanted port at a wildcard address or at one of `addresses`.

        `own` are the sockets that this agent has opened for published ports, which are left out.
        """
        hosts = {*_WILDCARDS, *map(str, (addresses.node, *addresses.gateways, *addresses.machine))}
        found = []
        lookups = 0
        for listening in await asyncio.to_thread(listening_sockets):
            place = ProxyPort(listening.port, listening.protocol, listening.address)
            if Port(place.port, place.protocol) not in wanted or place.host not in hosts or place in own:
                continue
            known = self._sightings.get(place)
            if known is not None and known.why != _MAY_RETURN:
                found.append((place, known.why))
                continue
            name = ""
            if lookups < _LOOKUPS_MAX:
                lookups += 1
                name = await asyncio.to_thread(program_on_port, place.host, place.port, place.protocol)
            found.append((place, f"{name or 'another program'} listens on it"))
        return self.record(found, wanted, is_shared=addresses.is_shared)

    def record(
        self, found: Iterable[tuple[ProxyPort, str]], wanted: Collection[Port], *, is_shared: bool
    ) -> list[tuple[Port, Occupant]]:
        """Records the sockets that a scan has found, and returns all sockets that count.

        `found` pairs each socket with a clause that names its program. `is_shared` means that other nodes
        run on this machine.
        """
        now = asyncio.get_running_loop().time()
        for place, why in found:
            self._sightings[place] = _Sighting(why, now + FREE_FOR_S)
        self._sightings = {
            place: sighting
            for place, sighting in self._sightings.items()
            if now < sighting.until and Port(place.port, place.protocol) in wanted
        }
        # On a shared machine, a socket may be one at which another node publishes the same port. This node
        # must not wait for such a socket to come back. Nodes never publish a port at a wildcard address.
        to_save = {place for place in self._sightings if not is_shared or place.host in _WILDCARDS}
        if to_save != self._saved:
            self._saved = to_save
            self._save(encode_proxy_ports(to_save))
        return [
            (Port(place.port, place.protocol), Occupant(ip_address(place.host), sighting.why))
            for place, sighting in sorted(self._sightings.items())
        ]
