"""A way to a server that a test can cut and measure."""

import asyncio
from collections.abc import Callable
from types import TracebackType
from typing import Self


class Cuttable:
    """Forwards connections from `address` to a server, until cut() and from repair() on.

    sent, received: bytes to the server and from it.
    """

    def __init__(self, target: str) -> None:
        host, _, port = target.rpartition(":")
        self._target = (host, int(port))
        self._server: asyncio.Server | None = None
        self._open: set[asyncio.StreamWriter] = set()
        self._tasks: set[asyncio.Task[None]] = set()
        self._cut = False
        self.address = ""
        self.sent = self.received = 0

    async def __aenter__(self) -> Self:
        self._server = await asyncio.start_server(self._forward, "127.0.0.1", 0)
        self.address = f"127.0.0.1:{self._server.sockets[0].getsockname()[1]}"
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        assert self._server is not None
        self._server.close()
        self.cut()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    def cut(self) -> None:
        """Breaks every connection, and takes no new one."""
        self._cut = True
        for writer in self._open:
            writer.transport.abort()

    def repair(self) -> None:
        """Takes connections again."""
        self._cut = False

    async def _forward(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        if self._cut:
            writer.transport.abort()
            return
        there, back = await asyncio.open_connection(*self._target)
        if self._cut:
            # While it was being opened.
            for each in (writer, back):
                each.transport.abort()
            return
        for each in (writer, back):
            self._open.add(each)
        pumps = [
            asyncio.ensure_future(_pump(reader, back, self._count_sent)),
            asyncio.ensure_future(_pump(there, writer, self._count_received)),
        ]
        self._tasks.update(pumps)
        await asyncio.wait(pumps)
        for each in (writer, back):
            self._open.discard(each)
            each.transport.abort()
        self._tasks.difference_update(pumps)

    def _count_sent(self, size: int) -> None:
        self.sent += size

    def _count_received(self, size: int) -> None:
        self.received += size


async def _pump(
    reader: asyncio.StreamReader, writer: asyncio.StreamWriter, count: Callable[[int], None]
) -> None:
    try:
        while data := await reader.read(65536):
            count(len(data))
            writer.write(data)
            await writer.drain()
    except OSError:
        pass
    writer.transport.abort()
