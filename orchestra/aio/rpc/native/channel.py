"""The client channel of Orchestra's own gRPC implementation.

The channel connects and reconnects, with back-off, and starts a `ClientCall` on its current
`ClientConnection` for each call. Its methods from `unary_unary` to `stream_stream` have the signatures of
grpcio's channel, so that generated stubs can use it.
"""

import asyncio
import os
import socket
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Any, Final, Self

from orchestra.aio.backoff import Backoff
from orchestra.aio.http2.grpc import headers
from orchestra.aio.http2.grpc.metadata import Metadata
from orchestra.aio.http2.grpc.status import Code
from orchestra.aio.rpc import causes
from orchestra.aio.rpc.contract import CallError, Tls
from orchestra.aio.rpc.limits import (
    CLIENT_KEEPALIVE,
    RECONNECT_MS_MAX,
    RECONNECT_MS_MIN,
    REQUEST_BYTES_MAX,
    Keepalive,
)
from orchestra.aio.rpc.native.http2.base_connection import ExplainedConnectionError
from orchestra.aio.rpc.native.http2.client_call import ClientCall, ClientMethod
from orchestra.aio.rpc.native.http2.client_connection import ClientConnection
from orchestra.aio.rpc.native.sockets import dial
from orchestra.base.addresses import host_and_port
from orchestra.base.system.portability import socket_error_message

if TYPE_CHECKING:
    import ssl

_USER_AGENT: Final = "orchestra"
# The exceptions that the socket functions raise for a malformed host name or port.
_BAD_ADDRESS_ERRORS: Final = (ValueError, TypeError, OverflowError)


