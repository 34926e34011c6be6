"""gRPC calls with one request on a blocking socket, without asyncio.

Short commands such as `orchestra get` use it, since importing asyncio takes longer than the command. A call
that fails raises `Unanswered`. The caller then repeats it on a channel of `open_channel`, which can fail
over, retry and decode errors.
"""

import socket
import time
from collections.abc import Iterator
from typing import TYPE_CHECKING, Any, Final

from orchestra.aio.http2.connection import DATA, HEADERS, ROOM, Connection, Stream
from orchestra.aio.http2.errors import Http2Error
from orchestra.aio.http2.grpc.heads import ResponseHead, Trailers, request_block, request_block_rest
from orchestra.aio.http2.grpc.inbox import Inbox
from orchestra.aio.http2.grpc.messages import PREFIX, BadMessage
from orchestra.aio.http2.grpc.metadata import Metadata
from orchestra.aio.http2.grpc.status import Code
from orchestra.aio.rpc import causes
from orchestra.aio.rpc.limits import CLIENT_KEEPALIVE, FAILOVER_KEEPALIVE, RESPONSE_BYTES_MAX

if TYPE_CHECKING:
    from orchestra.aio.rpc.contract import Tls

# After these times the caller repeats the call on a channel, with the full deadline.
CONNECT_SECONDS: Final = 0.25
GREETING_SECONDS: Final = 0.5
ANSWER_SECONDS: Final = 2.0

_READ_BYTES: Final = 1 << 18
_PING: Final = b"blocking"


class Unanswered(Exception):
    """The call failed. Only reads may be repeated. code, metadata: the server's, if it has answered."""

    def __init__(self, why: str, code: Code = Code.UNAVAILABLE, metadata: Metadata = ()) -> None:
        super().__init__(why)
        self.code = code
        self.metadata = metadata


