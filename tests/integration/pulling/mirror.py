"""Serves an ImageCache on loopback."""

import asyncio
import contextlib
import socket

from orchestra.images.cache.server import serve_connection

SECRET = "0123456789abcdef"


@contextlib.asynccontextmanager
async def serving(cache):
    """Yields HOST:PORT. At the end it closes the connections, and then the cache."""
    connections = []

    async def accept():
        while True:
            connection, _ = await asyncio.get_running_loop().sock_accept(listener)
            connections.append(asyncio.create_task(serve_connection(cache, connection, SECRET)))

    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.setblocking(False)
        accepting = asyncio.create_task(accept())
        try:
            yield f"127.0.0.1:{listener.getsockname()[1]}"
        finally:
            for task in (accepting, *connections):
                task.cancel()
                with contextlib.suppress(asyncio.CancelledError):
                    await task
            await cache.close()
