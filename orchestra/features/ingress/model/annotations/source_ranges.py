"""Parses the lists of IP address ranges with which Ingresses allow, deny or exempt clients."""

import ipaddress
import re
from collections.abc import Iterable, Iterator, Sequence
from typing import Final

from orchestra.pb import routes_v1_pb2 as routes

EVERYBODY: Final = ("0.0.0.0/0", "::/0")
RANGES_MAX: Final = 10_000
# Kubernetes' limit on all annotations of an object.
LIST_LENGTH_MAX: Final = 256 * 1024


def parse_ranges(text: str) -> list[str]:
    """Returns the ranges in a list of addresses and CIDRs, which commas or white space separate.

    Raises: ValueError, whose text completes "The annotation has to be ...".
    """
    items = dict.fromkeys(re.findall(r"[^\s,]+", text))
    if not 0 < len(items) <= RANGES_MAX:
        raise ValueError(f"a list of 1 to {RANGES_MAX} IP addresses or ranges")
    return [_parse_range(item) for item in items]


def allow_list(ranges: Iterable[str]) -> list[routes.SourceRule]:
    """Returns the rules that admit these ranges, and refuse all other clients."""
    return [routes.SourceRule(allow=True, ranges=ranges), routes.SourceRule(ranges=EVERYBODY)]


def restrict_sources(access: routes.Access, ranges: Sequence[str]) -> None:
    """Refuses the clients outside these ranges, in addition to the clients that `access` refuses."""
    if not any(each.allow for each in access.sources):
        access.sources.extend(allow_list(ranges))
    elif outside := list(_complement(ranges)):
        access.sources.insert(0, routes.SourceRule(ranges=outside))


def _complement(ranges: Sequence[str]) -> Iterator[str]:
    """Yields ranges with all addresses that are not in these."""
    networks = [ipaddress.ip_network(each) for each in ranges]
    for everybody in map(ipaddress.ip_network, EVERYBODY):
        bounds = sorted((int(it[0]), int(it[-1])) for it in networks if it.version == everybody.version)
        end = everybody.num_addresses
        # All addresses below this one have been dealt with.
        start = 0
        for first, last in (*bounds, (end, end)):
            if start < first:
                yield from map(str, ipaddress.summarize_address_range(everybody[start], everybody[first - 1]))
            start = max(start, last + 1)


def _parse_range(item: str) -> str:
    try:
        # The part after "%" would be an IPv6 zone, which means nothing on another machine.
        network = ipaddress.ip_network(item.replace("%", "?"), strict=False)
    except ValueError:
        raise ValueError(
            f'a list of IP addresses or ranges, such as "10.0.0.0/8,2001:db8::1", without {item[:60]!r}'
        ) from None
    address = network.network_address
    if isinstance(address, ipaddress.IPv6Address) and address.ipv4_mapped is not None:
        # The proxy sees such clients with their IPv4 addresses.
        return f"{address.ipv4_mapped}/{network.prefixlen - 96}"
    return str(network)
