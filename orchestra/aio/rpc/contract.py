"""The interfaces of gRPC servers, channels and calls, as handlers and callers use them.

Both engines implement them. The names and semantics are those of `grpc.aio`, except that every failed call
raises CallError. Messages have the type `Any`, because their classes come from protobuf descriptors at run
time.

COMPRESSED is a metadata entry. If a caller or a handler sends it, the messages that it sends are gzipped.
"""

from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from dataclasses import dataclass, field
from typing import Any, Final, NoReturn, Protocol, Self

from orchestra.aio.http2.grpc.metadata import COMPRESSED as COMPRESSED
from orchestra.aio.http2.grpc.status import Code as Code
from orchestra.aio.rpc import causes
from orchestra.aio.rpc.limits import Keepalive
from orchestra.base.errors import OrchestraError

# Keys are lower case. Values of keys that end in "-bin" are bytes, all others text.
Metadata = tuple[tuple[str, str | bytes], ...]


class _Eof:
    """The type of EOF."""

    def __repr__(self) -> str:
        return "EOF"

    def __bool__(self) -> bool:
        return False


# What `read()` returns when the peer will send no more messages.
EOF: Final = _Eof()


class CallError(OrchestraError):
    """A call has ended with a status other than OK.

    details: the server's message. If the server did not answer, a text from `causes.py`, such as "connection
        refused".
    sent: False if the server has certainly not processed the request, so that a retry is safe.
    """

    def __init__(
        self,
        code: Code,
        details: str = "",
        *,
        initial_metadata: Metadata = (),
        trailing_metadata: Metadata = (),
        sent: bool = True,
    ) -> None:
        super().__init__(f"{code.name}: {details}")
        self.code = code
        self.details = details
        self.initial_metadata = initial_metadata
        self.trailing_metadata = trailing_metadata
        self.sent = sent

    @property
    def cause(self) -> str:
        """A short text for users that explains why the call failed."""
        if self.code is Code.DEADLINE_EXCEEDED:
            return causes.TIMED_OUT
        return self.details or self.code.name.lower().replace("_", " ")


class Aborted(Exception):
    """Raised by `Context.abort()` to end the handler, which must not catch it. Its argument is the Code."""


class RequestOrigin:
    """A connection to a server. All calls and HTTP requests that arrive on it share this object."""

    __slots__ = (
        "__weakref__",
        "authority",
        "has_tls",
        "keepalive",
        "local_uid",
        "pause_ms_max",
        "ping_timeout_ms_min",
        "socket",
        "state",
    )

    def __init__(
        self,
        socket: Any = None,
        has_tls: bool = False,
        authority: bytes | None = None,
        local_uid: int | None = None,
    ) -> None:
        # The socket, or None with the grpcio engine, which does not expose it.
        self.socket = socket
        self.has_tls = has_tls
        # The CA certificate (DER) that verified the client's certificate, or None if the client sent none.
        self.authority = authority
        # The caller's Unix user, if it is a host process of root or of the server's user at the local socket.
        self.local_uid = local_uid
        # The authenticated caller, as cached by the server's AccessGuard. None until it is known.
        self.state: Any = None
        # A handler may set this to override the server's keep-alive for this connection. grpcio ignores it.
        self.keepalive: Keepalive | None = None
        # A handler may set this to wait at least so long for the answer to a ping, whatever the keep-alive
        # is.
        self.ping_timeout_ms_min = 0
        # A handler may set this to let the peer's process be silent for so long, while its kernel still
        # acknowledges TCP segments.
        self.pause_ms_max = 0


class Context(Protocol):
    """A handler's view of its call.

    The handler's task is cancelled when the caller cancels the call, disconnects or reaches its deadline.
    """

    def invocation_metadata(self) -> Metadata:
        """Returns the metadata that the caller sent with the call."""
        ...

    def time_remaining(self) -> float | None:
        """Returns the seconds until the caller's deadline, or None if there is no deadline."""
        ...

    def peer(self) -> str:
        """Returns the caller's address, HOST:PORT or unix:PATH."""
        ...

    def peer_certificate(self) -> bytes | None:
        """Returns the caller's verified client certificate as DER, or None if it has presented none."""
        ...

    def origin(self) -> RequestOrigin:
        """Returns the connection on which the call arrived."""
        ...

    async def send_initial_metadata(self, metadata: Metadata) -> None:
        """Sends the response headers now. Otherwise they are sent with the first message."""
        ...

    def set_trailing_metadata(self, metadata: Metadata) -> None:
        """Sets the metadata that is sent with the status."""
        ...

    def trailing_metadata(self) -> Metadata:
        """Returns the trailing metadata that has been set so far."""
        ...

    async def read(self) -> Any:
        """Returns the next request message, or EOF. Raises: CallError if the call has failed."""
        ...

    async def write(self, message: Any) -> None:
        """Sends a response message, and waits while the caller reads slowly.

        Raises: CallError once the call has ended.
        """
        ...

    async def abort(self, code: Code, details: str = "", trailing_metadata: Metadata = ()) -> NoReturn:
        """Ends the call with an error. Raises: Aborted."""
        ...


