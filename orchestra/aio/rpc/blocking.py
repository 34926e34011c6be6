"""Unary gRPC calls on a blocking socket, without asyncio.

Short commands such as `orchestra get` use it, since importing asyncio takes longer than the command. A call
that fails raises `Unanswered`. The caller then repeats it on a channel of `open_channel`, which can fail
over, retry and decode errors.
"""

import socket
import time
from typing import TYPE_CHECKING, Any, Final

from orchestra.aio.http2.connection import DATA, HEADERS, ROOM, Connection
from orchestra.aio.http2.errors import Http2Error
from orchestra.aio.http2.grpc.heads import ResponseHead, Trailers, request_block, request_block_rest
from orchestra.aio.http2.grpc.inbox import Inbox
from orchestra.aio.http2.grpc.messages import PREFIX, BadMessage
from orchestra.aio.http2.grpc.metadata import Metadata
from orchestra.aio.http2.grpc.status import Code
from orchestra.aio.rpc.limits import RESPONSE_BYTES_MAX

if TYPE_CHECKING:
    from orchestra.aio.rpc.contract import Tls

# After these times the caller repeats the call on a channel, with the full deadline.
CONNECT_SECONDS: Final = 0.25
GREETING_SECONDS: Final = 0.5
ANSWER_SECONDS: Final = 2.0

_READ_BYTES: Final = 1 << 18


class Unanswered(Exception):
    """The call failed. Only reads may be repeated. code: the server's, if it has answered."""

    def __init__(self, why: str, code: Code = Code.UNAVAILABLE) -> None:
        super().__init__(why)
        self.code = code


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
                self._socket = client_context(tls).wrap_socket(plain, server_hostname=tls.server_name)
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
        http2 = self._http2
        deadline = time.monotonic() + self._seconds
        stream = http2.sender.open()
        block = request_block(method, self._authority, self._scheme, "orchestra")
        http2.sender.send_headers(stream, block + request_block_rest(self._seconds, metadata))
        http2.sender.send_data(stream, PREFIX.pack(0, len(request)) + request, end=True)
        call = _Response(Inbox(http2.sender, stream, RESPONSE_BYTES_MAX, single=True, compressible=True))
        try:
            while call.trailers is None:
                while output := http2.sender.take_output():
                    self._socket.sendall(output)
                left = deadline - time.monotonic()
                if left <= 0:
                    raise Unanswered("the answer takes too long")
                self._socket.settimeout(min(left, self._greeting_seconds))
                data = self._socket.recv(_READ_BYTES)
                self._greeting_seconds = self._seconds
                if not data:
                    raise Unanswered("the server has closed the connection")
                for kind, of, value, ended in http2.receive(data, time.monotonic()):
                    if of is stream:
                        call.take(kind, value, ended)
                if http2.failure is not None:
                    raise http2.failure
            if call.trailers.code is not Code.OK:
                raise Unanswered(
                    call.trailers.details or "the server answers with an error", call.trailers.code
                )
            call.inbox.end()
            return call.inbox.take(), call.trailers.metadata
        except (OSError, Http2Error, BadMessage) as error:
            raise Unanswered("no answer that can be read") from error


class _Response:
    """What has arrived of a response."""

    def __init__(self, inbox: Inbox) -> None:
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
