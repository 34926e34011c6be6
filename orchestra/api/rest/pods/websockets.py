"""Kubernetes' channels on a WebSocket: the first byte of a message says to which channel it belongs."""

import asyncio
import base64
from collections.abc import Collection
from functools import partial
from typing import Final

from orchestra.aio.rpc.web import HttpRequest, WebSocket
from orchestra.api.rest.pods.channels import Channel, deliver
from orchestra.base.errors import BadRequest
from orchestra.security.access.filters.guard import TOKEN_PROTOCOL

V5: Final = "v5.channel.k8s.io"
V4: Final = ("v4.channel.k8s.io", "v4.base64.channel.k8s.io")
# In V5, a message of this byte and a channel's number ends that channel.
_CLOSE: Final = 255
# Other tasks run after so many messages, which a client may send faster than they are read.
_MESSAGES_PER_TURN: Final = 128


def is_websocket(request: HttpRequest) -> bool:
    """Whether a request asks for a WebSocket."""
    return "websocket" in request.header("upgrade").lower()


def choose_protocol(request: HttpRequest, known: Collection[str]) -> str:
    """Returns the first known protocol that the client offers, or "" without offers. Raises: BadRequest."""
    offered = request.values("sec-websocket-protocol")
    offered = [each for each in offered if not each.startswith(TOKEN_PROTOCOL)]
    for each in offered:
        if each in known:
            return each
    if offered:
        raise BadRequest(f"requested protocol(s) are not supported: offer one of {', '.join(known)}")
    return ""


class WebSocketLink:
    """A Link with `count` channels. What the client sends to those that are not `read` is dropped."""

    def __init__(self, socket: WebSocket, protocol: str, count: int, read: Collection[int]) -> None:
        self._socket = socket
        self._is_base64 = "base64" in protocol
        self._can_close = protocol == V5
        self.channels = [Channel(partial(self._send, number)) for number in range(count)]
        for number, channel in enumerate(self.channels):
            if number not in read:
                channel.inbox.discard()

    async def listen(self) -> None:
        """Fills the inboxes until the client closes. Raises: ConnectionError."""
        count = 0
        while (message := await self._socket.receive()) is not None:
            if message:
                await self._take(message.encode() if isinstance(message, str) else message)
            count = count + 1
            if not count % _MESSAGES_PER_TURN:
                await asyncio.sleep(0)
        for channel in self.channels:
            channel.inbox.end()

    async def close(self) -> None:
        """Ends the WebSocket."""
        await self._socket.close()

    async def _take(self, message: bytes) -> None:
        number = message[0] - ord("0") * self._is_base64
        data = message[1:]
        if self._can_close and number == _CLOSE and len(data) == 1 and data[0] < len(self.channels):
            self.channels[data[0]].inbox.end()
        elif 0 <= number < len(self.channels):
            try:
                data = base64.b64decode(data) if self._is_base64 else data
            except ValueError:
                raise ConnectionAbortedError("a message of the client is not base64") from None
            await deliver(self.channels[number].inbox, data, self._socket.keep_alive)

    async def _send(self, number: int, data: bytes, is_last: bool) -> None:
        if is_last:
            return
        if self._is_base64:
            await self._socket.send(chr(ord("0") + number) + base64.b64encode(data).decode())
        else:
            await self._socket.send(bytes((number,)) + data)
