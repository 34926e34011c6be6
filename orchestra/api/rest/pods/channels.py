"""Several streams of bytes on one connection, as exec, attach and port-forward need them."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Final, Protocol

from orchestra.aio.pipes import Pipe
from orchestra.aio.waiting import first_of

_KEEP_ALIVE_SECONDS: Final = 5.0


class Channel:
    """One stream of a connection. `send` takes bytes, and whether they are the last."""

    def __init__(self, send: Callable[[bytes, bool], Awaitable[None]]) -> None:
        self._send = send
        self._is_closed = False
        # What the client sends.
        self.inbox = Pipe()
        # Set when the client has given the stream up.
        self.reset = asyncio.Event()

    async def write(self, data: bytes) -> None:
        """Sends bytes, and waits while the client is slow. Raises: ConnectionError."""
        if self.reset.is_set():
            raise ConnectionResetError("the client has reset the stream")
        await self._shielded(data, False)

    async def close(self) -> None:
        """Tells the client that nothing follows, if the protocol can. Raises: ConnectionError."""
        if not self._is_closed and not self.reset.is_set():
            self._is_closed = True
            await self._shielded(b"", True)

    async def _shielded(self, data: bytes, is_last: bool) -> None:
        # All who wait for room on a connection of aiohttp share one future, which none of them may cancel.
        await asyncio.shield(self._send(data, is_last))


class Link(Protocol):
    """A connection with channels."""

    async def listen(self) -> None:
        """Fills the channels' inboxes until the client closes, and then ends them."""
        ...

    async def close(self) -> None:
        """Ends the connection once the client has everything. Nobody listens any more."""
        ...


async def serve(link: Link, work: Awaitable[None], grace_seconds: float = 0) -> None:
    """Runs `work` on a link until it is done, or for `grace_seconds` more after the client has closed."""

    async def listen() -> None:
        await link.listen()
        await asyncio.sleep(grace_seconds)

    await first_of(work, listen())
    await link.close()


async def deliver(inbox: Pipe, data: bytes, keep_alive: Callable[[], Awaitable[None]]) -> None:
    """Puts what a client has sent into an inbox, and waits while that is full.

    Nothing is read from the connection meanwhile. So `keep_alive` writes to it now and then: that stands for
    the answers to the client's pings, and fails if the client has gone.
    """
    inbox.put(data)
    while inbox.is_full:
        try:
            async with asyncio.timeout(_KEEP_ALIVE_SECONDS):
                await inbox.wait_for_room()
        except TimeoutError:
            await asyncio.shield(keep_alive())
