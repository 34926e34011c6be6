"""Lists the TCP sockets on which pods listen, to detect a Service's targetPort on which nothing listens.

Source: sock_diag(7).
"""

import asyncio
import socket
import struct
from collections.abc import Iterable, Iterator
from ipaddress import IPv4Address, IPv6Address
from itertools import islice
from typing import Final

from orchestra.base.log import get_logger
from orchestra.linux.netlink import DUMP, SOCK_DIAG, Netlink, decode_attributes
from orchestra.pb import agent_v1_pb2 as wire
from orchestra_agent.pods.registry import PodRegistry
from orchestra_agent.runtime.contract import RuntimeFailure

log = get_logger("agent")

# A pod with more sockets is left out of the answer, because a partial list would look like closed ports.
SOCKETS_MAX: Final = 1000

# SOCK_DIAG_BY_FAMILY, TCP_LISTEN and INET_DIAG_SKV6ONLY.
_BY_FAMILY: Final = 20
_STATE_LISTEN: Final = 10
_ATTRIBUTE_V6_ONLY: Final = 11
# The size of struct inet_diag_msg, and the positions of a socket's local port and address in it.
_MESSAGE_BYTES: Final = 72
_PORT: Final = slice(4, 6)
_IPV4_ADDRESS: Final = slice(8, 12)
_IPV6_ADDRESS: Final = slice(8, 24)


async def sockets_of(pods: PodRegistry, uids: Iterable[str]) -> list[wire.PodSockets]:
    """Returns the listening sockets of these pods. It leaves out the pods whose sockets cannot be read."""
    answers = []
    for uid in uids:
        await asyncio.sleep(0)  # Lets other tasks run between pods.
        if (worker := pods.get(uid)) is None:
            continue
        try:
            with await worker.network.call_in_namespace(lambda: Netlink(SOCK_DIAG)) as diagnostics:
                found = list(islice(listening(diagnostics), SOCKETS_MAX + 1))
        except (RuntimeFailure, OSError) as error:
            # The pod has ended meanwhile, or the kernel lacks sock_diag.
            log.debug("cannot see a pod's sockets", pod=worker.title, why=error)
            continue
        if len(found) <= SOCKETS_MAX:
            sockets = [
                wire.ListeningSocket(address=address, port=port) for address, port in sorted(set(found))
            ]
            # For a pod without a network namespace of its own, the list has all sockets of the node.
            answers.append(
                wire.PodSockets(uid=uid, listening=sockets, is_shared=not worker.network.has_own_namespace)
            )
    return answers


def listening(diagnostics: Netlink) -> Iterator[tuple[str, int]]:
    """Yields the address and the port of each listening TCP socket of a network namespace.

    A socket on `::` that also accepts IPv4 is yielded for both families. Raises: OSError.
    """
    for family in (socket.AF_INET, socket.AF_INET6):
        # struct inet_diag_req_v2: family, protocol, no extensions, a mask of states, and no socket id.
        request = struct.pack("=BBBxI48x", family, socket.IPPROTO_TCP, 0, 1 << _STATE_LISTEN)
        for body in diagnostics.iter_replies(_BY_FAMILY, request, DUMP):
            port = int.from_bytes(body[_PORT], "big")
            if family == socket.AF_INET:
                yield str(IPv4Address(body[_IPV4_ADDRESS])), port
                continue
            address = IPv6Address(body[_IPV6_ADDRESS])
            yield str(address.ipv4_mapped or address), port
            # Netlink attributes follow the struct. INET_DIAG_SKV6ONLY is one byte, 0 if IPv4 is accepted too.
            if address.is_unspecified and not any(
                decode_attributes(body, _MESSAGE_BYTES).get(_ATTRIBUTE_V6_ONLY, b"")
            ):
                yield "0.0.0.0", port
