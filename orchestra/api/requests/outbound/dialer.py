"""The TCP connections from a master to webhooks and aggregated servers.

`dial` connects directly. A connection to a pod is instead a tunnel with two relays: first the leader, then
the agent of the pod's node. `BackgroundConnection` keeps a direct connection or a tunnel open beyond the
request that created it.
"""

import asyncio
import contextvars
import socket
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager, closing, suppress
from functools import partial

from orchestra.aio.pipes import PIPE_CHUNK_BYTES, Pipe
from orchestra.aio.racing import first_to_succeed
from orchestra.aio.waiting import cancel_and_forget, first_of, spawn
from orchestra.api.requests.tunnel import ByteStream
from orchestra.base.errors import ApiError, Unavailable
from orchestra.security.access.calls import CALLER, MasterCaller
from orchestra.store.kv.contract import StoreUnavailable

# Connects when it is entered, and disconnects when it is left.
Connector = AbstractAsyncContextManager[ByteStream]


class BackgroundConnection:
    """A `ByteStream` with its own reading task, so that it notices a disconnect even while it is idle.

    leader_changed: for a tunnel, a function that waits until another master is the leader. The tunnel is then
        closed with an error, since the old leader may hang and never close it. None for a direct connection.
    """

    def __init__(self, connector: Connector, leader_changed: Callable[[], Awaitable[None]] | None) -> None:
        # The received bytes that have not been read.
        self._inbox = Pipe()
        self._connection: ByteStream | None = None
        # Set once the attempt to connect has succeeded or failed.
        self._connect_finished = asyncio.Event()
        self._failure: Exception | None = None
        # The task gets an empty context. Otherwise it would inherit CALLER, the user whose API request
        # happened to open this connection.
        self.task = spawn(self._run(connector, leader_changed), "outbound", context=contextvars.Context())
        self.task.add_done_callback(self._on_task_done)

    @property
    def is_drained(self) -> bool:
        """Whether the connection is open and has no unread data, so that `read` would have to wait."""
        return self._inbox.read_would_block

    async def connected(self) -> None:
        """Waits until the server has accepted the connection. Raises: ApiError, OSError."""
        await self._connect_finished.wait()
        if self._connection is None:
            raise self._failure or ConnectionAbortedError("the master has closed the connection")

    async def read(self) -> bytes:
        """Returns the next bytes, and b"" at their end. Raises: ApiError, OSError."""
        data = await self._inbox.read()
        if not data and self._failure is not None:
            raise self._failure
        return data

    async def write(self, data: bytes) -> None:
        """Sends bytes, and waits while the server is slow. Only `read` reports a broken connection.

        A server may answer and close before it has read the whole request.
        """
        if self._connection is not None and not self.task.done():
            with suppress(ConnectionError):
                await self._connection.write(data)

    def close(self) -> None:
        self._inbox.discard()
        cancel_and_forget(self.task)

    def _on_task_done(self, _: object) -> None:
        self._inbox.end()
        self._connect_finished.set()

    async def _run(self, connector: Connector, leader_changed: Callable[[], Awaitable[None]] | None) -> None:
        # Any API call that `connector` makes runs with the master's own identity, not a user's.
        CALLER.set(MasterCaller())
        try:
            if leader_changed is None:
                await first_of(self._receive(connector))
            else:
                await first_of(self._receive(connector), _fail_after(leader_changed))
        except (ApiError, OSError) as error:
            # The traceback refers to this object, and the cycle would keep the whole tunnel in memory.
            self._failure = error.with_traceback(None)

    async def _receive(self, connector: Connector) -> None:
        async with connector as self._connection:
            self._connect_finished.set()
            while data := await self._connection.read():
                self._inbox.put(data)
                await self._inbox.wait_for_room()
            self._inbox.end()


async def _fail_after(leader_changed: Callable[[], Awaitable[None]]) -> None:
    # This master cannot reach the store, and so cannot tell who the leader is.
    with suppress(StoreUnavailable):
        await leader_changed()
    # With `not_done`, the pool may try to connect again.
    raise Unavailable("the leading master has changed", not_done=True)


class _Socket:
    """A `ByteStream` over a direct TCP connection."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader = reader
        self._writer = writer

    async def read(self) -> bytes:
        return await self._reader.read(PIPE_CHUNK_BYTES)

    async def write(self, data: bytes) -> None:
        if not self._writer.is_closing():
            self._writer.write(data)
            await self._writer.drain()

    def close(self) -> None:
        # An orderly close would wait for a server that does not read.
        self._writer.transport.abort()


@asynccontextmanager
async def dial(host: str, port: int) -> AsyncIterator[ByteStream]:
    """Connects from this machine, to the first address of `host` that answers. Raises: OSError."""
    try:
        address_infos = await asyncio.get_running_loop().getaddrinfo(host, port, type=socket.SOCK_STREAM)
    except UnicodeError:
        raise socket.gaierror from None

    async def connect(address: str) -> _Socket:
        return _Socket(*await asyncio.open_connection(address, port))

    async def discard(unused: _Socket) -> None:
        unused.close()

    attempts = [partial(connect, str(socket_address[0])) for *_, socket_address in address_infos]
    _, connection = await first_to_succeed(attempts, (OSError,), discard)
    with closing(connection):
        yield connection
