"""Serves DNS over UDP. This is the hot path: a cached reply is sent without parsing the query."""

import asyncio
import socket
import time
from collections.abc import Callable
from functools import partial
from typing import Any, Final

from orchestra.base.log import get_logger
from orchestra_agent.network.dns.replies import Replies
from orchestra_agent.network.dns.settings import QUERY_BYTES

log = get_logger("agent.dns")

# After this long, the rest of the agent gets its turn. Meanwhile the kernel drops the queries that do not fit
# the socket's buffer.
_TURN_S: Final = 0.001
_RECEIVE_BYTES: Final = 1 << 20


class UdpServer:
    """Answers the queries that arrive at a UDP socket.

    If no reply is cached, `respond` is called with the query and the client's address.
    """

    def __init__(
        self,
        udp: socket.socket,
        replies: Replies,
        respond: Callable[[bytes, str], bytes | asyncio.Task[bytes]],
    ) -> None:
        udp.setblocking(False)
        udp.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, _RECEIVE_BYTES)
        self._udp = udp
        self._replies = replies
        self._respond = respond

    def read(self) -> None:
        """Answers queries for one turn. Call it when the socket is readable."""
        receive = self._udp.recvfrom
        send = self._udp.sendto
        kept = self._replies.by_query.get
        now = time.monotonic
        end = now() + _TURN_S
        try:
            while True:
                query, client = receive(QUERY_BYTES)
                if reply := kept(query[2:]):
                    send(query[:2] + reply, client)
                else:
                    self._answer(query, client)
                if now() > end:
                    return
        except BlockingIOError:
            return
        except OSError as error:
            _lost(error)

    def _answer(self, query: bytes, client: Any) -> None:
        reply = self._respond(query, client[0])
        if not isinstance(reply, bytes):
            reply.add_done_callback(partial(self._resolved, client))
        elif reply:
            self._udp.sendto(reply, client)

    def _resolved(self, client: Any, task: asyncio.Task[bytes]) -> None:
        if not task.cancelled():
            try:
                self._udp.sendto(task.result(), client)
            except OSError as error:
                _lost(error)


def _lost(error: OSError) -> None:
    # The pod may be gone. If it is not, it asks again.
    log.debug("cannot send a reply", error=error)
