"""Kubernetes' channel protocols on a WebSocket, for exec, attach and port forwarding.

The first byte of each message is the number of the channel to which the rest belongs. In the base64 variants,
messages are text: the number is a character counted from "0", and the rest is base64.
"""

import asyncio
import base64
from collections.abc import Collection
from functools import partial
from typing import Final

from orchestra.aio.rpc.web import HttpRequest, WebSocket
from orchestra.api.rest.pods.channels import StreamChannel, deliver
from orchestra.base.errors import BadRequest
from orchestra.security.access.filters.web_context import TOKEN_PROTOCOL

PROTOCOL_V5: Final = "v5.channel.k8s.io"
PROTOCOLS_V4: Final = ("v4.channel.k8s.io", "v4.base64.channel.k8s.io")
# In protocol v5, a message of this byte and a channel's number closes that channel.
_CLOSE: Final = 255
# Other tasks run after this many messages, because a client may send fast enough that reading never waits.
_MESSAGES_PER_YIELD: Final = 128


def is_websocket(request: HttpRequest) -> bool:
    return "websocket" in request.header("upgrade").lower()


def choose_protocol(request: HttpRequest, supported: Collection[str]) -> str:
    """Returns the first supported subprotocol that the client offers, or "" if it offers none.

    Raises: BadRequest if it offers only unsupported ones.
    """
    offered = request.values("sec-websocket-protocol")
    # A browser passes its bearer token as a subprotocol, which is not a real offer.
    offered = [each for each in offered if not each.startswith(TOKEN_PROTOCOL)]
    for each in offered:
        if each in supported:
            return each
    if offered:
        raise BadRequest(f"requested protocol(s) are not supported: offer one of {', '.join(supported)}")
    return ""


class WebSocketConnection:
    """A client's WebSocket with `count` channels, such as stdin, stdout and stderr.

    `input_numbers` are the channels that the handler reads. The inboxes of the others are set to discard all
    that is put into them.
    """

    def __init__(self, socket: WebSocket, protocol: str, count: int, input_numbers: Collection[int]) -> None:
        self._socket = socket
        self._is_base64 = "base64" in protocol
        self._can_close = protocol == PROTOCOL_V5
        self.channels = [
            StreamChannel(partial(_send, socket, self._is_base64, number)) for number in range(count)
        ]
        for number, channel in enumerate(self.channels):
            if number not in input_numbers:
                channel.inbox.discard()

    async def listen(self) -> None:
        """Fills the inboxes until the client closes. Raises: ConnectionError."""
        received = 0
        while (message := await self._socket.receive()) is not None:
            if message:
                await self._handle_message(message.encode() if isinstance(message, str) else message)
            received += 1
            if not received % _MESSAGES_PER_YIELD:
                await asyncio.sleep(0)
        for channel in self.channels:
            channel.inbox.end()

    async def close(self) -> None:
        await self._socket.close()

    async def _handle_message(self, message: bytes) -> None:
        number = message[0] - ord("0") if self._is_base64 else message[0]
        data = message[1:]
        if self._can_close and number == _CLOSE and len(data) == 1 and data[0] < len(self.channels):
            self.channels[data[0]].inbox.end()
        elif 0 <= number < len(self.channels):
            try:
                data = base64.b64decode(data) if self._is_base64 else data
            except ValueError:
                raise ConnectionAbortedError("a message of the client is not base64") from None
            await deliver(self.channels[number].inbox, data, self._socket.keep_alive)


async def _send(socket: WebSocket, is_base64: bool, number: int, data: bytes, is_last: bool) -> None:
    """Sends bytes on a channel. `is_last` means that the handler has closed it, and `data` is empty.

    It is not a method, because the connection and its channels would then form a reference cycle.
    """
    if is_last:
        # The server does not signal the end of a single channel on a WebSocket.
        return
    if is_base64:
        await socket.send(chr(ord("0") + number) + base64.b64encode(data).decode())
    else:
        await socket.send(bytes((number,)) + data)
