"""Deletes the kernel's connection tracking entries for UDP flows to endpoints that have left.

A UDP flow is never closed, so a client that keeps sending would otherwise stay with a dead endpoint.

Source: linux/netfilter/nfnetlink_conntrack.h, net/netfilter/nf_conntrack_netlink.c.
"""

import contextlib
import socket
from collections.abc import Collection, Mapping
from ipaddress import ip_address
from typing import Final

from orchestra_agent.kernel import netns
from orchestra_agent.kernel.netlink import DUMP, NESTED, NETFILTER, Netlink, attribute, attributes
from orchestra_agent.kernel.rtnetlink import family_of
from orchestra_agent.network.frontends import Frontend
from orchestra_agent.node.address import is_assigned
from orchestra_agent.services.routes import Address

_GET, _DELETE = 1 << 8 | 1, 1 << 8 | 2
_ORIGINAL, _REPLY, _FILTER = 1, 2, 25
_TUPLE_IP, _TUPLE_PROTO = 1, 2
_PROTO_NUM, _SOURCE_PORT, _DESTINATION_PORT = 1, 2, 3
_FILTER_ORIGINAL, _BY_PROTO_NUM = 1, 1 << 3
_UDP: Final = bytes((socket.IPPROTO_UDP,))
# This filter asks for UDP flows only. Kernels before 5.8 ignore it, and list all flows.
_ONLY_UDP: Final = attribute(
    _ORIGINAL | NESTED, attribute(_TUPLE_PROTO | NESTED, attribute(_PROTO_NUM, _UDP))
) + attribute(_FILTER | NESTED, attribute(_FILTER_ORIGINAL, _BY_PROTO_NUM))


@netns.of_node
def delete_stale_flows(endpoints: Mapping[Frontend, Collection[Address]]) -> None:
    """Deletes each flow that goes to one of these frontends but to none of that frontend's endpoints.

    The call blocks. Raises: OSError.
    """
    ports = {frontend.port.to_bytes(2, "big") for frontend in endpoints}
    with Netlink(NETFILTER) as listing, Netlink(NETFILTER) as deleting:
        for family in {family_of(frontend.ip) for frontend in endpoints}:
            head = bytes((family, 0, 0, 0))
            for body in listing.answers(_GET, head + _ONLY_UDP, DUMP):
                flow = attributes(body, len(head))
                asked = attributes(attributes(flow[_ORIGINAL])[_TUPLE_PROTO])
                if (
                    asked[_PROTO_NUM] == _UDP
                    and asked[_DESTINATION_PORT] in ports
                    and _is_stale(flow, endpoints)
                ):
                    # The flow may have expired since it was listed.
                    with contextlib.suppress(FileNotFoundError):
                        deleting.ask(_DELETE, head + attribute(_ORIGINAL | NESTED, flow[_ORIGINAL]))


def _is_stale(flow: Mapping[int, bytes], endpoints: Mapping[Frontend, Collection[Address]]) -> bool:
    asked, answering = _ends(flow[_ORIGINAL])[1], _ends(flow[_REPLY])[0]
    ip = ip_address(asked.host)
    frontend = Frontend(ip, socket.IPPROTO_UDP, asked.port)
    everywhere = frontend._replace(ip=type(ip)(0))
    if frontend not in endpoints and everywhere in endpoints and is_assigned(asked.host):
        frontend = everywhere
    return frontend in endpoints and answering not in endpoints[frontend]


def _ends(encoded: bytes) -> list[Address]:
    """Returns the source and the destination of one direction of a flow."""
    parts = attributes(encoded)
    ips, ports = sorted(attributes(parts[_TUPLE_IP]).items()), attributes(parts[_TUPLE_PROTO])
    return [
        Address(str(ip_address(ip)), int.from_bytes(ports[port], "big"))
        for (_, ip), port in zip(ips, (_SOURCE_PORT, _DESTINATION_PORT), strict=True)
    ]
