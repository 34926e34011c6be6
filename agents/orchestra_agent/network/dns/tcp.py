"""The TCP transport of the cluster DNS server. Clients use it for replies that do not fit a datagram.

Source: RFC 7766.
"""

import asyncio
import socket
from collections.abc import Callable
from typing import Final

from orchestra.aio.waiting import spawn
from orchestra.base.log import get_logger
from orchestra_agent.network.dns.quota import Quota
from orchestra_agent.network.dns.settings import QUERY_BYTES_MAX, DnsServerSettings

log = get_logger("agent.dns")

# At most this many queries of one connection may be waiting for an upstream resolver.
_PIPELINED_MAX: Final = 16
# The size of each socket's receive buffer. It is small, so that one read cannot bring in a flood of queries.
_RECEIVE_BYTES: Final = 4096


def framed(message: bytes) -> bytes:
    """Returns a message with the two-byte length prefix that DNS over TCP uses."""
    return len(message).to_bytes(2) + message


async def read_framed(reader: asyncio.StreamReader) -> bytes:
    """Reads the next message of a TCP connection. Raises: EOFError, OSError."""
    return await reader.readexactly(int.from_bytes(await reader.readexactly(2)))


class TcpServer:
    """Accepts connections and answers their queries, with a limit on the connections of each client.

    `respond` is called with a query and the client's address, and returns the reply or a task for it. An
    empty reply is not sent.
    """

    def __init__(
        self, respond: Callable[[bytes, str], bytes | asyncio.Task[bytes]], settings: DnsServerSettings
    ) -> None:
        self._respond = respond
        self._idle_s = settings.idle_s
        self._quota = Quota(settings.connections_max)
        # The client's address and the writer of each connection, by the task that serves the connection.
        self._connections: dict[asyncio.Task[None], tuple[str, asyncio.StreamWriter]] = {}
        self._one_query_per_iteration = asyncio.Lock()
        self._server: asyncio.Server | None = None
        self._closed = False

    async def serve(self, listening: socket.socket) -> None:
        """Serves the connections of a listening socket until it is cancelled."""
        listening.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, _RECEIVE_BYTES)
        self._server = await asyncio.start_server(self._accept, sock=listening, limit=QUERY_BYTES_MAX)
        try:
            await asyncio.Future()
        finally:
            self._closed = True
            self.stop_accepting()
            for task in self._connections:
                task.cancel()
            if self._connections:
                await asyncio.wait(self._connections)

    def stop_accepting(self) -> None:
        if self._server is not None:
            self._server.close()

    def _accept(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        # A client that has already reset the connection has no address.
        peer = writer.get_extra_info("peername")
        if self._closed or peer is None or not self._quota.take(peer[0]):
            writer.transport.abort()
            return
        # With a limit of 0, `drain` in `_next_query` waits until the kernel has accepted all written replies.
        # So a client that reads no replies cannot make them pile up in memory.
        writer.transport.set_write_buffer_limits(0)
        task = spawn(self._serve_connection(reader, writer, peer[0]), "dns connection")
        self._connections[task] = (peer[0], writer)
        task.add_done_callback(self._connection_ended)

    def _connection_ended(self, task: asyncio.Task[None]) -> None:
        client, writer = self._connections.pop(task)
        self._quota.release(client)
        writer.transport.abort()

    async def _serve_connection(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, client: str
    ) -> None:
        # The replies to this connection's queries that still wait for an upstream resolver.
        waiting: set[asyncio.Task[bytes]] = set()

        def send(reply: bytes) -> None:
            if reply and not writer.is_closing():
                writer.write(framed(reply))

        def send_when_resolved(task: asyncio.Task[bytes]) -> None:
            waiting.remove(task)
            if not task.cancelled():
                send(task.result())

        try:
            while query := await self._next_query(reader, writer):
                # The server handles at most one TCP query per event loop iteration, so that a flood of
                # queries cannot starve the rest of netd.
                async with self._one_query_per_iteration:
                    await asyncio.sleep(0)
                    reply = self._respond(query, client)
                if isinstance(reply, bytes):
                    send(reply)
                    continue
                waiting.add(reply)
                reply.add_done_callback(send_when_resolved)
                if len(waiting) >= _PIPELINED_MAX:
                    await asyncio.wait(waiting, return_when=asyncio.FIRST_COMPLETED)
            # A client may close its half of the connection before it has read the replies.
            if waiting:
                await asyncio.wait(waiting)
            async with asyncio.timeout(self._idle_s):
                writer.close()
                await writer.wait_closed()
        except OSError as error:
            log.debug("closing a connection", client=client, error=repr(error))

    async def _next_query(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> bytes:
        """Reads the next query. Returns b"" at the end of the stream.

        Bytes of a query beyond QUERY_BYTES_MAX (1,024) are read and discarded. A normal query is far shorter.
        Raises: OSError, also at a timeout.
        """
        async with asyncio.timeout(self._idle_s):
            await writer.drain()
            try:
                return (await read_framed(reader))[:QUERY_BYTES_MAX]
            except EOFError:
                return b""
