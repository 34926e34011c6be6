"""HTTP/1.1 with h11, for clients and small servers. Callers write the returned bytes, and set the timeouts.

A master's ports use aiohttp instead, which would add a quarter to the memory of an agent.
"""

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from http import HTTPStatus
from typing import Final, NamedTuple

import h11

# Returns at most the given number of bytes, or b"" at the end of the stream, like `StreamReader.read`.
Read = Callable[[int], Awaitable[bytes]]

PLAIN_TEXT: Final = {"Content-Type": "text/plain; charset=utf-8", "X-Content-Type-Options": "nosniff"}
_HEADERS_MAX: Final = 100
_RESPONSE_HEAD_BYTES_MAX: Final = 64 << 10
_GAP_BYTES: Final = 256
# Turns white space into spaces, and all else into "x". To search the result is faster than a regex.
_SHAPES: Final = b"".join(b" " if bytes([byte]).isspace() else b"x" for byte in range(256))
_LONG_GAP: Final = b"x" + b" " * _GAP_BYTES


class Connection(h11.Connection):
    """h11's connection, but it refuses a gap of 256 bytes of white space in a header or a chunk's size line.

    h11's time to reject such a line, if it is malformed, is quadratic in the gap: 32 KiB would block the
    event loop for seconds. So h11 gets data only up to the end of a gap. It passes a body on at once, so a
    gap that it then still holds is outside the body.
    """

    _withheld = b""
    _has_ended = False

    def receive_data(self, data: bytes) -> None:
        self._withheld += data
        self._has_ended = not data

    def next_event(self) -> h11.Event | type[h11.NEED_DATA] | type[h11.PAUSED]:
        event = super().next_event()
        while event is h11.NEED_DATA and (self._withheld or self._has_ended):
            unparsed = super().trailing_data[0][-len(_LONG_GAP) :]
            start = (unparsed + self._withheld).translate(_SHAPES).find(_LONG_GAP)
            size = len(self._withheld) if start < 0 else start + len(_LONG_GAP) - len(unparsed)
            if start >= 0 and not size:
                raise h11.RemoteProtocolError("too much white space outside the body")
            # With nothing withheld, this tells h11 of the end of the stream.
            super().receive_data(self._withheld[:size])
            self._withheld = self._withheld[size:]
            event = super().next_event()
        return event

    @property
    def trailing_data(self) -> tuple[bytes, bool]:
        return super().trailing_data[0] + self._withheld, self._has_ended


class BadHead(ConnectionError):
    """The peer's message has no valid head. `status` is the one with which a server refuses it."""

    def __init__(self, message: str, status: int = HTTPStatus.BAD_REQUEST) -> None:
        super().__init__(message)
        self.status = status


class NoHead(ConnectionError):
    """The peer has closed the connection before the end of a head."""


class RequestHead(NamedTuple):
    method: str
    target: str
    # By their names in lower case. The values of a repeated header are joined with commas.
    headers: Mapping[str, str]


