"""Accepts TCP connections, and copies bytes between two of them."""

import asyncio
import contextlib
import socket
import struct
from collections.abc import Awaitable, Callable
from typing import Final

from orchestra.aio.waiting import spawn

_CHUNK_BYTES: Final = 1 << 16
_CONNECTIONS_MAX: Final = 4096
# The pause after `accept` has failed, as it does when no file descriptor is free.
_RETRY_SECONDS: Final = 0.1


async def accept_forever(listener: socket.socket, serve: Callable[[socket.socket], Awaitable[None]]) -> None:
    """Serves each connection in a task. One whose task raises OSError or is cancelled is reset."""
    loop = asyncio.get_running_loop()
    listener.setblocking(False)
    tasks: set[asyncio.Task[None]] = set()

    async def serve_and_close(connection: socket.socket) -> None:
        with connection:
            try:
                await serve(connection)
            except (OSError, asyncio.CancelledError):
                # A normal close would pass a broken response off as a complete one.
                with contextlib.suppress(OSError):
                    connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))

    try:
        while True:
            if len(tasks) >= _CONNECTIONS_MAX:
                await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
            try:
                connection, _ = await loop.sock_accept(listener)
            except OSError:
                await asyncio.sleep(_RETRY_SECONDS)
                continue
            task = spawn(serve_and_close(connection), "connection", group=tasks)
    finally:
        # A task that is cancelled before its first step would not close its connection.
        await asyncio.sleep(0)
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks)
        listener.close()


async def splice(one: socket.socket, other: socket.socket) -> None:
    """Copies in both directions between non-blocking sockets, until both have ended. Raises: OSError."""
    loop = asyncio.get_running_loop()

    async def copy(source: socket.socket, target: socket.socket) -> None:
        target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        while data := await loop.sock_recv(source, _CHUNK_BYTES):
            await loop.sock_sendall(target, data)
        target.shutdown(socket.SHUT_WR)

    directions = [asyncio.create_task(copy(one, other)), asyncio.create_task(copy(other, one))]
    try:
        await asyncio.gather(*directions)
    finally:
        for direction in directions:
            direction.cancel()
        await asyncio.gather(*directions, return_exceptions=True)
