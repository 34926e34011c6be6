"""Accepts the connections on one pod's socket, and reads their requests."""

import asyncio
import contextlib
import socket
from collections.abc import Callable
from functools import partial
from typing import Final

from orchestra.aio.actor import Actor
from orchestra.aio.http1 import BadHead, ServerConnection
from orchestra.aio.waiting import first_of
from orchestra.base.errors import ApiError, BadRequest, Forbidden, NotFound, TooManyRequests
from orchestra.base.log import get_logger
from orchestra.pb import core
from orchestra_agent.features.compose.docker_socket.endpoints import Endpoints
from orchestra_agent.features.compose.docker_socket.feeds import ContainerFeed, Master, MasterLink, UsageFeed
from orchestra_agent.features.compose.docker_socket.replies import Reply, Throttle, encode, error_response
from orchestra_agent.server.http.messages import HEAD_BYTES_MAX, parse_request

log = get_logger("agent.docker-socket")

# A log viewer has a stream of stats and one of logs for each container.
CONNECTIONS_MAX: Final = 512
_IDLE_SECONDS: Final = 300.0
_ACCEPT_RETRY_SECONDS: Final = 1.0
# A client that is still sending a refused request would miss the response if the connection were closed.
_LINGER_SECONDS: Final = 2.0
_LINGER_BYTES_MAX: Final = 1 << 20
_HEAD_BYTES_PER_UNIT: Final = 512
_STATUSES: Final = ((BadRequest, 400), (Forbidden, 403), (NotFound, 404), (TooManyRequests, 429))


class PodSocket(Actor):
    """Serves one pod. `has_room` tells whether the node can take another connection, of any pod."""

    def __init__(
        self,
        listener: socket.socket,
        pod: core.Pod,
        node: str,
        master: Callable[[], Master | None],
        has_room: Callable[[], bool],
    ) -> None:
        listener.setblocking(False)
        self._listener = listener
        # Set when the pod's sandbox is closed.
        self.ended = asyncio.Event()
        self._has_room = has_room
        self.connections: set[asyncio.Task[None]] = set()
        self._throttle = Throttle()
        link = MasterLink(pod, node, master)
        self._containers = ContainerFeed(link)
        self._usage = UsageFeed(link)
        # Logs have their own connection, so that unread ones do not hold up the feeds.
        log_link = MasterLink(pod, node, master)
        self._endpoints = Endpoints(pod, node, self._containers, self._usage, log_link, self._throttle)

    async def run(self) -> None:
        await first_of(self._serve_connections(), self.ended.wait())
        self._listener.close()

    async def _serve_connections(self) -> None:
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._containers.run())
            tasks.create_task(self._usage.run())
            while True:
                connection = await self._accept()
                if len(self.connections) >= CONNECTIONS_MAX or not self._has_room():
                    read = partial(asyncio.get_running_loop().sock_recv, connection)
                    http = ServerConnection(read, HEAD_BYTES_MAX)
                    with connection, contextlib.suppress(OSError):
                        connection.send(
                            error_response(http, 429, "too many connections are open: close some")
                        )
                    continue
                task = tasks.create_task(self._serve(connection), name="docker-socket")
                self.connections.add(task)
                task.add_done_callback(self.connections.discard)

    async def _accept(self) -> socket.socket:
        while True:
            await self._throttle.spend(1)
            try:
                connection, _ = await asyncio.get_running_loop().sock_accept(self._listener)
            except OSError as error:
                log.debug("cannot accept a connection", why=error)
                await asyncio.sleep(_ACCEPT_RETRY_SECONDS)
            else:
                return connection

    async def _serve(self, connection: socket.socket) -> None:
        with contextlib.suppress(OSError):
            reader, writer = await asyncio.open_unix_connection(sock=connection, limit=HEAD_BYTES_MAX)
            # With this, `drain` returns only once everything is sent.
            writer.transport.set_write_buffer_limits(0)
            http = ServerConnection(partial(self._read, reader), HEAD_BYTES_MAX)
            try:
                while await self._serve_request(http, reader, writer):
                    continue
                writer.write_eof()
                await self._linger(reader)
            finally:
                writer.transport.abort()

    async def _read(self, reader: asyncio.StreamReader, size: int) -> bytes:
        data = await reader.read(size)
        await self._throttle.spend(len(data) / _HEAD_BYTES_PER_UNIT)
        return data

    async def _serve_request(
        self, http: ServerConnection, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> bool:
        """Waits for a request, and answers it. Returns whether to wait for another."""
        try:
            async with asyncio.timeout(_IDLE_SECONDS):
                request = parse_request(await http.read_request())
        except (BadHead, BadRequest) as error:
            writer.write(
                error_response(http, error.status if isinstance(error, BadHead) else 400, str(error))
            )
            return False
        await self._throttle.spend(1)
        reply = Reply(http, reader, writer, self._throttle)
        try:
            await self._endpoints.answer(request, reply)
        except ApiError as error:
            if reply.has_begun:
                log.debug("a response was cut off", why=error)
                return False
            status = next((status for kind, status in _STATUSES if isinstance(error, kind)), 503)
            await reply.send(encode({"message": error.message}), status=status)
        return http.keeps_alive

    async def _linger(self, reader: asyncio.StreamReader) -> None:
        remaining = _LINGER_BYTES_MAX
        async with asyncio.timeout(_LINGER_SECONDS):
            while remaining > 0 and not reader.at_eof():
                remaining -= len(await reader.read(remaining))
                await self._throttle.spend(1)
