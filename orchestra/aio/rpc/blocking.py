"""A minimal gRPC client on a blocking socket, for calls with one request message. It does not use asyncio.

Short commands such as `orchestra get` use it, because importing asyncio takes longer than the command itself.
It never retries, and most failures raise `BlockingCallError`. Where that is safe, the CLI then repeats the
call with the asyncio client (`channel.open_channel`), which can fail over, retry and decode errors.
"""

import socket
import time
from collections.abc import Iterator
from typing import TYPE_CHECKING, Any, Final

from orchestra.aio.http2.connection import Http2Connection
from orchestra.aio.http2.errors import Http2Error
from orchestra.aio.http2.grpc.headers import (
    ResponseHeaders,
    Trailers,
    fixed_request_block,
    per_call_request_block,
)
from orchestra.aio.http2.grpc.message_buffer import MessageBuffer
from orchestra.aio.http2.grpc.messages import PREFIX, BadMessage
from orchestra.aio.http2.grpc.metadata import Metadata
from orchestra.aio.http2.grpc.status import Code
from orchestra.aio.http2.stream import DATA, HEADERS, WRITABLE, Http2Stream
from orchestra.aio.rpc import causes
from orchestra.aio.rpc.limits import CLIENT_KEEPALIVE, FAILOVER_KEEPALIVE, RESPONSE_BYTES_MAX
from orchestra.aio.rpc.local_socket import connect_offered, offer_in
from orchestra.base.system.portability import IS_LINUX

if TYPE_CHECKING:
    from orchestra.aio.rpc.contract import Tls

# The timeouts for connecting, for the server's first bytes, and for the whole response. They are short,
# because the caller then repeats the call with the asyncio client and its full deadline.
CONNECT_SECONDS: Final = 0.25
FIRST_BYTES_SECONDS: Final = 0.5
ANSWER_SECONDS: Final = 2.0

_READ_BYTES: Final = 1 << 18
# The payload of keep-alive pings, which may be any 8 bytes.
_PING: Final = b"blocking"


class BlockingCallError(Exception):
    """A blocking call has failed. The server may have executed it, so only reads are safe to repeat.

    If the server has answered with an error, `code` and `metadata` are its status and trailing metadata.
    """

    def __init__(self, why: str, code: Code = Code.UNAVAILABLE, metadata: Metadata = ()) -> None:
        super().__init__(why)
        self.code = code
        self.metadata = metadata