@dataclass(frozen=True, slots=True)
class Method:
    """A gRPC method that a server offers."""

    # "/package.Service/Method".
    path: str
    # Receives the request, or an async iterator of requests if `streams_requests`. It returns the response,
    # or writes the responses to the context if `streams_responses`.
    handler: Callable[[Any, Context], Awaitable[Any]]
    # Parses a request. None if the handler takes the encoded bytes.
    decode: Callable[[bytes], Any] | None
    # Serializes a response, unless that is `bytes` already. None if the handler produces only `bytes`.
    encode: Callable[[Any], bytes] | None
    streams_requests: bool = False
    streams_responses: bool = False
    # If set, it replaces the server's keep-alive on each connection that calls this method.
    keepalive: Keepalive | None = None


class Call(Protocol):
    """A caller's view of a call.

    Get a unary response with `await call`, and streamed responses with `read()` or `async for`. Every failure
    raises CallError. A call that was ended by `cancel()` or `Channel.close()` fails with the code CANCELLED.
    Cancelling a task that waits for a response also cancels the call.
    """

    def __await__(self) -> Any: ...

    def __aiter__(self) -> AsyncIterator[Any]: ...

    async def read(self) -> Any:
        """Returns the next response message, or EOF after the last message of a successful call."""
        ...

    async def write(self, message: Any) -> None:
        """Sends a request message, and waits while the server reads slowly.

        Raises: CallError once the call has ended, even with the status OK.
        """
        ...

    async def done_writing(self) -> None:
        """Signals to the server that no more requests follow."""
        ...

    async def initial_metadata(self) -> Metadata:
        """Waits for the response headers, and returns their metadata. Raises: CallError."""
        ...

    async def trailing_metadata(self) -> Metadata:
        """Waits for the end of the call, and returns the metadata that came with the status."""
        ...

    async def code(self) -> Code:
        """Waits for the end of the call, and returns its status code."""
        ...

    def done(self) -> bool:
        """Whether the call has ended."""
        ...

    def cancel(self) -> bool:
        """Cancels the call. Returns False if it had already ended."""
        ...

    def add_done_callback(self, callback: Callable[[Any], None]) -> None:
        """Calls `callback` when the call ends, or at once if it has already ended."""
        ...


class Channel(Protocol):
    """A connection to one server, opened by the first call and opened again after it is lost.

    Each of the first four methods returns a callable that starts a call:
    `call(request, timeout=None, metadata=())`. If the method streams its requests, `request` is a synchronous
    or asynchronous iterator, or is omitted by a caller that uses `write()`.

    The stubs that grpcio generates pass `_registered_method`, so the methods have to accept it.
    """

    def unary_unary(self, path: str, request_serializer: Any = None, response_deserializer: Any = None, _registered_method: bool = False) -> Callable[..., Call]: ...  # fmt: skip  # noqa: E501

    def unary_stream(self, path: str, request_serializer: Any = None, response_deserializer: Any = None, _registered_method: bool = False) -> Callable[..., Call]: ...  # fmt: skip  # noqa: E501

    def stream_unary(self, path: str, request_serializer: Any = None, response_deserializer: Any = None, _registered_method: bool = False) -> Callable[..., Call]: ...  # fmt: skip  # noqa: E501

    def stream_stream(self, path: str, request_serializer: Any = None, response_deserializer: Any = None, _registered_method: bool = False) -> Callable[..., Call]: ...  # fmt: skip  # noqa: E501

    async def connected(self) -> None:
        """Returns once the channel is connected. Raises: ConnectionRefusedError if an attempt fails."""
        ...

    async def announced_release(self) -> tuple[int, int] | None:
        """Connects, and returns the release in the server's HTTP/2 settings. Raises: CallError.

        It is None for a master of 0.7.0, and with grpcio, which does not show the settings.
        """
        ...

    async def wait_until_unresponsive(self) -> None:
        """Keeps pinging the server, and returns once a ping has been unanswered for too long.

        The limit is `probe_timeout_ms` of the channel's keep-alive settings. Cancelling this method and
        calling it again does not restart that time. If no connection is open, it returns too. It never closes
        a connection. With the grpcio engine, which cannot ping on demand, it never returns.
        """
        ...

    def set_keepalive(self, keepalive: Keepalive) -> None:
        """Changes the keep-alive, also for an open connection. The grpcio engine ignores this."""
        ...

    def fileno(self) -> int:
        """Returns the descriptor of the open connection's socket. It is -1 without one, and with grpcio."""
        ...

    @property
    def is_connected(self) -> bool:
        """Whether a connection is open."""
        ...

    async def close(self) -> None:
        """Cancels all calls, and closes the connection."""
        ...

    async def __aenter__(self) -> Self: ...

    async def __aexit__(self, *_: object) -> None: ...