class Http2Channel:
    """A connection to one server, opened by the first call and opened again after it is lost.

    After a failed attempt to connect, calls fail at once with the same error until the back-off has passed.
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
        self._server_name = tls.server_name if tls else ""
        # An optional further check, for example that the server's certificate belongs to the control plane.
        self._check_certificate = tls.check if tls else None
        self._prefers_local = tls is None or tls.prefers_local
        # The most recent connection, which may have been closed since.
        self._connection: ClientConnection | None = None
        self.target = target
        # The name of the local socket at which the most recent connection is, or "".
        self.local_socket = ""
        # A call fails if one of its request messages is larger than this.
        self.request_bytes_max = request_bytes_max
        self._keepalive = keepalive
        self._tls = None if tls is None else _tls_context(tls)
        self._connecting: asyncio.Task[ClientConnection] | None = None
        self._backoff = Backoff(RECONNECT_MS_MIN, RECONNECT_MS_MAX)
        # The error of the last attempt to connect, and the loop time before which there is no new attempt.
        self._connect_error: CallError | None = None
        self._retry_at = 0.0
        self._closed = False
        self._authority = "localhost" if target.startswith("unix:") else target
        # The calls that have not ended. Each call removes itself.
        self.calls: set[ClientCall] = set()

    def _method_callable(
        self,
        path: str,
        encode: Any,
        decode: Any,
        *,
        streams_requests: bool = False,
        streams_responses: bool = False,
    ) -> Callable[..., ClientCall]:
        # The request headers that are the same for every call of the method, already encoded.
        fixed_headers = headers.fixed_request_block(
            path, self._authority, b"https" if self._tls else b"http", _USER_AGENT
        )
        method = ClientMethod(path, fixed_headers, encode, decode, streams_requests, streams_responses)
        return partial(self._call, method)

    def unary_unary(
        self,
        path: str,
        request_serializer: Any = None,
        response_deserializer: Any = None,
        _registered_method: bool = False,
    ) -> Callable[..., ClientCall]:
        return self._method_callable(path, request_serializer, response_deserializer)

    def unary_stream(
        self,
        path: str,
        request_serializer: Any = None,
        response_deserializer: Any = None,
        _registered_method: bool = False,
    ) -> Callable[..., ClientCall]:
        return self._method_callable(path, request_serializer, response_deserializer, streams_responses=True)

    def stream_unary(
        self,
        path: str,
        request_serializer: Any = None,
        response_deserializer: Any = None,
        _registered_method: bool = False,
    ) -> Callable[..., ClientCall]:
        return self._method_callable(path, request_serializer, response_deserializer, streams_requests=True)

    def stream_stream(
        self,
        path: str,
        request_serializer: Any = None,
        response_deserializer: Any = None,
        _registered_method: bool = False,
    ) -> Callable[..., ClientCall]:
        return self._method_callable(
            path, request_serializer, response_deserializer, streams_requests=True, streams_responses=True
        )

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
        if self._connection is not None and self._connection.accepts_calls:
            call.begin(self._connection, request)
        else:
            call.connect_first(request)
        return call

    async def get_connection(self) -> ClientConnection:
        """Returns a connection that accepts calls, and connects first if necessary. Raises: CallError."""
        if self._connection is not None and self._connection.accepts_calls:
            return self._connection
        loop = asyncio.get_running_loop()
        if self._connecting is None:
            if self._connect_error is not None and loop.time() < self._retry_at:
                raise self._connect_error.with_traceback(None)
            self._connecting = loop.create_task(self._connect())
            self._connecting.add_done_callback(self._on_connect_done)
        # All waiting calls share this attempt, so cancelling one of them must not cancel it.
        return await asyncio.shield(self._connecting)

    def _on_connect_done(self, task: "asyncio.Task[ClientConnection]") -> None:
        self._connecting = None
        if task.cancelled():
            return
        error = task.exception()
        if error is None:
            self._connection = task.result()
            self._connect_error = None
            self._backoff.reset()
        elif isinstance(error, CallError):
            self._connect_error = error
            self._retry_at = asyncio.get_running_loop().time() + self._backoff.next_ms() / 1000

    async def _connect(self) -> ClientConnection:
        try:
            async with asyncio.timeout(self._keepalive.connect_ms / 1000):
                return await self._connect_to_best_socket()
        except (OSError, *_BAD_ADDRESS_ERRORS) as error:
            raise CallError(Code.UNAVAILABLE, _cause(error), sent=False) from None

    async def _connect_to_best_socket(self, *, may_repeat: bool = True) -> ClientConnection:
        """Connects to the target, and moves on to the local socket that it offers. Raises: OSError."""
        dialed = await self._open()
        if not (self._prefers_local and dialed.http2.control.peer_local_socket):
            return dialed
        # Imported here, because an agent with a certificate never gets this far.
        from orchestra.aio.rpc.local_socket import connect_offered, offer_in
        from orchestra.base.system.local_sockets import is_local

        offer = offer_in(dialed.http2.control.peer_local_socket)
        # In an open cluster, daemons stay on TCP, where their addresses and packet rules apply. Other clients
        # move even there, so that they keep working when the cluster is closed.
        if offer is None or (self._keepalive.without_calls and not offer.is_required):
            return dialed
        try:
            if dialed.transport is None:
                raise ExplainedConnectionError(causes.CLOSED)
            tcp = dialed.transport.get_extra_info("socket")
            local = connect_offered(offer, tcp, self.target)
            # A stopping master may have closed the socket since its offer, and would refuse calls on TCP.
            if local is None and not (may_repeat and offer.is_required and is_local(tcp)):
                return dialed
        except BaseException:
            dialed.abort("the attempt was given up")
            raise
        dialed.close_when_idle()
        return await (self._connect_to_best_socket(may_repeat=False) if local is None else self._open(local))

    async def _open(self, local: socket.socket | None = None) -> ClientConnection:
        """Begins HTTP/2 at the target, or on a connection to its local socket. Raises: OSError."""
        loop = asyncio.get_running_loop()
        connection = ClientConnection(self._keepalive, with_tls=self._tls is not None)
        transport: asyncio.Transport | None = None
        try:
            protocol = connection if self._tls is None else self._with_tls(connection, self._tls)
            self.local_socket = "" if local is None else os.fsdecode(local.getpeername())
            if local is not None:
                transport, _ = await loop.create_unix_connection(lambda: protocol, sock=local)
            elif self.target.startswith("unix:"):
                path = self.target.removeprefix("unix:")
                transport, _ = await loop.create_unix_connection(lambda: protocol, path)
            else:
                dialled = await dial(*host_and_port(self.target))
                transport, _ = await loop.create_connection(lambda: protocol, sock=dialled)
            # This future resolves when the server's first HTTP/2 SETTINGS frame has arrived.
            await connection.ready
        except BaseException:
            _abandon(connection, transport)
            raise
        return connection

    def _with_tls(self, connection: ClientConnection, context: "ssl.SSLContext") -> asyncio.Protocol:
        """Returns the socket's protocol object, which runs TLS beneath the connection."""
        from orchestra.aio.rpc.native.tls import TlsTransport

        name = "localhost" if self.target.startswith("unix:") else host_and_port(self.target)[0]
        return TlsTransport(
            connection,
            context,
            server_name=self._server_name or name,
            on_handshake_done=connection.on_handshake_done,
            check=self._check_certificate,
        )

    async def connected(self) -> None:
        """Returns once the channel is connected. Raises: ConnectionRefusedError if an attempt fails."""
        if self._closed:
            raise ConnectionRefusedError(f"cannot connect to {self.target}: the channel is closed")
        try:
            await self.get_connection()
        except CallError as error:
            raise ConnectionRefusedError(f"cannot connect to {self.target}: {error.details}") from None

    async def announced_release(self) -> tuple[int, int] | None:
        try:
            return (await self.get_connection()).http2.control.peer_release
        except asyncio.CancelledError:
            # `close` cancels the attempt to connect, which must not look as if the caller were cancelled.
            caller = asyncio.current_task()
            if caller is not None and caller.cancelling():
                raise
            raise CallError(Code.CANCELLED, "the channel was closed", sent=False) from None

    async def wait_until_unresponsive(self) -> None:
        """Returns once the server does not respond to pings, or the connection is lost."""
        if self._connection is not None:
            await self._connection.wait_until_unresponsive()

    def set_keepalive(self, keepalive: Keepalive) -> None:
        """Changes the keep-alive, also for an open connection."""
        self._keepalive = keepalive
        if self._connection is not None:
            self._connection.origin.keepalive = keepalive

    def fileno(self) -> int:
        transport = None if self._connection is None else self._connection.transport
        if transport is None or transport.is_closing():
            return -1
        connected: socket.socket = transport.get_extra_info("socket")
        return connected.fileno()

    @property
    def is_connected(self) -> bool:
        """Whether a connection is open and accepts new calls."""
        return self._connection is not None and self._connection.accepts_calls

    async def close(self) -> None:
        """Cancels all calls, which leaves the connection idle, and closes it."""
        self._closed = True
        for call in tuple(self.calls):
            call.end(Code.CANCELLED, "the channel was closed")
        if self._connecting is not None:
            self._connecting.cancel()
            await asyncio.wait((self._connecting,))
        if self._connection is not None:
            self._connection.close_when_idle()

    def __del__(self) -> None:
        # If the channel was never closed, the event loop would keep its connection open forever.
        connection = self._connection
        if connection is not None and connection.transport is not None and not connection.loop.is_closed():
            connection.loop.call_soon_threadsafe(connection.close_when_idle)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()


def _tls_context(tls: Tls) -> "ssl.SSLContext":
    # Imported here, so that channels without TLS do not load it.
    from orchestra.aio.rpc.native.certificates import client_context

    return client_context(tls)


def _abandon(connection: ClientConnection, transport: asyncio.Transport | None) -> None:
    """Closes a connection whose set-up has failed or was cancelled."""
    # If `ready` already has an exception, retrieve it, so that asyncio does not log it.
    if not connection.ready.cancel() and not connection.ready.cancelled():
        connection.ready.exception()
    if transport is not None:
        transport.abort()
    connection.abort("the attempt was given up")


def _cause(error: Exception) -> str:
    """Returns a message that explains why an attempt to connect has failed."""
    if not isinstance(error, OSError):
        return f"{causes.UNKNOWN_HOST}: {error}"
    if isinstance(error, TimeoutError):
        return causes.TIMED_OUT
    if isinstance(error, ExplainedConnectionError):
        # Its message is already written for users.
        return str(error)
    if isinstance(error, socket.gaierror):
        return f"{causes.UNKNOWN_HOST}: {str(error.strerror).lower()}"
    return socket_error_message(error).lower() if error.errno else str(error)
