"""The pods of rolling.py: an HTTP server with keep-alive. It imports only the standard library.

On SIGTERM it stops listening at once, so a connection that a node still sends to it is refused. Each open
connection ends with its next answer: closing an idle one would race with its client, on any network.
"""

import asyncio
import contextlib
import os
import signal


async def main() -> None:
    """Serves until SIGTERM has come and all connections have ended."""
    stop = asyncio.Event()
    body = f"version {os.environ['VERSION']}\n"

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        # A client may leave at any time.
        with contextlib.closing(writer), contextlib.suppress(asyncio.IncompleteReadError, ConnectionError):
            is_last = False
            while not is_last:
                is_last = b"HTTP/1.0" in await reader.readuntil(b"\r\n\r\n") or stop.is_set()
                headers = f"Content-Length: {len(body)}\r\n" + "Connection: close\r\n" * is_last
                writer.write(f"HTTP/1.1 200 OK\r\n{headers}\r\n{body}".encode())

    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stop.set)
    server = await asyncio.start_server(serve, os.environ["HOST"], int(os.environ["PORT"]))
    await stop.wait()
    server.close()
    await asyncio.gather(*asyncio.all_tasks() - {asyncio.current_task()})


if __name__ == "__main__":
    asyncio.run(main())
