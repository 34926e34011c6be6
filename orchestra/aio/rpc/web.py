"""An HTTP request that is no gRPC call, as its handler sees it, whether HTTP/1.1 or HTTP/2 carries it."""

import json
from collections.abc import Awaitable, Callable, Sequence
from typing import Any, Final, NamedTuple, Protocol

from orchestra.aio.rpc.contract import Origin

# Names are lower case. A name may stand several times.
Headers = Sequence[tuple[str, str]]
# In a reply, this header asks the client to use another connection from now on, in HTTP/2 too.
CLOSE: Final = ("connection", "close")
# How long a connection that has sent everything waits for a slow client to read it and to close.
LINGER_SECONDS: Final = 300.0


class Reply(NamedTuple):
    """A whole response. The server adds its length, and sends no body to a HEAD request."""

    status: int
    headers: Headers = ()
    body: bytes = b""


def json_reply(
    value: Any, *headers: tuple[str, str], status: int = 200, media_type: str = "application/json"
) -> Reply:
    """Returns a response with a value as JSON."""
    return Reply(status, (("content-type", media_type), *headers), json.dumps(value).encode())


class WebSocket(Protocol):
    """A request that has become a WebSocket. Pings are answered while a task waits in `receive`."""

    async def receive(self) -> bytes | str | None:
        """Returns the next message, or None once the other end has closed."""
        ...

    async def send(self, message: bytes | str) -> None:
        """Sends a binary or a text message, and waits while the client is slow. Raises: ConnectionError."""
        ...

    async def keep_alive(self) -> None:
        """Sends a pong without a ping, while nobody waits in `receive`. Raises: ConnectionError."""
        ...

    async def close(self) -> None:
        """Ends the WebSocket in the orderly way."""
        ...


class CannotUpgrade(ValueError):
    """A request does not ask for another protocol in the way that HTTP/1.1 demands."""


class Request:
    """One request, with the means to answer it piece by piece. Each version of HTTP has a subclass.

    Its handler's task is cancelled when the client gives up or disconnects.
    """

    __slots__ = ("has_begun", "headers", "method", "origin", "target")

    def __init__(self, method: str, target: str, headers: Headers, origin: Origin) -> None:
        self.method = method
        # The path and the query, as the client sent them.
        self.target = target
        # HTTP/2's authority stands here as `host`.
        self.headers = headers
        self.origin = origin
        # Whether the status is sent, so that no Reply can follow.
        self.has_begun = False

    def header(self, name: str) -> str:
        """Returns the first value of a header, or "" if there is none."""
        for key, value in self.headers:
            if key == name:
                return value
        return ""

    def values(self, name: str) -> list[str]:
        """Returns the items of a header that is a list, whether commas or lines part them."""
        items = (item.strip() for key, value in self.headers if key == name for item in value.split(","))
        return [item for item in items if item]

    def peer(self) -> str:
        """Returns the client's address, HOST:PORT."""
        raise NotImplementedError

    def peer_certificate(self) -> bytes | None:
        """Returns the client's certificate as DER, or None if it has shown none."""
        raise NotImplementedError

    async def read(self) -> bytes:
        """Returns the next piece of the body, and b"" at its end. Raises: ConnectionError."""
        raise NotImplementedError

    async def begin(self, status: int, headers: Headers) -> None:
        """Sends status and headers. The body follows by `write`, and ends when the handler returns."""
        raise NotImplementedError

    async def write(self, data: bytes, seconds: float | None = None) -> None:
        """Sends a piece of the body, and waits while the client reads slowly.

        Raises: ConnectionError, also if the client has not taken the piece within `seconds`.
        """
        raise NotImplementedError

    def abort(self) -> None:
        """Breaks the response off, so that the client cannot take it for a whole one."""
        raise NotImplementedError

    async def websocket(self, protocol: str = "", *, is_bulk: bool = False) -> WebSocket:
        """Accepts the request as a WebSocket, with a protocol that it offers. Raises: CannotUpgrade.

        One that `is_bulk` carries files. It takes large messages, leaves it to `close` to answer the client's
        close, and there waits for a slow client, which would otherwise lose the end of what was sent.
        """
        raise CannotUpgrade("a WebSocket needs HTTP/1.1")

    async def switch(self, headers: Headers) -> None:
        """Answers 101 with these headers. From then on, `read` and `write` carry the connection's own bytes.

        Raises: CannotUpgrade.
        """
        raise CannotUpgrade("an upgrade to another protocol needs HTTP/1.1")


# Answers a request: it returns a Reply, or None after it has used `begin`, `websocket` or `switch`.
Web = Callable[[Request], Awaitable[Reply | None]]
