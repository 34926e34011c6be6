"""Compiles lists of IP address ranges into HAProxy conditions on the client's address."""

import ipaddress
from collections.abc import Sequence
from functools import lru_cache
from typing import Final

from orchestra_agent.features.ingress.haproxy.escaping import UnservableRule, digest, quote_for_message
from orchestra_agent.features.ingress.haproxy.policies.builder import BackendBuilder
from orchestra_agent.features.ingress.haproxy.spec import Resource

# The conditions read this variable. In HAProxy 2.4, `src` belongs to the connection, and another request may
# change it while this one waits.
STORE_CLIENT: Final = "http-request set-var(txn.client_ip) src"
# HAProxy converts addresses between the families before it compares them. Without this test, the range ::/0
# would match IPv4 clients, and 10.0.0.0/8 would match the 6to4 addresses 2002:a00::/24.
_IS_IPV4: Final = "{ var(txn.client_ip) -m sub . }"


def range_conditions(builder: BackendBuilder, ranges: Sequence[str]) -> list[str]:
    """Returns one condition for each IP family among the ranges. Raises: UnservableRule."""
    conditions = []
    for version, file in _range_files(tuple(ranges)):
        builder.resources.add(file)
        family = _IS_IPV4 if version == 4 else f"!{_IS_IPV4}"
        conditions.append(f"{family} {{ var(txn.client_ip) -m ip -f {file.name} }}")
    return conditions


# All rules of an Ingress have the same ranges, and there may be thousands of them.
@lru_cache(maxsize=8)
def _range_files(ranges: tuple[str, ...]) -> list[tuple[int, Resource]]:
    """Returns each IP version that occurs, with the file of its ranges."""
    lines: dict[int, list[str]] = {}
    for text in ranges:
        try:
            # The part after "%" would be an IPv6 zone, which may have any characters.
            network = ipaddress.ip_network(text.replace("%", "?"), strict=False)
        except ValueError:
            raise UnservableRule(f"{quote_for_message(text)} is no range of IP addresses") from None
        lines.setdefault(network.version, []).append(f"{network}\n")
    return [
        (version, Resource("file", f"ranges-{digest(found)}.list", "".join(found)))
        for version, found in sorted(lines.items())
    ]
