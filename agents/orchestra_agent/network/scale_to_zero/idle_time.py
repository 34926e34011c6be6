"""Reads from the kernel for how long Services have been unused. It blocks, and raises OSError.

The set that network/netfilter/sleep_rules.py describes says when a connection last began or ended. Connection
tracking says whether one is open. Source: linux/netfilter/nf_tables.h and nfnetlink_conntrack.h.
"""

import socket
import struct
from collections.abc import Collection, Iterator, Mapping
from typing import Final, NamedTuple

from orchestra.linux.netlink import NETFILTER, Netlink, decode_attributes
from orchestra.linux.rtnetlink import family_of
from orchestra_agent.network.kernel import netns
from orchestra_agent.network.netfilter import conntrack, nftables
from orchestra_agent.network.netfilter.sleep_rules import USED_SECONDS, USED_SET
from orchestra_agent.network.services.frontends import NatFrontend

_KEY = _DATA = 1
_EXPIRATION: Final = 5
# A Service that was used so recently counts as in use, which spares the look at its many connections.
_BUSY_MS: Final = 100


class Watched(NamedTuple):
    """What the kernel knows a Service by."""

    frontends: Collection[NatFrontend]
    # The addresses of its endpoints, ready or not. A tracked connection to another one is stale.
    servers: Collection[str]


@netns.in_pod_network
def idle_ms(table: str, services: Mapping[str, Watched]) -> dict[str, int]:
    """Returns for how long each Service has had no connection."""
    families = {family_of(each.ip) for watched in services.values() for each in watched.frontends}
    with Netlink(NETFILTER) as kernel:
        found = _since_last_use(kernel, table, families, services)
        quiet = {name: each for name, each in services.items() if found[name] >= _BUSY_MS}
        connected = {name for family in families for name in _connected(kernel, family, quiet)}
        # A connection may have ended between the two looks.
        found = _since_last_use(kernel, table, families, services)
    return found | dict.fromkeys(connected | (services.keys() - quiet.keys()), 0)


def _since_last_use(
    kernel: Netlink, table: str, families: Collection[int], services: Mapping[str, Watched]
) -> dict[str, int]:
    ages = {}
    for family in families:
        for element in nftables.dump_set_elements(kernel, family, table, USED_SET):
            left_ms = int.from_bytes(element.get(_EXPIRATION, b""), "big")
            ages[decode_attributes(element[_KEY])[_DATA]] = max(0, USED_SECONDS * 1000 - left_ms)
    return {
        # A missing element is about to be written.
        name: min(ages.get(_key(each), 0) for each in watched.frontends)
        for name, watched in services.items()
    }


def _key(frontend: NatFrontend) -> bytes:
    return frontend.ip.packed + struct.pack("!B3xH2x", frontend.protocol, frontend.port)


def _connected(kernel: Netlink, family: int, services: Mapping[str, Watched]) -> Iterator[str]:
    """Yields the Services that have open TCP connections. One listing serves all of them."""
    names = {
        (each.ip.packed, each.port): name
        for name, watched in services.items()
        for each in (watched.frontends if watched.servers else ())
        if each.protocol == socket.IPPROTO_TCP and family_of(each.ip) == family
    }
    found = set()
    for entry in (
        conntrack.dump_dnat_tcp_entries(kernel, family, {port for _, port in names}) if names else ()
    ):
        name = names.get(conntrack.original_destination_of(entry))
        if name is None or name in found or not conntrack.is_open(entry):
            continue
        if conntrack.decode_entry(entry).reply_source.host in services[name].servers:
            found.add(name)
            yield name
