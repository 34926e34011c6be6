"""An HTTP/1.1 client connection to a webhook or an aggregated API server, for one request at a time."""

import asyncio
import zlib
from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import aclosing, suppress
from typing import Final, NamedTuple

import h11

from orchestra.aio import http1
from orchestra.aio.memory import release_memory_soon
from orchestra.aio.waiting import spawn
from orchestra.api.requests.http_responses import ZLIB_WBITS_BY_ENCODING, headers_of, next_event
from orchestra.api.requests.outbound.dialer import BackgroundConnection
from orchestra.api.requests.tunnel import TlsTunnel
from orchestra.apiserver.extension_client import FailureCause, Headers, RemoteError
from orchestra.objects.network.proxy_targets import ServiceEndpoint

# The limit for the status line and the headers of a response.
_HEAD_BYTES_MAX: Final = 256 << 10
# A response body beyond this size is large. A semaphore limits how many of those are read at the same time.
_LARGE_RESPONSE_BYTES: Final = 256 << 10
# How much is decompressed before yielding to the event loop.
_DECOMPRESSED_PIECE_BYTES: Final = 1 << 20
# A request body beyond this size is sent in pieces of this size. A separate task does that, because the
# server may respond before it has read the whole body.
_REQUEST_PIECE_BYTES: Final = 128 << 10


class OutboundRequest(NamedTuple):
    """A request. Its headers must not include Host, and may include Content-Length only with `read_body`."""

    method: str
    # The path with its query.
    target: str
    headers: Headers
    body: bytes = b""
    # For a streamed body: returns the next piece, and b"" at the end.
    read_body: Callable[[], Awaitable[bytes]] | None = None
    # Whether the request may be retried, because it does no harm if the server gets it twice.
    is_repeatable: bool = True


class HttpConnection:
    """One connection. After `send_request`, `status` and `headers` are those of the response.

    `endpoint` is the server's address and port. `transport` carries the encrypted bytes: it is a direct TCP
    connection or, for a server in a pod, a tunnel through the agent of that pod's node. `tls` is the TLS
    session on top of it.
    """

    def __init__(self, endpoint: ServiceEndpoint, transport: BackgroundConnection, tls: TlsTunnel) -> None:
        self.endpoint = endpoint
        self.transport = transport
        self.tls = tls
        self.status = 0
        self.headers: Headers = ()
        # When its last response ended, by the event loop's clock. None before the first response.
        self.idle_since: float | None = None
        self._http = http1.Connection(h11.CLIENT, max_incomplete_event_size=_HEAD_BYTES_MAX)
        self._sender: asyncio.Task[None] | None = None

    @property
    def early_bytes(self) -> bytes:
        """The bytes that were received after the response, such as after 101 Switching Protocols."""
        return self._http.trailing_data[0]

    async def send_request(self, host: str, request: OutboundRequest) -> None:
        """Sends a request, and waits for the head of its response.

        Raises: ApiError if the tunnel to the pod fails, OSError, h11.ProtocolError.
        """
        http = self._http
        headers = [("host", host), *request.headers]
        if request.read_body is not None:
            if not any(name == "content-length" for name, _ in headers):
                headers.append(("transfer-encoding", "chunked"))
        elif request.body or request.method in ("POST", "PUT", "PATCH"):
            headers.append(("content-length", str(len(request.body))))
        fields = [(name.title().encode(), value.strip().encode(errors="replace")) for name, value in headers]
        head = http.send(h11.Request(method=request.method, target=request.target, headers=fields))
        if request.read_body is None and len(request.body) <= _REQUEST_PIECE_BYTES:
            await self.tls.write(head + http.send(h11.Data(request.body)) + http.send(h11.EndOfMessage()))
        else:
            self._sender = spawn(self._send(head, request), "request body", on_failure=self.transport.close)
        while True:
            event = await next_event(http, self.tls)
            assert isinstance(event, h11.Response | h11.InformationalResponse)
            # Skip informational responses, except for 101 Switching Protocols.
            if event.status_code > 199 or event.status_code == 101:
                self.status = event.status_code
                self.headers = headers_of(event)
                return

    async def _send(self, head: bytes, request: OutboundRequest) -> None:
        try:
            await self.tls.write(head)
            for at in range(0, len(request.body), _REQUEST_PIECE_BYTES):
                await self.tls.write(self._http.send(h11.Data(request.body[at : at + _REQUEST_PIECE_BYTES])))
            if request.read_body is not None:
                while data := await request.read_body():
                    await self.tls.write(self._http.send(h11.Data(data)))
            if end := self._http.send(h11.EndOfMessage()):
                await self.tls.write(end)
        except (OSError, h11.ProtocolError):
            # The body is incomplete. Close the connection, so that the server does not wait for the rest, and
            # our caller does not wait for a response.
            self.transport.close()

    async def read(self) -> bytes:
        """Returns the next piece of the body, and b"" at its end. It raises like `send_request`."""
        event = await next_event(self._http, self.tls)
        return bytes(event.data) if isinstance(event, h11.Data) else b""

    async def read_all(self, limit: int, large_reads: asyncio.Semaphore) -> bytes:
        """Returns the whole body, decompressed. A large body is read only while holding `large_reads`.

        Raises: the errors of `send_request`, zlib.error, and RemoteError beyond `limit` bytes.
        """
        body = bytearray()
        async with aclosing(self._pieces(limit)) as pieces:
            async for piece in pieces:
                body += piece
                if len(body) > _LARGE_RESPONSE_BYTES:
                    # A large body grows the heap.
                    release_memory_soon()
                    async with large_reads:
                        try:
                            async for rest in pieces:
                                body += rest
                            return bytes(body)
                        finally:
                            # An error's traceback would otherwise keep the data in memory.
                            body.clear()
        return bytes(body)

    async def _pieces(self, limit: int) -> AsyncGenerator[bytes, None]:
        """Yields the decompressed body. `limit` applies to both the received and the decompressed size."""
        headers = dict(self.headers)
        received = 0
        decompressed = 0
        wbits = ZLIB_WBITS_BY_ENCODING.get(headers.get("content-encoding", "").lower())
        decompressor = zlib.decompressobj(wbits) if wbits else None

        def check(size: int) -> None:
            if size > limit:
                raise RemoteError(FailureCause.BAD_ANSWER, f"the response has more than {limit} bytes")

        check(int(headers.get("content-length", 0)))
        while data := await self.read():
            received += len(data)
            check(received)
            if decompressor is None:
                yield data
                continue
            while not decompressor.eof:
                piece = decompressor.decompress(data, _DECOMPRESSED_PIECE_BYTES)
                if not piece:
                    break
                decompressed += len(piece)
                check(decompressed)
                yield piece
                data = decompressor.unconsumed_tail
                await asyncio.sleep(0)
        if decompressor is not None and received and not decompressor.eof:
            raise zlib.error("the compressed body has broken off")

    def recycle(self) -> bool:
        """Prepares for another request, and returns whether the connection can carry one."""
        with suppress(h11.LocalProtocolError):
            self._http.start_next_cycle()
            return not self.early_bytes and self.tls.is_drained and self.transport.is_drained
        return False

    def close(self) -> None:
        if self._sender is not None:
            self._sender.cancel()
        self.transport.close()