@dataclass(frozen=True, slots=True)
class Tls:
    """The TLS settings of a client or a server: its own identity, and the peers it trusts.

    All bytes are PEM.
    """

    # The CA certificates that sign the peer's certificate. If there are none, a client trusts the machine's
    # CAs, and a server asks for no client certificate.
    authorities: bytes = b""
    # This side's own certificate and key. They are required for a server.
    certificate: bytes = b""
    key: bytes = field(default=b"", repr=False)
    # Whether the server refuses clients without a certificate. Otherwise a client certificate is optional.
    requires_client: bool = True
    # Whether the server also accepts connections without TLS, on the same port.
    allows_plain_text: bool = False
    # On a client, the name that the server's certificate must be valid for, or "" for the dialed host.
    # It is set only for connections within a cluster, so it also raises the minimum TLS version from 1.2 to
    # 1.3. A server sets it for that minimum, which does not apply if it accepts HTTP/1.1 besides gRPC.
    server_name: str = ""
    # A client's additional check. It receives the server's certificate and the CA certificate at the end of
    # its chain, both as DER. It returns a reason to reject the server, or "" to accept it.
    check: Callable[[bytes, bytes], str] | None = None
    # Whether a client moves to a master's local socket, as one without TLS does.
    prefers_local: bool = False


@dataclass(frozen=True, slots=True)
class LocalAccess:
    """Gives a server a local socket."""

    # The HOST:PORT at which other machines reach the server, or "".
    advertised: str = ""


class AccessGuard(Protocol):
    """Authenticates and authorizes the callers of a server, and supplies the server's TLS settings."""

    @property
    def tls(self) -> Tls | None:
        """The server's current TLS settings, or None if it serves only plain text."""
        ...

    @property
    def is_open(self) -> bool:
        """Whether it admits every caller. If not, the server must use the engine that exposes connections."""
        ...

    @property
    def local_access(self) -> LocalAccess | None:
        """None if callers on this machine need credentials too."""
        ...

    def on_renewal(self, renew: Callable[[Tls], None]) -> None:
        """Registers a callback that is called whenever `tls` changes."""
        ...

    def protect(self, method: Method) -> Method:
        """Returns the method wrapped in access checks. Raises: KeyError if none are defined for its path."""
        ...


class EngineServer(Protocol):
    """The part of a server that an engine implements. `RpcServer`, the class for applications, wraps it."""

    @property
    def accepted(self) -> int:
        """The number of connections that the server has accepted. Always 0 with the grpcio engine."""
        ...

    async def start(self, listen: str, further_hosts: Sequence[str] = ()) -> int:
        """Listens on HOST:PORT (port 0: a free one) or unix:PATH; returns the port.

        It also listens on that port of the `further_hosts`, which are IPv4 addresses. Raises: OSError.
        """
        ...

    def renew_tls(self, tls: Tls) -> None:
        """Changes the TLS settings for new connections. Open connections continue.

        Raises: UsageError if a certificate cannot be used, and always with the grpcio engine.
        """
        ...

    async def stop(self, grace_seconds: float) -> None:
        """Refuses new calls, and ends the calls that still run after `grace_seconds` with UNAVAILABLE."""
        ...
