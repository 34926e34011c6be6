"""Implements the master's flag --follow-address, for a machine whose IP address comes from DHCP.

A master publishes the address of --advertise once, when it starts. With this flag it starts with the
machine's present address if the machine lacks the configured one, and it exits when the address changes, so
that its service manager starts it again. `orchestra install` sets the flag. This module is imported only if
the flag is set.
"""

import asyncio
from ipaddress import ip_address
from typing import Final

from orchestra.base.addresses import host_and_port, host_port
from orchestra.base.errors import UsageError
from orchestra.base.log import get_logger
from orchestra_agent.node.address import is_assigned, source_address

log = get_logger("master")

_POLL_SECONDS: Final = 2.0


def present_address(configured: str, in_use: str = "") -> str:
    """Returns the HOST:PORT to advertise. `configured` is --advertise, and `in_use` the present one.

    It is the first of these two whose IP address the machine has. Otherwise it is the address from which the
    machine would reach the configured one. While the machine is offline, nothing changes. Raises: UsageError.
    """
    try:
        host, port = host_and_port(configured)
        ip_address(host)
    except ValueError:
        raise UsageError("--follow-address needs --advertise with an IP address of this machine") from None
    for address in filter(None, (configured, in_use)):
        if is_assigned(host_and_port(address)[0]):
            return address
    new_host = source_address([configured])
    return host_port(new_host, port) if new_host else in_use or configured


async def stop_when_address_changes(configured: str, in_use: str, stop: asyncio.Event) -> None:
    """Sets `stop` once the master should advertise another address than `in_use`."""
    while True:
        await asyncio.sleep(_POLL_SECONDS)
        present = present_address(configured, in_use)
        if present != in_use:
            log.warning("stopping, to start again at the machine's new address", old=in_use, new=present)
            stop.set()
            return
