"""Reads from the kernel how long Services have been idle, so that the leader can scale them to zero.

`idle_ms` blocks, and may raise OSError. It reads two sources:

- The nftables set USED_SET has an element for each `NatFrontend`. The element's timeout restarts whenever a
  connection begins or ends (`netfilter/sleep_rules.py`), so the time that is left gives the time since the
  last use.
- Connection tracking shows whether a TCP connection is still open.

The netlink constants are from linux/netfilter/nf_tables.h and nfnetlink_conntrack.h.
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

_NFTA_SET_ELEM_KEY: Final = 1
_NFTA_SET_ELEM_EXPIRATION: Final = 5
_NFTA_DATA_VALUE: Final = 1
# A Service that was used this recently counts as in use, which avoids listing its many connections.
_BUSY_MS: Final = 100


class WatchedService(NamedTuple):
    """The addresses by which a Service's traffic is recognized in the kernel."""

    frontends: Collection[NatFrontend]
    # The IP addresses of its endpoints, ready or not. A tracked connection to any other address is stale.
    endpoint_ips: Collection[str]


@netns.in_pod_network
def idle_ms(table: str, services: Mapping[str, WatchedService]) -> dict[str, int]:
    """Returns for how long each Service has had no connection. `table` names the node's nftables table."""
    families = {family_of(each.ip) for watched in services.values() for each in watched.frontends}
    with Netlink(NETFILTER) as kernel:
        ages_ms = _ms_since_last_use(kernel, table, families, services)
        quiet = {name: each for name, each in services.items() if ages_ms[name] >= _BUSY_MS}
        connected = {name for family in families for name in _with_open_connections(kernel, family, quiet)}
        # Read the set again, because a connection may have ended just before the connections were listed.
        ages_ms = _ms_since_last_use(kernel, table, families, services)
    in_use = connected | (services.keys() - quiet.keys())
    return ages_ms | dict.fromkeys(in_use, 0)


def _ms_since_last_use(
    kernel: Netlink, table: str, families: Collection[int], services: Mapping[str, WatchedService]
) -> dict[str, int]:
    age_ms_by_key = {}
    for family in families:
        for element in nftables.dump_set_elements(kernel, family, table, USED_SET):
            left_ms = int.from_bytes(element.get(_NFTA_SET_ELEM_EXPIRATION, b""), "big")
            key = decode_attributes(element[_NFTA_SET_ELEM_KEY])[_NFTA_DATA_VALUE]
            # USED_SECONDS is the full timeout of an element.
            age_ms_by_key[key] = max(0, USED_SECONDS * 1000 - left_ms)
    return {
        # The agent adds frontends to the set, used or not. One that it has not added yet is not idle.
        name: min(age_ms_by_key.get(_element_key(each), 0) for each in watched.frontends)
        for name, watched in services.items()
    }


def _element_key(frontend: NatFrontend) -> bytes:
    # nftables pads each part of a concatenated key to a multiple of four bytes.
    return frontend.ip.packed + struct.pack("!B3xH2x", frontend.protocol, frontend.port)


def _with_open_connections(
    kernel: Netlink, family: int, services: Mapping[str, WatchedService]
) -> Iterator[str]:
    """Yields the Services that have open TCP connections. It lists the tracked connections only once."""
    service_by_destination = {
        (each.ip.packed, each.port): name
        for name, watched in services.items()
        if watched.endpoint_ips
        for each in watched.frontends
        if each.protocol == socket.IPPROTO_TCP and family_of(each.ip) == family
    }
    if not service_by_destination:
        return
    yielded = set()
    for entry in conntrack.dump_dnat_tcp_entries(
        kernel, family, {port for _, port in service_by_destination}
    ):
        # Look up the original destination, before DNAT.
        name = service_by_destination.get(conntrack.original_destination_of(entry))
        if name is None or name in yielded or not conntrack.is_open(entry):
            continue
        # After DNAT, the source of the replies is the endpoint.
        if conntrack.decode_entry(entry).reply_source.host in services[name].endpoint_ips:
            yielded.add(name)
            yield name
