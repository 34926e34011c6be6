"""TCPRoute, UDPRoute and TLSRoute."""

from collections.abc import Iterator, Sequence
from ipaddress import IPv4Address
from typing import Final

from orchestra.apiserver.bundled.schemas import common
from orchestra.apiserver.bundled.schemas.routes import RULE_NAME, WEIGHT, backend, route
from orchestra.objects.custom.declared import Schema, list_of, record

_TCP: Final = "Forwards the TCP connections of a listener to backends."
_UDP: Final = "Forwards the UDP datagrams of a listener to backends."
_TLS: Final = "Forwards TLS connections to backends, by the server name that the client asks for."
_SERVER_NAMES: Final = "The server names (SNI) that it takes."


def _rules(max_items: int) -> Schema:
    backends = list_of(
        "The backends that share the traffic.",
        backend("One backend.", {"weight": WEIGHT}),
        min_items=1,
        max_items=16,
    )
    rule = record("A group of backends.", required={"backendRefs": backends}, optional={"name": RULE_NAME})
    return list_of("Where the traffic goes.", rule, min_items=1, max_items=max_items)


def _is_ipv4_address(name: str) -> bool:
    try:
        IPv4Address(name)
    except ValueError:
        return False
    return True


def _check_server_names(names: Sequence[str]) -> Iterator[str]:
    if any(map(_is_ipv4_address, names)):
        yield "a server name cannot be an IP address"
    if not all(map(common.is_hostname, names)):
        yield "each must be a DNS name in lower case, which may start with `*.`"


TCP_ROUTE: Final = route(_TCP, required={"rules": _rules(max_items=1)})
UDP_ROUTE: Final = route(_UDP, required={"rules": _rules(max_items=1)})
TLS_ROUTE: Final = route(
    _TLS,
    required={
        "hostnames": list_of(_SERVER_NAMES, common.HOSTNAME, min_items=1, max_items=1024).checked(
            _check_server_names
        ),
        "rules": _rules(max_items=1),
    },
)

TCP_ROUTE_V1ALPHA2: Final = route(_TCP, required={"rules": _rules(max_items=16)})
UDP_ROUTE_V1ALPHA2: Final = route(_UDP, required={"rules": _rules(max_items=16)})
TLS_ROUTE_V1ALPHA2: Final = route(
    _TLS,
    required={"rules": _rules(max_items=16)},
    optional={"hostnames": list_of(_SERVER_NAMES, common.HOSTNAME, max_items=1024)},
)
