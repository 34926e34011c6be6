"""Finds out whether a machine with a private address is open to the internet, as behind a cloud's 1:1 NAT.

Its connections look like those from a home. But a home's router passes on only the ports that its owner has
chosen, so the leader tries the agent's own kubelet port at the address from which the agent's session comes.
"""

import asyncio
from ipaddress import ip_network
from typing import Final

from orchestra.aio.rpc.arrival import Arrival
from orchestra.features.mesh.control.placement import Location
from orchestra.objects.network.sites import is_private, is_public

# A LAN in this range is a home, even if its router forwards all ports to one machine.
_HOME_RANGE: Final = ip_network("192.168.0.0/16")
# A new node's registration waits this long.
_CONNECT_SECONDS: Final = 1.0


def address_to_try(seen: Location, arrival: Arrival) -> str:
    """Returns the public IPv4 address that may stand for a machine, or "" if nothing needs to be tried."""
    own = seen.address
    if own is None or own.version != 4 or own.is_loopback or not is_private(own) or own in _HOME_RANGE:
        return ""
    # An agent on a master's machine has that master's address.
    public = seen.masters if arrival.is_local else seen.public
    return public if is_public(public) and ":" not in public and not seen.endpoint else ""


async def accepts_connection(address: str, port: int) -> bool:
    try:
        async with asyncio.timeout(_CONNECT_SECONDS):
            transport, _ = await asyncio.get_running_loop().create_connection(asyncio.Protocol, address, port)
    except OSError:
        return False
    transport.close()
    return True
