"""Serves the connections of the kubelet's port: TLS, HTTP/1.1, and the limits on both.

A connection is *unproven* until it has carried an allowed request.
Anybody can open such connections, so they have a short deadline and a low limit. At that limit a new one
replaces the oldest of the client that has the most, so that one client cannot lock out the others.
"""

import asyncio
import contextlib
import socket
import ssl
from collections import Counter
from collections.abc import AsyncGenerator, Awaitable, Callable
from typing import Final

from orchestra.aio.http1 import BadHead, ServerConnection
from orchestra.aio.rpc.native.certificates import authority_of
from orchestra.aio.waiting import first_of, spawn
from orchestra.base.errors import BadRequest, OrchestraError
from orchestra.base.log import get_logger
from orchestra_agent.server.http.access import AccessControl, Client
from orchestra_agent.server.http.messages import (
    HEAD_BYTES_MAX,
    Request,
    Response,
    parse_request,
    text_response,
)

log = get_logger("agent.kubelet")

UNPROVEN_CONNECTIONS_MAX: Final = 32
# This leaves room for a collector that follows the log of every container.
PROVEN_CONNECTIONS_MAX: Final = 256
# The time for the TLS handshake, and again for the first request.
_FIRST_REQUEST_SECONDS: Final = 10.0
# The time between two requests, as with the kubelet.
_IDLE_SECONDS: Final = 90.0
# How long a client may take to read one piece of a response.
_WRITE_SECONDS: Final = 60.0
_CLOSE_SECONDS: Final = 2.0


class HttpsServer:
    """Runs a task for each connection.

    `tls_context` returns the context with the current certificate, or None if there is none. `answer` renders
    the response to an allowed request.
    """

    def __init__(
        self,
        tls_context: Callable[[], Awaitable[ssl.SSLContext | None]],
        access: AccessControl,
        answer: Callable[[Request], Awaitable[Response]],
    ) -> None:
        self._tls_context = tls_context
        self._access = access
        self._answer = answer
        # The tasks of all connections.
        self._tasks: set[asyncio.Task[None]] = set()
        # The tasks of the unproven connections with their clients' IP addresses, the oldest first.
        self._unproven: dict[asyncio.Task[None], str] = {}
        self._proven: set[asyncio.Task[None]] = set()

    def serve(self, connection: socket.socket, address: str) -> None:
        """Takes over an accepted connection from the client at an IP address."""
        if len(self._unproven) >= UNPROVEN_CONNECTIONS_MAX:
            ((busiest, _),) = Counter(self._unproven.values()).most_common(1)
            oldest = next(task for task, each in self._unproven.items() if each == busiest)
            del self._unproven[oldest]
            oldest.cancel()
        task = spawn(self._run(connection, address), "kubelet-api", group=self._tasks)
        self._unproven[task] = address

        def forget(_: object) -> None:
            self._proven.discard(task)
            self._unproven.pop(task, None)
            connection.close()

        task.add_done_callback(forget)

    async def close(self) -> None:
        """Ends all connections."""
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    async def _run(self, connection: socket.socket, address: str) -> None:
        context = await self._tls_context()
        if context is None:
            return
        loop = asyncio.get_running_loop()
        reader = asyncio.StreamReader(HEAD_BYTES_MAX)
        protocol = asyncio.StreamReaderProtocol(reader)
        # A client may send nothing or nonsense, or disconnect. OSError includes TLS errors and timeouts.
        with contextlib.suppress(OSError):
            # From here on the transport owns the socket, and closes it.
            transport, _ = await loop.connect_accepted_socket(
                lambda: protocol, _take(connection), ssl=context, ssl_handshake_timeout=_FIRST_REQUEST_SECONDS
            )
            try:
                writer = asyncio.StreamWriter(transport, protocol, reader, loop)
                tls: ssl.SSLObject = transport.get_extra_info("ssl_object")
                certificate = tls.getpeercert(binary_form=True) or b""
                client = Client(address, certificate, authority_of(tls) or b"")
                http = ServerConnection(reader.read, HEAD_BYTES_MAX)
                timeout = _FIRST_REQUEST_SECONDS
                while await self._serve_request(http, reader, writer, client, timeout):
                    timeout = _IDLE_SECONDS
                    # A scraper keeps its connection for weeks, so renewal cannot wait for a new one.
                    await self._tls_context()
                writer.close()
                async with asyncio.timeout(_WRITE_SECONDS if self._is_proven() else _CLOSE_SECONDS):
                    await writer.wait_closed()
            finally:
                transport.abort()

    async def _serve_request(
        self,
        http: ServerConnection,
        reader: asyncio.StreamReader,
        writer: asyncio.StreamWriter,
        client: Client,
        timeout: float,
    ) -> bool:
        """Waits `timeout` seconds for a request, and answers it. Returns whether to wait for another."""
        try:
            async with asyncio.timeout(timeout):
                request = parse_request(await http.read_request())
        except (BadHead, BadRequest) as error:
            await _write(writer, http.text(error.status if isinstance(error, BadHead) else 400, str(error)))
            return False
        refusal = await self._access.check(request, client) or self._prove()
        response = refusal or await self._answer(request)
        headers = response.all_headers
        if isinstance(response.body, bytes):
            await _write(
                writer, http.response(response.status, headers, response.body, close=refusal is not None)
            )
            return http.keeps_alive
        async with contextlib.aclosing(response.body) as pieces:
            await _write(writer, http.head(response.status, headers))
            await first_of(_stream(http, writer, pieces), _wait_for_end(reader))
        return False

    def _is_proven(self) -> bool:
        return asyncio.current_task() in self._proven

    def _prove(self) -> Response | None:
        """Counts the current connection as proven. Returns a refusal if there are too many of those."""
        task = asyncio.current_task()
        if task in self._unproven:
            if len(self._proven) >= PROVEN_CONNECTIONS_MAX:
                return text_response(429, f"the node serves {PROVEN_CONNECTIONS_MAX} connections already\n")
            del self._unproven[task]
            self._proven.add(task)
        return None


def _take(connection: socket.socket) -> socket.socket:
    """Moves a connection into a new socket object, so that closing the old object has no effect."""
    return socket.socket(fileno=connection.detach())


async def _write(writer: asyncio.StreamWriter, data: bytes) -> None:
    writer.write(data)
    async with asyncio.timeout(_WRITE_SECONDS):
        await writer.drain()


async def _stream(
    http: ServerConnection, writer: asyncio.StreamWriter, pieces: AsyncGenerator[bytes, None]
) -> None:
    try:
        async for piece in pieces:
            await _write(writer, http.piece(piece))
    except OrchestraError as error:
        # The missing last chunk tells the client that the body is incomplete.
        log.debug("a response of the kubelet's API was cut off", why=error)
        return
    await _write(writer, http.end())


async def _wait_for_end(reader: asyncio.StreamReader) -> None:
    """Returns when the client disconnects, which a followed log would not notice until its next line."""
    while await reader.read(HEAD_BYTES_MAX):
        continue
