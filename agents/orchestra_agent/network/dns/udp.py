"""The UDP transport of the cluster DNS server.

This is the hot path: a cached reply is sent without parsing the query. Only the message id, which is the
first two bytes, is copied from the query to the reply.
"""

import asyncio
import socket
import time
from collections.abc import Callable, Container
from functools import partial
from typing import Final

from orchestra.base.log import get_logger
from orchestra_agent.network.dns.replies import ReplyCache
from orchestra_agent.network.dns.settings import QUERY_BYTES_MAX

log = get_logger("agent.dns")

# `read` returns to the event loop after this long, so that a flood of queries cannot starve netd's other
# tasks. Meanwhile the kernel drops the queries that do not fit the socket's receive buffer.
_TIME_SLICE_S: Final = 0.001
_RECEIVE_BUFFER_BYTES: Final = 1 << 20

# A client's (host, port), followed for IPv6 by the flow info and the scope id.
_SocketAddress = tuple[str, int] | tuple[str, int, int, int]


class UdpServer:
    """Answers the queries that arrive at a UDP socket.

    If no reply is cached, `respond` is called with the query and the client's IP address. It returns the
    reply, a task for the reply, or b"" if nothing must be sent. While `is_observed` returns true, `respond`
    is called for every query, so that it can count them. The clients in `uncached` never get a cached reply.
    """

    def __init__(
        self,
        udp: socket.socket,
        replies: ReplyCache,
        respond: Callable[[bytes, str], bytes | asyncio.Task[bytes]],
        is_observed: Callable[[], bool] = lambda: False,
        uncached: Container[str] = (),
    ) -> None:
        udp.setblocking(False)
        udp.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, _RECEIVE_BUFFER_BYTES)
        self._udp = udp
        self._replies = replies
        self._respond = respond
        self._is_observed = is_observed
        self._uncached = uncached

    def read(self) -> None:
        """Answers queries for at most one time slice. Call it when the socket is readable."""
        receive = self._udp.recvfrom
        send = self._udp.sendto
        # While the queries are observed, the cache is left to `respond`.
        replies = {} if self._is_observed() else self._replies.by_query
        cached_reply = replies.get
        uncached = self._uncached
        now = time.monotonic
        end = now() + _TIME_SLICE_S
        try:
            while True:
                query, client = receive(QUERY_BYTES_MAX)
                reply = cached_reply(query[2:])
                if reply and client[0] not in uncached:
                    send(query[:2] + reply, client)
                else:
                    self._answer(query, client)
                if now() > end:
                    return
        except BlockingIOError:
            return
        except OSError as error:
            _log_send_error(error)

    def _answer(self, query: bytes, client: _SocketAddress) -> None:
        reply = self._respond(query, client[0])
        if not isinstance(reply, bytes):
            reply.add_done_callback(partial(self._send_when_resolved, client))
        elif reply:
            self._udp.sendto(reply, client)

    def _send_when_resolved(self, client: _SocketAddress, task: asyncio.Task[bytes]) -> None:
        if not task.cancelled():
            try:
                self._udp.sendto(task.result(), client)
            except OSError as error:
                _log_send_error(error)


def _log_send_error(error: OSError) -> None:
    # Dropping the reply is harmless: a DNS client that gets none sends its query again.
    log.debug("cannot send a reply", error=error)
