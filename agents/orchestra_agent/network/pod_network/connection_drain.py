"""Waits until a pod that has left its Services has begun to answer each connection that it was given.

A server that closes its listening socket on SIGTERM resets the connections that it has not accepted yet.
Source: sock_diag(7), struct tcp_info in linux/tcp.h.
"""

import asyncio
import socket
import struct
from collections.abc import Collection
from typing import Final

from orchestra.linux.netlink import DUMP, Netlink, decode_attributes

_BY_FAMILY: Final = 20
_ESTABLISHED = 1
_SYN_RECV = 3
_CLOSE_WAIT = 8
_LISTEN = 10
_STATES: Final = sum(1 << state for state in (_ESTABLISHED, _SYN_RECV, _CLOSE_WAIT, _LISTEN))
_INFO: Final = 2
_MESSAGE_BYTES: Final = 72
_OWN_PORT = slice(4, 6)
_ENDS = slice(4, 40)
_DATA_SEGMENTS_SENT: Final = slice(156, 160)
# The pauses between polls, about a second in all. The kernel has no notification for a first answer.
_PAUSES_S: Final = (0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.2, 0.3, 0.3)


async def wait_for_responses(diagnostics: Netlink, ports: Collection[int] | None) -> None:
    """Waits, for about a second at most, until the pod has sent data on each connection that it has now.

    `diagnostics` is a sock_diag socket in the pod's network namespace. Only connections to `ports` count, or
    to all ports if that is None. Raises: OSError.
    """
    waiting = _unanswered(diagnostics, ports)
    for pause in _PAUSES_S:
        if not waiting:
            return
        await asyncio.sleep(pause)
        waiting &= _unanswered(diagnostics, ports)


def _unanswered(diagnostics: Netlink, ports: Collection[int] | None) -> set[bytes]:
    listening = set()
    silent = []
    for family in (socket.AF_INET, socket.AF_INET6):
        request = struct.pack("=BBBxI48x", family, socket.IPPROTO_TCP, 1 << _INFO - 1, _STATES)
        for body in diagnostics.iter_replies(_BY_FAMILY, request, DUMP):
            port = int.from_bytes(body[_OWN_PORT], "big")
            if ports is not None and port not in ports:
                continue
            if body[1] == _LISTEN:
                listening.add(port)
            elif not any(decode_attributes(body, _MESSAGE_BYTES).get(_INFO, b"")[_DATA_SEGMENTS_SENT]):
                silent.append((port, body[_ENDS]))
    return {ends for port, ends in silent if port in listening}