class ServerConnection:
    """The server's side of a connection. It reads no bodies: a request with one is the connection's last.

    `received` is what the caller has already read from the connection.
    """

    def __init__(self, read: Read, head_bytes_max: int, *, received: bytes = b"") -> None:
        self._read = read
        self._head_bytes_max = head_bytes_max
        self._http = Connection(h11.SERVER, max_incomplete_event_size=head_bytes_max)
        if received:
            self._http.receive_data(received)
        self._omits_body = False

    async def read_request(self) -> RequestHead:
        """Waits for the next request. Raises: BadHead, NoHead, OSError."""
        if self.keeps_alive:
            self._http.start_next_cycle()
        self._omits_body = False
        request = await _read_head(self._http, self._read, self._head_bytes_max)
        assert isinstance(request, h11.Request)
        self._omits_body = request.method == b"HEAD"
        if request.method == b"CONNECT" or not request.http_version.startswith(b"1."):
            raise BadHead("the request is for a tunnel or for another version of HTTP")
        if len(request.headers) > _HEADERS_MAX:
            raise BadHead(f"more than {_HEADERS_MAX} headers")
        values: dict[str, list[str]] = {}
        for name, value in request.headers:
            values.setdefault(name.decode(), []).append(value.decode("latin-1"))
        headers = {name: ",".join(each) for name, each in values.items()}
        if "transfer-encoding" not in headers and headers.get("content-length", "0") == "0":
            # This is the request's EndOfMessage.
            self._http.next_event()
        return RequestHead(request.method.decode(), request.target.decode(), headers)

    @property
    def keeps_alive(self) -> bool:
        """Whether the response is complete, and the connection may carry another request."""
        return self._http.our_state is h11.DONE and self._http.their_state is h11.DONE

    def response(self, status: int, headers: Mapping[str, str], body: bytes, *, close: bool = True) -> bytes:
        """Encodes a whole response. It needs no request, so it can also refuse a malformed one."""
        head = self.head(status, {**headers, "Content-Length": str(len(body))}, close=close)
        return head + self.piece(body) + self.end()

    def text(self, status: int, text: str) -> bytes:
        """Encodes the connection's last response, with a line of text that may quote the request."""
        return self.response(status, PLAIN_TEXT, f"{text}\n".encode(errors="replace"))

    def head(self, status: int, headers: Mapping[str, str], *, close: bool = True) -> bytes:
        """Begins a response. Without Content-Length, its body is chunked if the client understands that."""
        if close or self._http.their_state is h11.SEND_BODY:
            headers = {**headers, "Connection": "close"}
        return self._send_head(h11.Response, status, headers)

    def piece(self, data: bytes) -> bytes:
        # An empty chunk would end the body.
        return self._http.send(h11.Data(data)) if data and not self._omits_body else b""

    def end(self) -> bytes:
        return self._http.send(h11.EndOfMessage())

    def switch(self, headers: Mapping[str, str]) -> bytes:
        """Accepts the request's header Upgrade, which it must have."""
        return self._send_head(h11.InformationalResponse, HTTPStatus.SWITCHING_PROTOCOLS, headers)

    def _send_head(
        self, kind: type[h11.Response | h11.InformationalResponse], status: int, headers: Mapping[str, str]
    ) -> bytes:
        fields = [(name.encode(), value.encode()) for name, value in headers.items()]
        return self._http.send(kind(status_code=status, reason=HTTPStatus(status).phrase, headers=fields))


async def status_of_get(
    reader: asyncio.StreamReader, writer: asyncio.StreamWriter, target: str, headers: Mapping[str, str]
) -> int:
    """Sends a connection's only request, and returns the status of the final response.

    `target` is percent-encoded, and `headers` includes Host. Raises: BadHead, NoHead, OSError.
    """
    http = Connection(h11.CLIENT, max_incomplete_event_size=_RESPONSE_HEAD_BYTES_MAX)
    fields = [*headers.items(), ("Connection", "close")]
    writer.write(http.send(h11.Request(method="GET", target=target, headers=fields)))
    response = await _read_head(http, reader.read, _RESPONSE_HEAD_BYTES_MAX)
    assert isinstance(response, h11.Response)
    return response.status_code


async def _read_head(http: Connection, read: Read, bytes_max: int) -> h11.Request | h11.Response:
    """Skips informational responses, which count towards `bytes_max`. Raises: BadHead, NoHead, OSError."""
    received = len(http.trailing_data[0])
    try:
        while True:
            event = http.next_event()
            if isinstance(event, h11.Request | h11.Response):
                return event
            if event is not h11.NEED_DATA:
                continue
            if received >= bytes_max:
                message = f"more than {bytes_max} bytes of headers"
                raise BadHead(message, HTTPStatus.REQUEST_HEADER_FIELDS_TOO_LARGE)
            data = await read(bytes_max - received)
            if not data:
                raise NoHead("incomplete response" if received else "no response")
            received += len(data)
            http.receive_data(data)
    except h11.RemoteProtocolError as error:
        raise BadHead(f"not valid HTTP/1.1: {error!s:.200}") from None