class BlockingChannel:
    """A connection to one server, for one call at a time.

    Raises: ConnectionRefusedError when nothing listens at the address, Unanswered when it cannot be reached.
    """

    def __init__(
        self,
        address: str,
        tls: "Tls | None" = None,
        seconds: tuple[float, float] | None = None,
        *,
        has_others: bool = False,
    ) -> None:
        """Connects to HOST:PORT. `seconds` holds the time limits for connecting and for an answer.

        has_others: the caller knows other servers, so one that says nothing at all is given up sooner.
        """
        connect_seconds, self._seconds = seconds or (CONNECT_SECONDS, ANSWER_SECONDS)
        # The time limit until the server has sent its first bytes.
        self._greeting_seconds = GREETING_SECONDS if has_others else self._seconds
        self._keepalive = FAILOVER_KEEPALIVE if has_others else CLIENT_KEEPALIVE
        host, _, port = address.rpartition(":")
        if not host or not port.isdecimal() or int(port) > 65535:
            raise Unanswered(f"{address} is not HOST:PORT")
        try:
            # As bytes, because for a str Python imports the codec of international names.
            destination: Any = (host.strip("[]").encode("ascii"), int(port))
            self._socket = socket.create_connection(destination, connect_seconds)
        except ConnectionRefusedError:
            raise
        except (OSError, ValueError) as error:
            raise Unanswered(f"cannot connect to {address}") from error
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._authority = address
        self._http2 = Connection(client=True)
        self._scheme = b"http" if tls is None else b"https"
        if tls is not None:
            self._start_tls(tls)

    def _start_tls(self, tls: "Tls") -> None:
        import ssl

        from orchestra.aio.rpc.http2.certificates import cause_of, client_context

        with self._socket as plain:
            plain.settimeout(self._greeting_seconds)
            try:
                name = tls.server_name.encode() if tls.server_name.isascii() else tls.server_name
                self._socket = client_context(tls).wrap_socket(plain, server_hostname=name)
            except ssl.SSLError as error:
                raise Unanswered(cause_of(error, server_side=False)) from error
            except OSError as error:
                raise Unanswered("it has ended the TLS handshake") from error

    @property
    def ends(self) -> tuple[Any, Any]:
        """The socket's own address, and the server's. Raises: OSError."""
        return self._socket.getsockname(), self._socket.getpeername()

    def close(self) -> None:
        """Ends the connection."""
        self._socket.close()

    def unary(self, method: str, request: bytes, metadata: Metadata = ()) -> tuple[bytes, Metadata]:
        """The response message of a call, and the metadata that came after it.

        method: "/package.Service/Method".
        Raises: Unanswered, also when the server answers with an error.
        """
        deadline = time.monotonic() + self._seconds
        call = self._begin(method, request, metadata, is_unary=True)
        try:
            while call.trailers is None:
                left = deadline - time.monotonic()
                if left <= 0:
                    raise Unanswered("the answer takes too long")
                self._exchange(call, min(left, self._greeting_seconds))
            trailing = call.end()
            return call.inbox.take(), trailing
        except (OSError, Http2Error, BadMessage) as error:
            raise Unanswered("no answer that can be read") from error

    def stream(self, method: str, request: bytes, metadata: Metadata = ()) -> Iterator[bytes]:
        """Sends the first request of a call that streams both ways, and yields the responses.

        The call has no deadline, and pings find a server that has fallen silent. It ends with the connection.
        Raises: Unanswered, also when the server ends the call with an error.
        """
        call = self._begin(method, request, metadata, is_unary=False)
        try:
            while call.trailers is None:
                try:
                    self._exchange(call, self._keepalive.interval_ms / 1000)
                except TimeoutError:
                    self._http2.control.ping(_PING)
                    self._exchange(call, self._keepalive.timeout_ms / 1000)
                while call.inbox:
                    yield call.inbox.take()
            call.end()
        except TimeoutError as error:
            raise Unanswered(causes.FELL_SILENT) from error
        except (OSError, Http2Error, BadMessage) as error:
            raise Unanswered(causes.CLOSED) from error

    def _begin(self, method: str, request: bytes, metadata: Metadata, *, is_unary: bool) -> "_Response":
        sender = self._http2.sender
        stream = sender.open()
        block = request_block(method, self._authority, self._scheme, "orchestra")
        sender.send_headers(stream, block + request_block_rest(self._seconds if is_unary else None, metadata))
        sender.send_data(stream, PREFIX.pack(0, len(request)) + request, end=is_unary)
        return _Response(
            stream, Inbox(sender, stream, RESPONSE_BYTES_MAX, single=is_unary, compressible=True)
        )

    def _exchange(self, call: "_Response", seconds: float) -> None:
        """Sends what is due, and reads once. Raises: Unanswered, OSError, Http2Error, BadMessage."""
        http2 = self._http2
        self._socket.settimeout(seconds)
        while output := http2.sender.take_output():
            self._socket.sendall(output)
        data = self._socket.recv(_READ_BYTES)
        self._greeting_seconds = self._seconds
        if not data:
            raise Unanswered(causes.CLOSED)
        for kind, of, value, ended in http2.receive(data, time.monotonic()):
            if of is call.stream and call.trailers is None:
                call.take(kind, value, ended)
        if http2.failure is not None:
            raise http2.failure


class _Response:
    """What has arrived of a response."""

    def __init__(self, stream: Stream, inbox: Inbox) -> None:
        self.stream = stream
        self.inbox = inbox
        self.trailers: Trailers | None = None
        self._begun = False

    def take(self, kind: int, value: Any, ended: bool) -> None:
        """One event of the stream. Raises: Unanswered, BadMessage, StreamFailure."""
        if kind == DATA and self._begun and not ended:
            self.inbox.receive(value)
        elif kind == HEADERS and ended:
            self.trailers = Trailers(value.fields, first=not self._begun)
        elif kind == HEADERS and not self._begun:
            if ResponseHead(value.fields).code is not None:
                raise Unanswered("the server does not answer with gRPC")
            self._begun = True
        elif kind != ROOM:
            raise Unanswered("the server ends the call")

    def end(self) -> Metadata:
        """Returns the metadata of a call that has ended well. Raises: Unanswered, BadMessage."""
        assert self.trailers is not None
        if self.trailers.code is not Code.OK:
            why = self.trailers.details or "the server answers with an error"
            raise Unanswered(why, self.trailers.code, self.trailers.metadata)
        self.inbox.end()
        return self.trailers.metadata
