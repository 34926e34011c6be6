"""Chooses the addresses at which the user's computer calls the masters of a fleet that spans several sites.

A master may advertise an address that only the mesh reaches, or a private one behind NAT. The fleet's context
has each master's own address and its public one instead. A client dials them in order, a quarter of a second
apart, and the computer may move between the sites.
"""

import asyncio
from collections.abc import Mapping, Sequence
from typing import Final

from orchestra.base.addresses import API_PORT, host_and_port, host_port
from orchestra.hosts.fleet.operation import FleetOperation
from orchestra.hosts.fleet.plans import LOCAL_MASTER
from orchestra.objects.network.sites import is_dns_name, is_public

_DIAL_SECONDS: Final = 2.0


async def context_addresses(
    fleet: FleetOperation, advertised: Mapping[str, str], local_name: str
) -> list[str]:
    """Returns the masters' API addresses, and warns if this computer reaches none of them.

    `advertised` has the address of each master by name. The addresses that answer come first, and among them
    the public ones, which work wherever the computer is. If it is the host `local_name` and has a master, the
    loopback address comes before all.
    """
    remotes = {each.name: each for each in fleet.remotes}
    addresses = []
    for name, address in advertised.items():
        remote = remotes.get(name)
        if name == local_name:
            addresses.append(LOCAL_MASTER)
            continue
        if remote is None or not remote.facts.address:
            addresses.append(address)
            continue
        hosts = [remote.public_host, remote.own_address if remote.installed.mesh_address else remote.address]
        addresses += [host_port(host, API_PORT) for host in hosts if host]
    addresses = list(dict.fromkeys(filter(None, addresses)))
    answering = {each for each, answers in zip(addresses, await _dial(addresses), strict=True) if answers}
    given = {each.public_host for each in fleet.remotes}
    hosts_by_address = {each: host_and_port(each)[0] for each in addresses}
    public = [
        each
        for each, host in hosts_by_address.items()
        if is_public(host) or (is_dns_name(host) and host in given)
    ]
    if not answering:
        remedy = (
            f"open TCP port {API_PORT} at {host_and_port(public[0])[0]}"
            if public
            else "add a master that has a public address"
        )
        fleet.print_line(
            f"warning: this computer reaches no master, so only `orchestra fleet` works from here: {remedy}"
        )
    return sorted(
        addresses, key=lambda each: (each != LOCAL_MASTER, each not in answering, each not in public)
    )


async def _dial(addresses: Sequence[str]) -> list[bool]:
    async def answers(address: str) -> bool:
        try:
            async with asyncio.timeout(_DIAL_SECONDS):
                _, writer = await asyncio.open_connection(*host_and_port(address))
        except OSError:
            return False
        writer.close()
        return True

    return await asyncio.gather(*map(answers, addresses))
