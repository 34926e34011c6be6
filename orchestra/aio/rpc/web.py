"""The interface between Orchestra's gRPC server and its handlers for plain HTTP requests.

A handler sees the same `HttpRequest` for HTTP/2, which our own implementation serves, and for HTTP/1.1, which
aiohttp serves.
"""

import json
from collections.abc import Awaitable, Callable, Sequence
from typing import Final, NamedTuple, Protocol

from orchestra.aio.rpc.contract import RequestOrigin

# Names are in lower case. A name may occur several times.
Headers = Sequence[tuple[str, str]]
# In a response, this header makes the server close the connection gracefully. With HTTP/2 it sends GOAWAY.
CLOSE: Final = ("connection", "close")
# How long the server waits, after it has sent everything, for a slow client to read it and close the
# connection.
LINGER_SECONDS: Final = 300.0


class HttpResponse(NamedTuple):
    """A complete response. The server adds Content-Length, and omits the body for a HEAD request."""

    status: int
    headers: Headers = ()
    body: bytes = b""


def json_reply(
    value: object, *headers: tuple[str, str], status: int = 200, media_type: str = "application/json"
) -> HttpResponse:
    return HttpResponse(status, (("content-type", media_type), *headers), json.dumps(value).encode())


class WebSocket(Protocol):
    """The server's side of a WebSocket. Pings are answered only while a task waits in `receive`."""

    async def receive(self) -> bytes | str | None:
        """Returns the next message, or None once the client has closed the WebSocket."""
        ...

    async def send(self, message: bytes | str) -> None:
        """Sends a binary or a text message, and waits while the client is slow. Raises: ConnectionError."""
        ...

    async def keep_alive(self) -> None:
        """Sends a WebSocket Pong frame, to detect a disconnected client while no task waits in `receive`.

        Raises: ConnectionError.
        """
        ...

    async def close(self) -> None:
        """Closes the WebSocket with the closing handshake."""
        ...


class CannotUpgrade(ValueError):
    """A request is not a valid HTTP/1.1 request to upgrade to another protocol."""


class HttpRequest:
    """One request, with methods to stream its body and its response.

    HTTP/1.1 and HTTP/2 each have a subclass. The handler's task is cancelled when the client cancels the
    request or disconnects.
    """

    __slots__ = ("has_begun", "headers", "method", "origin", "target")

    def __init__(self, method: str, target: str, headers: Headers, origin: RequestOrigin) -> None:
        self.method = method
        # The path and the query, as the client sent them.
        self.target = target
        # HTTP/2's `:authority` appears here as `host`.
        self.headers = headers
        self.origin = origin
        # Whether the status has been sent, so that the handler can no longer return an HttpResponse.
        self.has_begun = False

    def header(self, name: str) -> str:
        """Returns the first value of a header, or "" if there is none."""
        for key, value in self.headers:
            if key == name:
                return value
        return ""

    def values(self, name: str) -> list[str]:
        """Returns the items of a list-valued header, which may be comma-separated or on several lines."""
        items = (item.strip() for key, value in self.headers if key == name for item in value.split(","))
        return [item for item in items if item]

    def peer(self) -> str:
        """Returns the client's address, HOST:PORT."""
        raise NotImplementedError

    def peer_certificate(self) -> bytes | None:
        """Returns the client's certificate as DER, or None if it has presented none."""
        raise NotImplementedError

    async def read(self) -> bytes:
        """Returns the next chunk of the body, or b"" at its end. Raises: ConnectionError."""
        raise NotImplementedError

    async def begin(self, status: int, headers: Headers) -> None:
        """Sends the status and the headers.

        The body follows with `write`, and ends when the handler returns.
        """
        raise NotImplementedError

    async def write(self, data: bytes, seconds: float | None = None) -> None:
        """Sends a chunk of the body, and waits while the client reads slowly.

        Raises: ConnectionError, also if the client has not read the chunk within `seconds`.
        """
        raise NotImplementedError

    def abort(self) -> None:
        """Aborts the response, so that the client cannot mistake it for a complete one."""
        raise NotImplementedError

    async def websocket(self, protocol: str = "", *, is_bulk: bool = False) -> WebSocket:
        """Accepts the request as a WebSocket, with a subprotocol the client offered. Raises: CannotUpgrade.

        Set `is_bulk` if large amounts of data, such as files, will be transferred. It has three effects:

        - The size limit for a received message is higher.
        - The client's Close frame is answered only when the handler calls `close`, not at once.
        - `close` waits up to LINGER_SECONDS for a slow client to read the remaining data.
        """
        raise CannotUpgrade("a WebSocket needs HTTP/1.1")

    async def switch(self, headers: Headers) -> None:
        """Sends 101 Switching Protocols. From then on, `read` and `write` carry the connection's raw bytes.

        Raises: CannotUpgrade.
        """
        raise CannotUpgrade("an upgrade to another protocol needs HTTP/1.1")


# Answers a request. It returns an HttpResponse, or None if it has used `begin`, `websocket` or `switch`.
HttpHandler = Callable[[HttpRequest], Awaitable[HttpResponse | None]]
