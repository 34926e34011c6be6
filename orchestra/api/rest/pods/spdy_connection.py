"""The server side of a SPDY connection, for exec, attach and port forwarding.

SPDY runs either directly on an upgraded HTTP connection, or tunnelled in a WebSocket. The client opens
streams as it needs them, and each becomes a `StreamChannel`. `is_last` is SPDY's FIN flag: the sender has no
more data for the stream.
"""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Mapping, Sequence
from functools import partial
from typing import Final, NamedTuple

from orchestra.aio.rpc.web import LINGER_SECONDS, HttpRequest, WebSocket
from orchestra.api.rest.pods import spdy
from orchestra.api.rest.pods.channels import StreamChannel, deliver
from orchestra.base.errors import BadRequest, Forbidden

# The most open streams of one connection. Port forwarding needs two for each forwarded connection.
STREAMS_MAX: Final = 512
# How long a client may take to open all streams of an exec or attach, or both of a forwarded connection.
OPEN_TIMEOUT_SECONDS: Final = 30.0
_PROTOCOL_HEADER: Final = "x-stream-protocol-version"
# `listen` yields to the event loop after this many events.
_EVENTS_PER_YIELD: Final = 128
# In SPDY, a server's pings have even ids and a client's have odd ones.
_SERVER_PING_ID: Final = 2

# Is called with each new stream and its headers, and returns whether to accept the stream. An accepted stream
# counts against STREAMS_MAX until it is passed to `SpdyConnection.forget`.
Accept = Callable[[StreamChannel, Mapping[str, str]], bool]


class SpdyTransport(NamedTuple):
    """The byte stream that carries the frames. `read` returns b"" at its end."""

    read: Callable[[], Awaitable[bytes]]
    write: Callable[[bytes], Awaitable[None]]
    close: Callable[[], Awaitable[None]]


def choose_spdy_protocol(request: HttpRequest, supported: Sequence[str]) -> str:
    """Returns the first supported protocol that a SPDY upgrade offers. Raises: BadRequest, Forbidden."""
    if "spdy/3.1" not in request.header("upgrade").lower():
        raise BadRequest("Upgrade request required")
    offered = request.values(_PROTOCOL_HEADER)
    if not offered:
        raise BadRequest("unable to upgrade: X-Stream-Protocol-Version is required")
    for each in offered:
        if each in supported:
            return each
    raise Forbidden(
        f"unable to upgrade: unable to negotiate protocol: client supports [{' '.join(offered)[:200]}], "
        f"server accepts [{' '.join(supported)}]"
    )


async def upgrade_to_spdy(request: HttpRequest, version: str) -> SpdyTransport:
    """Sends 101 Switching Protocols, and returns the request's connection as a transport for SPDY."""
    await request.switch((("connection", "Upgrade"), ("upgrade", "SPDY/3.1"), (_PROTOCOL_HEADER, version)))

    async def linger() -> None:
        # The client closes once it has read everything. If we closed first, a ping from the client would
        # reset the TCP connection, and the client would lose its unread data.
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(LINGER_SECONDS):
                while await request.read():
                    continue

    return SpdyTransport(request.read, request.write, linger)


def websocket_transport(socket: WebSocket) -> SpdyTransport:
    """Returns a transport that carries SPDY in the messages of a WebSocket."""

    async def read() -> bytes:
        while (message := await socket.receive()) is not None:
            if message:
                return message.encode() if isinstance(message, str) else message
            # Keep a flood of empty messages from blocking the event loop.
            await asyncio.sleep(0)
        return b""

    return SpdyTransport(read, socket.send, socket.close)


class SpdyConnection:
    """A connection whose channels the client opens, at most STREAMS_MAX at a time."""

    def __init__(self, transport: SpdyTransport, accept: Accept) -> None:
        self._transport = transport
        self._accept = accept
        self._encoder = spdy.Encoder()
        # The open channels by SPDY's stream ID, and the reverse mapping.
        self._channels: dict[int, StreamChannel] = {}
        self._stream_ids: dict[StreamChannel, int] = {}

    async def listen(self) -> None:
        """Reads frames until the client closes. Raises: ConnectionError."""
        decoder = spdy.Decoder()
        count = 0
        while data := await self._transport.read():
            for event in decoder.feed(data):
                await self._handle(event)
                count += 1
                if not count % _EVENTS_PER_YIELD:
                    await asyncio.sleep(0)
        for channel in self._channels.values():
            channel.inbox.end()

    def forget(self, channel: StreamChannel) -> None:
        """Drops a channel, and any data that still arrives for it."""
        channel.inbox.discard()
        del self._channels[self._stream_ids.pop(channel)]

    async def close(self) -> None:
        """Ends every channel, and waits for the client to close."""
        for channel in self._channels.values():
            await channel.close()
        await self._transport.close()

    async def _handle(self, event: spdy.Event) -> None:
        match event:
            case spdy.Data(stream, data, is_last) if stream in self._channels:
                channel = self._channels[stream]
                send_ping = partial(self._transport.write, spdy.ping(_SERVER_PING_ID))
                await deliver(channel.inbox, data, send_ping)
                if is_last:
                    channel.inbox.end()
            case spdy.Opened():
                await self._open(event)
            case spdy.Reset(stream) if stream in self._channels:
                channel = self._channels[stream]
                channel.inbox.end()
                channel.reset.set()
            case spdy.Ping(number) if number % 2:
                await self._transport.write(spdy.ping(number))

    async def _open(self, event: spdy.Opened) -> None:
        stream = event.stream
        channel = StreamChannel(partial(_send, self._transport, event.stream))
        if len(self._channels) >= STREAMS_MAX or not self._accept(channel, event.headers):
            await self._transport.write(spdy.refuse_stream(stream))
            return
        self._channels[stream] = channel
        self._stream_ids[channel] = stream
        if event.is_last:
            channel.inbox.end()
        # This reply must precede our data on the stream. Nothing has been awaited since `_accept`, so no
        # handler has had a chance to send any.
        await self._transport.write(self._encoder.accept(stream))


async def _send(transport: SpdyTransport, stream: int, data: bytes, is_last: bool) -> None:
    # It is not a method, because the connection and its channels would then form a reference cycle.
    await transport.write(spdy.data_frame(stream, data, is_last))
