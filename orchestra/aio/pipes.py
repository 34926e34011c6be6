"""A bounded in-memory byte stream between two asyncio tasks."""

import asyncio
from collections import deque
from typing import Final

# The maximum size of one read, and the number of buffered bytes at which a Pipe counts as full.
PIPE_CHUNK_BYTES: Final = 256 << 10


class Pipe:
    """Carries bytes from one task to another.

    `put` never blocks and does not check the size. To keep the pipe bounded, the writer must call
    `wait_for_room` between writes. The pipe then holds at most PIPE_CHUNK_BYTES plus one write.
    """

    def __init__(self) -> None:
        self._buffer = bytearray()
        self._has_ended = False
        self._waiters: deque[asyncio.Future[None]] = deque()

    @property
    def is_full(self) -> bool:
        """Whether a writer has to call `wait_for_room` before it writes more."""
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
        """Waits until the pipe is not full."""
        while self.is_full:
            await self._wait_for_change()

    def end(self) -> None:
        """Closes the writing side. The reader gets the buffered bytes, and then end-of-file."""
        self._has_ended = True
        self._wake()

    def discard(self) -> None:
        """Drops the buffered bytes and all later writes. Call it when the reader has gone."""
        self._buffer.clear()
        self.end()

    async def read(self) -> bytes:
        """Returns up to PIPE_CHUNK_BYTES bytes, waiting until there are some. Returns b"" at end-of-file."""
        while not self._buffer and not self._has_ended:
            await self._wait_for_change()
        data = bytes(self._buffer[:PIPE_CHUNK_BYTES])
        del self._buffer[:PIPE_CHUNK_BYTES]
        self._wake()
        return data

    async def _wait_for_change(self) -> None:
        waiter = asyncio.get_running_loop().create_future()
        self._waiters.append(waiter)
        await waiter

    def _wake(self) -> None:
        while self._waiters:
            waiter = self._waiters.popleft()
            if not waiter.done():
                waiter.set_result(None)
