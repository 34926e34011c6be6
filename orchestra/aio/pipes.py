"""A bounded buffer of bytes between two tasks."""

import asyncio
from collections import deque
from typing import Final

# The most that one message to an agent carries, and that a Pipe holds before its writer waits.
PIPE_CHUNK_BYTES: Final = 256 << 10


class Pipe:
    """Carries bytes from one task to another. Bound: PIECE_BYTES, and one write."""

    def __init__(self) -> None:
        self._buffer = bytearray()
        self._has_ended = False
        self._waiters: deque[asyncio.Future[None]] = deque()

    @property
    def is_full(self) -> bool:
        """Whether a writer has to wait for `wait_for_room`."""
        return len(self._buffer) >= PIPE_CHUNK_BYTES

    @property
    def read_would_block(self) -> bool:
        """Whether a reader would have to wait."""
        return not self._buffer and not self._has_ended

    def put(self, data: bytes) -> None:
        """Adds bytes, or drops them if the pipe has ended."""
        if not self._has_ended:
            self._buffer += data
            self._wake()

    async def wait_for_room(self) -> None:
        """Waits until the reader has caught up."""
        while self.is_full:
            await self._change()

    def end(self) -> None:
        """Lets the reader find the end after what the pipe holds."""
        self._has_ended = True
        self._wake()

    def discard(self) -> None:
        """Drops what the pipe holds and what comes later, because nobody reads it."""
        self._buffer.clear()
        self.end()

    async def read(self) -> bytes:
        """Returns the next bytes, and b"" at the end."""
        while not self._buffer and not self._has_ended:
            await self._change()
        data = bytes(self._buffer[:PIPE_CHUNK_BYTES])
        del self._buffer[:PIPE_CHUNK_BYTES]
        self._wake()
        return data

    async def _change(self) -> None:
        self._waiters.append(waiter := asyncio.get_running_loop().create_future())
        await waiter

    def _wake(self) -> None:
        while self._waiters:
            waiter = self._waiters.popleft()
            if not waiter.done():
                waiter.set_result(None)
