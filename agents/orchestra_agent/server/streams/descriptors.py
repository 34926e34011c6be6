"""Reads and writes pipes and terminals on the event loop."""

import asyncio
import os
from collections.abc import Callable
from typing import Any

# Below the size from which malloc asks the kernel for memory each time, and large enough for gRPC.
PIECE_BYTES = 120 << 10


class Descriptor:
    """A non-blocking descriptor, which this object closes."""

    def __init__(self, fd: int) -> None:
        self.fd = fd
        self._loop = asyncio.get_running_loop()
        self._waiting: asyncio.Future[None] | None = None
        self._finished = False

    async def read(self) -> bytes:
        """The next bytes, b"" at the end. Bound: PIECE_BYTES."""
        while True:
            try:
                return os.read(self.fd, PIECE_BYTES)
            except BlockingIOError:
                if self._finished:
                    return b""
                await self._ready(self._loop.add_reader, self._loop.remove_reader)
            except OSError:
                # EIO: the other side of a terminal is closed.
                return b""

    async def write(self, data: bytes) -> None:
        """Writes all of the data. Raises: OSError when the other end is closed."""
        left = memoryview(data)
        while left:
            try:
                left = left[os.write(self.fd, left) :]
            except BlockingIOError:
                await self._ready(self._loop.add_writer, self._loop.remove_writer)

    def finish(self) -> None:
        """Makes read() end with the bytes that are there now, even if others still have the pipe open."""
        self._finished = True
        self._wake()

    def close(self) -> None:
        """Closes it; a pending read() or write() fails. May be repeated."""
        fd, self.fd = self.fd, -1
        if fd >= 0:
            self._wake()
            # Before the waiting task runs: by then the number may be another descriptor's.
            self._loop.remove_reader(fd)
            self._loop.remove_writer(fd)
            os.close(fd)

    def _wake(self) -> None:
        if self._waiting is not None and not self._waiting.done():
            self._waiting.set_result(None)

    async def _ready(self, watch: Callable[..., Any], forget: Callable[[int], Any]) -> None:
        self._waiting = self._loop.create_future()
        watch(self.fd, self._wake)
        try:
            await self._waiting
        finally:
            if self.fd >= 0:
                forget(self.fd)
