"""Reads and writes the pipes and terminals of exec and attach without blocking the event loop."""

import asyncio
import os
from collections.abc import Callable

# The size of one read. It stays below 128 KiB, where malloc may start to use the slower mmap for each buffer.
READ_SIZE_BYTES = 120 << 10


class AsyncFile:
    """Owns a non-blocking file descriptor, and closes it in `close`."""

    def __init__(self, fd: int) -> None:
        self.fd = fd
        self._loop = asyncio.get_running_loop()
        # A future for each waiting `read` or `write`. On a terminal, both may wait at the same time.
        self._waiters: set[asyncio.Future[None]] = set()
        self._finished = False

    async def read(self) -> bytes:
        """Returns the next bytes, at most READ_SIZE_BYTES of them, or b"" at the end."""
        while True:
            try:
                return os.read(self.fd, READ_SIZE_BYTES)
            except BlockingIOError:
                if self._finished:
                    return b""
                await self._ready(self._loop.add_reader, self._loop.remove_reader)
            except OSError:
                # EIO: the other side of a terminal is closed. EBADF: `close` was called.
                return b""

    async def write(self, data: bytes) -> None:
        """Writes all of the data. Raises: OSError if the reading side is closed."""
        left = memoryview(data)
        while left:
            try:
                left = left[os.write(self.fd, left) :]
            except BlockingIOError:
                await self._ready(self._loop.add_writer, self._loop.remove_writer)

    def finish(self) -> None:
        """Makes `read` end once no bytes are buffered, even if a process still has the pipe open."""
        self._finished = True
        self._wake()

    def close(self) -> None:
        """Closes the file descriptor if it is open. A pending `read` ends, and a pending `write` fails."""
        fd, self.fd = self.fd, -1
        if fd >= 0:
            self._wake()
            # Unregister now: by the time the waiting task runs, `fd` may have been reused for another file.
            self._loop.remove_reader(fd)
            self._loop.remove_writer(fd)
            os.close(fd)

    def _wake(self) -> None:
        for waiter in self._waiters:
            _resolve(waiter)

    async def _ready(self, register: Callable[..., object], unregister: Callable[[int], object]) -> None:
        """Waits until the file is ready. `register` is the event loop's `add_reader` or `add_writer`."""
        waiter: asyncio.Future[None] = self._loop.create_future()
        register(self.fd, _resolve, waiter)
        self._waiters.add(waiter)
        try:
            await waiter
        finally:
            self._waiters.remove(waiter)
            if self.fd >= 0:
                unregister(self.fd)


def _resolve(waiter: asyncio.Future[None]) -> None:
    if not waiter.done():
        waiter.set_result(None)
