"""Http2Channel: the channel of Orchestra's own engine."""

import asyncio
import socket
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Any, Final, Self

from orchestra.aio.backoff import Backoff
from orchestra.aio.http2.grpc import heads
from orchestra.aio.http2.grpc.metadata import Metadata
from orchestra.aio.http2.grpc.status import Code
from orchestra.aio.rpc import causes
from orchestra.aio.rpc.contract import CallError, Tls
from orchestra.aio.rpc.http2.client_call import ClientCall, ClientMethod
from orchestra.aio.rpc.http2.client_connection import ClientConnection
from orchestra.aio.rpc.http2.link import Refusal
from orchestra.aio.rpc.http2.sockets import dial
from orchestra.aio.rpc.limits import (
    CLIENT_KEEPALIVE,
    RECONNECT_MS_MAX,
    RECONNECT_MS_MIN,
    REQUEST_BYTES_MAX,
    Keepalive,
)
from orchestra.base.addresses import host_and_port
from orchestra.base.system.portability import socket_failure

if TYPE_CHECKING:
    import ssl

_USER_AGENT: Final = "orchestra"
# What a name or a port that cannot be raises.
_IMPOSSIBLE: Final = (ValueError, TypeError, OverflowError)


class Http2Channel:
    """A connection to one server, opened by the first call and opened again after it is lost.

    After a failed attempt to connect, calls fail with its cause until the next one is due.
    Raises: UsageError for TLS certificates that cannot be used.
    """

    def __init__(
        self,
        target: str,
        *,
        keepalive: Keepalive = CLIENT_KEEPALIVE,
        request_bytes_max: int = REQUEST_BYTES_MAX,
        tls: Tls | None = None,
    ) -> None:
        self._server_name, self._check = (tls.server_name, tls.check) if tls else ("", None)
        self._link: ClientConnection | None = None
        self.target = target
        self.request_bytes_max = request_bytes_max
        self._keepalive = keepalive
        self._tls = None if tls is None else _tls_context(tls)
        self._connecting: asyncio.Task[ClientConnection] | None = None
        self._backoff = Backoff(RECONNECT_MS_MIN, RECONNECT_MS_MAX)
        self._failed: CallError | None = None
        self._retry_at = 0.0
        self._closed = False
        self._authority = "localhost" if target.startswith("unix:") else target
        self.calls: set[ClientCall] = set()

    def _multi(
        self, streams: tuple[bool, bool], path: str, encode: Any, decode: Any
    ) -> Callable[..., ClientCall]:
        head = heads.request_block(path, self._authority, b"https" if self._tls else b"http", _USER_AGENT)
        return partial(self._call, ClientMethod(path, head, encode, decode, *streams))

    def unary_unary(
        self,
        path: str,
        request_serializer: Any = None,
        response_deserializer: Any = None,
        _registered_method: bool = False,
    ) -> Callable[..., ClientCall]:
        return self._multi((False, False), path, request_serializer, response_deserializer)

    def unary_stream(
        self,
        path: str,
        request_serializer: Any = None,
        response_deserializer: Any = None,
        _registered_method: bool = False,
    ) -> Callable[..., ClientCall]:
        return self._multi((False, True), path, request_serializer, response_deserializer)

    def stream_unary(
        self,
        path: str,
        request_serializer: Any = None,
        response_deserializer: Any = None,
        _registered_method: bool = False,
    ) -> Callable[..., ClientCall]:
        return self._multi((True, False), path, request_serializer, response_deserializer)

    def stream_stream(
        self,
        path: str,
        request_serializer: Any = None,
        response_deserializer: Any = None,
        _registered_method: bool = False,
    ) -> Callable[..., ClientCall]:
        return self._multi((True, True), path, request_serializer, response_deserializer)

    def _call(
        self,
        method: ClientMethod,
        request: Any = None,
        timeout: float | None = None,
        metadata: Metadata | None = None,
    ) -> ClientCall:
        if not method.streams_requests and method.encode is not None:
            request = method.encode(request)
        call = ClientCall(self, method, timeout, tuple(metadata or ()))
        if self._closed:
            call.fail(CallError(Code.CANCELLED, "the channel is closed", sent=False))
            return call
        self.calls.add(call)
        if self._link is not None and self._link.takes_calls:
            call.begin(self._link, request)
        else:
            call.connect_first(request)
        return call

    async def link(self) -> ClientConnection:
        """An open connection. Raises: CallError."""
        if self._link is not None and self._link.takes_calls:
            return self._link
        loop = asyncio.get_running_loop()
        if self._connecting is None:
            if self._failed is not None and loop.time() < self._retry_at:
                raise self._failed.with_traceback(None)
            self._connecting = loop.create_task(self._connect())
            self._connecting.add_done_callback(self._connected)
        # All that wait share the attempt, so none of them may cancel it.
        return await asyncio.shield(self._connecting)

    def _connected(self, task: "asyncio.Task[ClientConnection]") -> None:
        self._connecting = None
        if task.cancelled():
            return
        error = task.exception()
        if error is None:
            self._link = task.result()
            self._failed = None
            self._backoff.reset()
        elif isinstance(error, CallError):
            self._failed = error
            self._retry_at = asyncio.get_running_loop().time() + self._backoff.next_ms() / 1000

    async def _connect(self) -> ClientConnection:
        loop = asyncio.get_running_loop()
        link = ClientConnection(self._keepalive, with_tls=self._tls is not None)
        transport: asyncio.Transport | None = None
        try:
            protocol = link if self._tls is None else self._with_tls(link, self._tls)
            async with asyncio.timeout(self._keepalive.connect_ms / 1000):
                if self.target.startswith("unix:"):
                    path = self.target.removeprefix("unix:")
                    transport, _ = await loop.create_unix_connection(lambda: protocol, path)
                else:
                    dialled = await dial(*host_and_port(self.target))
                    transport, _ = await loop.create_connection(lambda: protocol, sock=dialled)
                await link.ready
        except (OSError, *_IMPOSSIBLE) as error:
            _give_up(link, transport)
            raise CallError(Code.UNAVAILABLE, _cause(error), sent=False) from None
        except BaseException:
            _give_up(link, transport)
            raise
        return link

    def _with_tls(self, link: ClientConnection, context: "ssl.SSLContext") -> asyncio.Protocol:
        """The connection's protocol, with TLS below it."""
        from orchestra.aio.rpc.http2.tls import TlsTransport

        name = "localhost" if self.target.startswith("unix:") else host_and_port(self.target)[0]
        return TlsTransport(
            link, context, server_name=self._server_name or name, settled=link.settled, check=self._check
        )

    async def connected(self) -> None:
        """Returns once the channel is connected. Raises: ConnectionRefusedError if an attempt fails."""
        try:
            await self.link()
        except CallError as error:
            raise ConnectionRefusedError(f"cannot connect to {self.target}: {error.details}") from None

    async def doubted(self) -> None:
        """Returns once the server is silent although it was pinged, or the connection is lost."""
        if self._link is not None:
            await self._link.doubted()

    def keep_alive(self, keepalive: Keepalive) -> None:
        """Changes the keep-alive, also that of an open connection."""
        self._keepalive = keepalive
        if self._link is not None:
            self._link.origin.keepalive = keepalive

    @property
    def is_connected(self) -> bool:
        """Whether a connection is open."""
        return self._link is not None and self._link.takes_calls

    async def close(self) -> None:
        """Ends all calls and the connection."""
        self._closed = True
        for call in tuple(self.calls):
            call.end(Code.CANCELLED, "the channel was closed")
        if self._connecting is not None:
            self._connecting.cancel()
            await asyncio.wait((self._connecting,))
        if self._link is not None:
            self._link.leave()

    def __del__(self) -> None:
        # The event loop would keep the connection of a channel that nobody has closed.
        link = self._link
        if link is not None and link.transport is not None and not link.loop.is_closed():
            link.loop.call_soon_threadsafe(link.leave)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()


def _tls_context(tls: Tls) -> "ssl.SSLContext":
    # Imported here, so that channels without TLS do not load it.
    from orchestra.aio.rpc.http2.certificates import client_context

    return client_context(tls)


def _give_up(link: ClientConnection, transport: asyncio.Transport | None) -> None:
    """Disconnects a connection that is not ready, and whose readiness nobody waits for any more."""
    if not link.ready.cancel() and not link.ready.cancelled():
        link.ready.exception()
    if transport is not None:
        transport.abort()
    link.abort("the attempt was given up")


def _cause(error: Exception) -> str:
    """Why an attempt to connect has failed."""
    if not isinstance(error, OSError):
        return f"{causes.UNKNOWN_HOST}: {error}"
    if isinstance(error, TimeoutError):
        return causes.SILENT
    if isinstance(error, Refusal):
        return str(error)
    if isinstance(error, socket.gaierror):
        return f"{causes.UNKNOWN_HOST}: {str(error.strerror).lower()}"
    return socket_failure(error).lower() if error.errno else str(error)
