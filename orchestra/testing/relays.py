"""Ports on the host's localhost that lead to a test cluster's API and Services.

Like a load balancer in front of the cluster, a relay avoids the machines that have a fault. So a test sees
the failures of its application, and not those of its own way in.
"""

import asyncio
import socket
from collections.abc import Callable, Sequence
from typing import Final, NamedTuple

from orchestra.aio.waiting import spawn
from orchestra.testing.splicing import accept_forever, splice

_CONNECT_SECONDS: Final = 30.0


class Way(NamedTuple):
    """One way to a relay's destination."""

    # The machine on which it depends.
    machine: str
    open_socket: Callable[[], socket.socket]
    address: tuple[str, int]


# Returns the ways that may work now, the best first.
Ways = Callable[[], Sequence[Way]]


async def connect(ways: Sequence[Way], *, tries_all: bool = False) -> tuple[Way, socket.socket]:
    """Connects by the first way, or with `tries_all` by the first that works. Raises: OSError."""
    error = OSError("no machine is up")
    for way in ways if tries_all else ways[:1]:
        connection = way.open_socket()
        try:
            connection.setblocking(False)
            async with asyncio.timeout(_CONNECT_SECONDS):
                await asyncio.get_running_loop().sock_connect(connection, way.address)
        except BaseException as failure:
            connection.close()
            if not isinstance(failure, OSError):
                raise
            error = failure
        else:
            return way, connection
    raise error


class Relays:
    """All relays of one cluster."""

    def __init__(self) -> None:
        self._servers: list[asyncio.Task[None]] = []
        # The task of each connection, and the machine through which it goes.
        self._connections: dict[asyncio.Task[object], str] = {}

    def listen(self, ways: Ways, *, tries_all: bool = False) -> str:
        """Starts a relay, and returns its HOST:PORT."""

        async def serve(client: socket.socket) -> None:
            task = asyncio.current_task()
            assert task is not None
            way, upstream = await connect(ways(), tries_all=tries_all)
            self._connections[task] = way.machine
            try:
                with upstream:
                    await splice(client, upstream)
            finally:
                del self._connections[task]

        listener = socket.create_server(("127.0.0.1", 0), backlog=1024)
        self._servers.append(spawn(accept_forever(listener, serve), "relay"))
        return f"127.0.0.1:{listener.getsockname()[1]}"

    def connections_through(self, machine: str) -> list[asyncio.Task[object]]:
        """Returns their tasks. Cancelling one resets its connection."""
        return [task for task, name in self._connections.items() if name == machine]

    async def close(self) -> None:
        for server in self._servers:
            server.cancel()
        await asyncio.gather(*self._servers, return_exceptions=True)