class BlockingChannel:
    """A connection to one server, for one call at a time.

    Raises: ConnectionRefusedError if nothing listens at the address, BlockingCallError for other failures.
    """

    def __init__(
        self,
        address: str,
        tls: "Tls | None" = None,
        seconds: tuple[float, float] | None = None,
        *,
        has_others: bool = False,
        prefers_local: bool = False,
    ) -> None:
        """Connects to HOST:PORT. `seconds` holds the timeouts for connecting and for a response.

        has_others: the caller has other servers to try, so give up sooner if this one sends nothing.
        prefers_local: use the master's local socket even in an open cluster.
        """
        connect_seconds, self._response_seconds = seconds or (CONNECT_SECONDS, ANSWER_SECONDS)
        # The timeout of one read. It becomes `_response_seconds` once the server has sent its first bytes.
        self._read_timeout_seconds = FIRST_BYTES_SECONDS if has_others else self._response_seconds
        self._keepalive = FAILOVER_KEEPALIVE if has_others else CLIENT_KEEPALIVE
        host, _, port = address.rpartition(":")
        if not host or not port.isdecimal() or int(port) > 65535:
            raise BlockingCallError(f"{address} is not HOST:PORT")
        try:
            # The host is passed as bytes, because for a str Python would import the slow IDNA codec.
            destination: Any = (host.strip("[]").encode("ascii"), int(port))
            self._socket = socket.create_connection(destination, connect_seconds)
        except ConnectionRefusedError:
            raise
        except (OSError, ValueError) as error:
            raise BlockingCallError(f"cannot connect to {address}") from error
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._authority = address
        self._http2 = Http2Connection(client=True)
        self._scheme = b"http" if tls is None else b"https"
        if tls is not None:
            self._start_tls(tls)
        if IS_LINUX and (tls is None or tls.prefers_local):
            try:
                self._follow_offer(tls, prefers_local=prefers_local)
            except BaseException:
                self._socket.close()
                raise

    def _follow_offer(self, tls: "Tls | None", *, prefers_local: bool) -> None:
        """Waits for the server's settings, and moves to the local socket if they offer one."""
        control = self._http2.control
        try:
            while not control.is_ready:
                self._write_and_read(None, self._read_timeout_seconds)
            offer = offer_in(control.peer_local_socket)
            if offer is None or not (offer.is_required or prefers_local):
                return
            local = connect_offered(offer, self._socket, self._authority)
        except (OSError, Http2Error) as error:
            raise BlockingCallError("no valid response arrived") from error
        if local is not None:
            self._socket.close()
            self._socket = local
            self._http2 = Http2Connection(client=True)
            if tls is not None:
                self._start_tls(tls)

    def _start_tls(self, tls: "Tls") -> None:
        import ssl

        from orchestra.aio.rpc.native.certificates import cause_of, client_context

        with self._socket as plain:
            plain.settimeout(self._read_timeout_seconds)
            try:
                name = tls.server_name.encode() if tls.server_name.isascii() else tls.server_name
                self._socket = client_context(tls).wrap_socket(plain, server_hostname=name)
            except ssl.SSLError as error:
                explanation = cause_of(error, server_side=False)
                raise BlockingCallError(explanation) from error
            except OSError as error:
                raise BlockingCallError("it has ended the TLS handshake") from error

    @property
    def local_socket(self) -> socket.socket | None:
        """The connection, if it is at a master's local socket."""
        return self._socket if self._socket.family == socket.AF_UNIX else None

    @property
    def announced_release(self) -> tuple[int, int] | None:
        """The release in the server's HTTP/2 settings, which arrive before its first response."""
        return self._http2.control.peer_release

    def close(self) -> None:
        self._socket.close()

    def unary(self, method: str, request: bytes, metadata: Metadata = ()) -> tuple[bytes, Metadata]:
        """Makes a unary call to "/package.Service/Method". Returns the response and the trailing metadata.

        Raises: BlockingCallError, also when the server answers with an error.
        """
        deadline = time.monotonic() + self._response_seconds
        call = self._begin(method, request, metadata, is_unary=True)
        try:
            while call.trailers is None:
                left = deadline - time.monotonic()
                if left <= 0:
                    raise BlockingCallError("the answer takes too long")
                self._write_and_read(call, min(left, self._read_timeout_seconds))
            trailing = call.end()
            return call.messages.take(), trailing
        except (OSError, Http2Error, BadMessage) as error:
            raise BlockingCallError("no valid response arrived") from error

    def stream(self, method: str, request: bytes, metadata: Metadata = ()) -> Iterator[bytes]:
        """Starts a bidirectional streaming call, sends one request on it, and yields the responses.

        The call has no deadline, but pings detect a server that stops responding. To cancel it, close the
        channel.
        Raises: BlockingCallError, also when the server ends the call with an error.
        """
        call = self._begin(method, request, metadata, is_unary=False)
        try:
            while call.trailers is None:
                try:
                    self._write_and_read(call, self._keepalive.interval_ms / 1000)
                except TimeoutError:
                    self._http2.control.ping(_PING)
                    self._write_and_read(call, self._keepalive.timeout_ms / 1000)
                while call.messages:
                    yield call.messages.take()
            call.end()
        except TimeoutError as error:
            raise BlockingCallError(causes.STOPPED_RESPONDING) from error
        except (OSError, Http2Error, BadMessage) as error:
            raise BlockingCallError(causes.CLOSED) from error

    def _begin(self, method: str, request: bytes, metadata: Metadata, *, is_unary: bool) -> "_Response":
        sender = self._http2.sender
        stream = sender.open()
        # "orchestra" is the user agent.
        block = fixed_request_block(method, self._authority, self._scheme, "orchestra")
        sender.send_headers(
            stream, block + per_call_request_block(self._response_seconds if is_unary else None, metadata)
        )
        sender.send_data(stream, PREFIX.pack(0, len(request)) + request, end=is_unary)
        return _Response(
            stream, MessageBuffer(sender, stream, RESPONSE_BYTES_MAX, single=is_unary, compressible=True)
        )

    def _write_and_read(self, call: "_Response | None", seconds: float) -> None:
        """Writes all pending output, reads from the socket once, and passes the resulting events to `call`.

        Raises: BlockingCallError, OSError, Http2Error, BadMessage.
        """
        http2 = self._http2
        self._socket.settimeout(seconds)
        while output := http2.sender.take_output():
            self._socket.sendall(output)
        data = self._socket.recv(_READ_BYTES)
        self._read_timeout_seconds = self._response_seconds
        if not data:
            raise BlockingCallError(causes.CLOSED)
        for kind, stream, value, ended in http2.receive(data, time.monotonic()):
            if call is not None and stream is call.stream and call.trailers is None:
                call.handle_event(kind, value, ended)
        # `receive` does not raise an HTTP/2 connection error, but stores it in `failure`.
        if http2.failure is not None:
            raise http2.failure


class _Response:
    """The parts of a response that have arrived so far. It is complete once `trailers` is set."""

    def __init__(self, stream: Http2Stream, messages: MessageBuffer) -> None:
        self.stream = stream
        self.messages = messages
        self.trailers: Trailers | None = None
        self._has_headers = False

    def handle_event(self, kind: int, value: Any, ended: bool) -> None:
        """Handles one HTTP/2 event of the stream. Raises: BlockingCallError, BadMessage, Http2Error.

        `value` is the bytes of DATA or the decoded block of HEADERS. `ended` says that the server will send
        nothing more on the stream. WRITABLE only reports that our queued data has been sent.
        """
        if kind == DATA and self._has_headers and not ended:
            self.messages.receive(value)
        elif kind == HEADERS and ended:
            is_trailers_only_response = not self._has_headers
            self.trailers = Trailers(value.fields, first=is_trailers_only_response)
        elif kind == HEADERS and not self._has_headers:
            # `code` is set only if the HTTP status or the content type is not that of a gRPC response.
            if ResponseHeaders(value.fields).code is not None:
                raise BlockingCallError("the server does not answer with gRPC")
            self._has_headers = True
        elif kind != WRITABLE:
            raise BlockingCallError("the server ends the call")

    def end(self) -> Metadata:
        """Checks that the call has succeeded, and returns its trailing metadata.

        Raises: BlockingCallError, BadMessage.
        """
        assert self.trailers is not None
        if self.trailers.code is not Code.OK:
            why = self.trailers.details or "the server answers with an error"
            raise BlockingCallError(why, self.trailers.code, self.trailers.metadata)
        # This raises if the last message is incomplete, or if a unary response has none.
        self.messages.end()
        return self.trailers.metadata
