"""Forwards a local TCP port to a port of a pod, through the API server."""

import asyncio
import contextlib
from collections.abc import Callable
from types import TracebackType
from typing import Final, Self

from orchestra.aio.waiting import spawn
from orchestra.base.errors import ApiError
from orchestra.client.exchange import PIECE_BYTES, Exchange

CONNECTIONS_MAX: Final = 512


class PortForward:
    """A context manager that listens on a local port, and forwards each connection to the pod.

    `connect` returns a new `Exchange` to the pod's port. Entering the context raises OSError if the local
    port is unavailable. A connection that fails is closed and reported to `on_error`; it does not affect the
    others. At most CONNECTIONS_MAX connections are forwarded at once, and further ones wait.
    """

    def __init__(self, connect: Callable[[], Exchange], address: str, port: int) -> None:
        self._connect = connect
        self._address = address
        self._server: asyncio.Server | None = None
        self._tasks: set[asyncio.Task[None]] = set()
        self._connection_slots = asyncio.Semaphore(CONNECTIONS_MAX)
        # The local port. If it is 0, entering the context sets it to the port that the kernel has chosen.
        self.port = port
        # Callers may assign their own callbacks. `on_connection` runs when forwarding of a connection begins.
        self.on_connection: Callable[[], None] = lambda: None
        self.on_error: Callable[[ApiError], None] = lambda error: None

    async def __aenter__(self) -> Self:
        self._server = await asyncio.start_server(self._serve, self._address, self.port, limit=PIECE_BYTES)
        self.port = self._server.sockets[0].getsockname()[1]
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        assert self._server is not None
        self._server.close()
        for task in tuple(self._tasks):
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        task = asyncio.current_task()
        assert task is not None
        self._tasks.add(task)
        try:
            async with self._connection_slots:
                self.on_connection()
                async with self._connect() as remote:
                    await pump(reader, writer, remote)
        except ApiError as error:
            self.on_error(error)
        except (ConnectionError, asyncio.CancelledError):
            # The local connection was reset, or the context was left.
            pass
        finally:
            self._tasks.discard(task)
            writer.close()


async def pump(reader: asyncio.StreamReader, writer: asyncio.StreamWriter, remote: Exchange) -> None:
    """Copies data in both directions between a local connection and a pod's port.

    It returns when the API server ends the stream `remote`. It sends at most PIECE_BYTES of data per message.
    """

    async def send() -> None:
        # A connection reset is treated like the end of the input.
        with contextlib.suppress(ConnectionError):
            while data := await reader.read(PIECE_BYTES):
                await remote.send(data)
        # Closes only the direction towards the pod.
        await remote.end()

    sending = spawn(send(), "forward", on_failure=writer.close)
    try:
        async for message in remote:
            if message.data:
                writer.write(message.data)
                await writer.drain()
            # The pod has closed its sending side of the connection.
            if message.ended:
                writer.write_eof()
    finally:
        sending.cancel()
        await asyncio.gather(sending, return_exceptions=True)
