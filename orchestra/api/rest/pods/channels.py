"""Several byte streams (channels) multiplexed on one client connection, for exec, attach and port forwarding.

With these types, the handlers need not know whether the protocol is WebSocket or SPDY.
"""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Final, Protocol

from orchestra.aio.pipes import Pipe
from orchestra.aio.waiting import first_of

_KEEP_ALIVE_SECONDS: Final = 5.0


class StreamChannel:
    """One bidirectional byte stream of a connection, such as stdin or stdout.

    `send` is the protocol's function to send bytes. Its second argument is whether the stream ends with them.
    """

    def __init__(self, send: Callable[[bytes, bool], Awaitable[None]]) -> None:
        self._send = send
        self._is_closed = False
        # The bytes that the client has sent. The size limit is soft, so `deliver` has to wait while the pipe
        # is full.
        self.inbox = Pipe()
        # Set when the client has aborted the stream.
        self.reset = asyncio.Event()

    async def write(self, data: bytes) -> None:
        """Sends bytes, and waits while the client is slow. Raises: ConnectionError."""
        if self.reset.is_set():
            raise ConnectionResetError("the client has reset the stream")
        await self._shielded(data, is_last=False)

    async def close(self) -> None:
        """Signals the end of the stream to the client, if the protocol can. Raises: ConnectionError."""
        if not self._is_closed and not self.reset.is_set():
            self._is_closed = True
            await self._shielded(b"", is_last=True)

    async def _shielded(self, data: bytes, is_last: bool) -> None:
        # In aiohttp, all tasks that wait to write to a connection share one future. Without the shield,
        # cancelling one task would cancel that future for all of them.
        await asyncio.shield(self._send(data, is_last))


class MultiplexedConnection(Protocol):
    """A client connection that carries channels."""

    async def listen(self) -> None:
        """Fills the channels' inboxes until the client closes the connection. Their readers then get EOF."""
        ...

    async def close(self) -> None:
        """Closes the connection once the client has received everything. `listen` must have ended."""
        ...


async def serve(connection: MultiplexedConnection, work: Awaitable[None], grace_seconds: float = 0) -> None:
    """Runs `work` while reading from a connection, and then closes the connection.

    If the client closes first, `work` is cancelled after `grace_seconds`.
    """

    async def listen() -> None:
        await connection.listen()
        await asyncio.sleep(grace_seconds)

    await first_of(work, listen())
    await connection.close()


async def deliver(inbox: Pipe, data: bytes, keep_alive: Callable[[], Awaitable[None]]) -> None:
    """Puts a client's bytes into an inbox, and waits while the inbox is full.

    Meanwhile nothing is read from the connection, so a disconnect would go unnoticed, and the client's pings
    get no answers. `keep_alive` is therefore called periodically. It writes to the connection, which fails if
    the client has disconnected.
    """
    inbox.put(data)
    while inbox.is_full:
        try:
            async with asyncio.timeout(_KEEP_ALIVE_SECONDS):
                await inbox.wait_for_room()
        except TimeoutError:
            await asyncio.shield(keep_alive())
