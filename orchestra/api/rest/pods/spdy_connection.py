"""SPDY on a request's own connection, or inside a WebSocket: the client opens channels as it needs them."""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Mapping, Sequence
from functools import partial
from typing import Final, NamedTuple

from orchestra.aio.rpc.web import LINGER_SECONDS, HttpRequest, WebSocket
from orchestra.api.rest.pods import spdy
from orchestra.api.rest.pods.channels import Channel, deliver
from orchestra.base.errors import BadRequest, Forbidden

# Two for each connection of a port-forward.
STREAMS_MAX: Final = 512
# How long a client may take to open the streams that belong together.
OPEN_SECONDS: Final = 30.0
_VERSION: Final = "x-stream-protocol-version"
_EVENTS_PER_TURN: Final = 128

# Gets each new stream with its headers, and returns whether it takes it. If so, it calls `forget` in the end.
Accept = Callable[[Channel, Mapping[str, str]], bool]


class Wire(NamedTuple):
    """What carries the frames. `read` returns b"" at the end."""

    read: Callable[[], Awaitable[bytes]]
    write: Callable[[bytes], Awaitable[None]]
    close: Callable[[], Awaitable[None]]


def choose_version(request: HttpRequest, known: Sequence[str]) -> str:
    """Returns the first known protocol that a request for SPDY offers. Raises: BadRequest, Forbidden."""
    if "spdy/3.1" not in request.header("upgrade").lower():
        raise BadRequest("Upgrade request required")
    offered = request.values(_VERSION)
    if not offered:
        raise BadRequest("unable to upgrade: X-Stream-Protocol-Version is required")
    for each in offered:
        if each in known:
            return each
    raise Forbidden(
        f"unable to upgrade: unable to negotiate protocol: client supports [{' '.join(offered)[:200]}], "
        f"server accepts [{' '.join(known)}]"
    )


async def switched(request: HttpRequest, version: str) -> Wire:
    """Switches the request's connection to SPDY."""
    await request.switch((("connection", "Upgrade"), ("upgrade", "SPDY/3.1"), (_VERSION, version)))

    async def linger() -> None:
        # The client closes once it has read everything. A ping to a closed socket would reset the connection.
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(LINGER_SECONDS):
                while await request.read():
                    continue

    return Wire(request.read, request.write, linger)


def tunnelled(socket: WebSocket) -> Wire:
    """Returns the wire whose bytes are the messages of a WebSocket."""

    async def read() -> bytes:
        while (message := await socket.receive()) is not None:
            if message:
                return message.encode() if isinstance(message, str) else message
            await asyncio.sleep(0)
        return b""

    return Wire(read, socket.send, socket.close)


class SpdyLink:
    """A Link whose channels the client opens. Bound: STREAMS_MAX of them at a time."""

    def __init__(self, wire: Wire, accept: Accept) -> None:
        self._wire = wire
        self._accept = accept
        self._encoder = spdy.Encoder()
        self._channels: dict[int, Channel] = {}
        self._numbers: dict[Channel, int] = {}

    async def listen(self) -> None:
        """Reads frames until the client closes. Raises: ConnectionError."""
        decoder = spdy.Decoder()
        count = 0
        while data := await self._wire.read():
            for event in decoder.feed(data):
                await self._handle(event)
                count = count + 1
                if not count % _EVENTS_PER_TURN:
                    await asyncio.sleep(0)
        for channel in self._channels.values():
            channel.inbox.end()

    def forget(self, channel: Channel) -> None:
        """Drops a channel, and whatever still comes for it."""
        channel.inbox.discard()
        del self._channels[self._numbers.pop(channel)]

    async def close(self) -> None:
        """Ends every channel, and waits for the client to close."""
        for channel in self._channels.values():
            await channel.close()
        await self._wire.close()

    async def _handle(self, event: spdy.Event) -> None:
        match event:
            case spdy.Data(stream, data, is_last) if channel := self._channels.get(stream):
                await deliver(channel.inbox, data, partial(self._wire.write, spdy.ping(2)))
                if is_last:
                    channel.inbox.end()
            case spdy.Opened():
                await self._open(event)
            case spdy.Reset(stream) if channel := self._channels.get(stream):
                channel.inbox.end()
                channel.reset.set()
            case spdy.Ping(number) if number % 2:
                await self._wire.write(spdy.ping(number))

    async def _open(self, event: spdy.Opened) -> None:
        stream = event.stream
        channel = Channel(partial(self._send, event.stream))
        if len(self._channels) >= STREAMS_MAX or not self._accept(channel, event.headers):
            await self._wire.write(spdy.refusal(stream))
            return
        self._channels[stream] = channel
        self._numbers[channel] = stream
        if event.is_last:
            channel.inbox.end()
        # No other task has run since `accept`, so this precedes all data of the stream.
        await self._wire.write(self._encoder.accept(stream))

    async def _send(self, stream: int, data: bytes, is_last: bool) -> None:
        await self._wire.write(spdy.data_frame(stream, data, is_last))
