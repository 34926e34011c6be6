"""The state that all connections of Orchestra's own gRPC server share, and the server's graceful shutdown."""

import asyncio
from collections.abc import Callable, Mapping, Set
from typing import Final, Protocol

from orchestra.aio.http2.connection import Http2Connection
from orchestra.aio.http2.grpc.status import Code
from orchestra.aio.http2.limits import Http2Limits, MemoryBudget
from orchestra.aio.rpc.contract import Method, RequestOrigin
from orchestra.aio.rpc.limits import Keepalive
from orchestra.aio.rpc.web import HttpHandler

# How long a stopping server waits for its clients to read its GOAWAY. They confirm that by answering a PING.
_DRAIN_SECONDS_MAX: Final = 1.0


class _Call(Protocol):
    """A running gRPC call or plain HTTP request."""

    task: asyncio.Task[None] | None

    def fail(self, code: Code, details: str) -> None: ...


class _Connection(Protocol):
    """An established HTTP/2 or HTTP/1 connection.

    `go_away` sends GOAWAY, and calls `ServerState.drained` once the client has read it. HTTP/1 has no GOAWAY,
    so there it calls `drained` immediately. `abort` closes the connection at once. `end` first sends the
    buffered output, and then closes it.
    """

    origin: RequestOrigin

    def go_away(self) -> None: ...

    def abort(self, why: str) -> None: ...

    def end(self, why: str) -> None: ...


class ServerState:
    """A server's methods and limits, and its open connections and calls."""

    def __init__(
        self,
        methods: Mapping[str, Method],
        limits: Http2Limits,
        keepalive: Keepalive,
        calls_max: int,
        request_bytes_max: int,
        response_bytes_max: int,
        web: HttpHandler | None = None,
    ) -> None:
        self.methods = methods
        # The handler for requests that are not gRPC calls, if the server has one.
        self.web = web
        # Creates the protocol of an HTTP/1 connection. The first such connection sets it.
        self.make_http1: Callable[[RequestOrigin], asyncio.Protocol] | None = None
        self.limits = limits
        # The HTTP/2 settings that offer the local socket, if the server has one.
        self.offered_settings: dict[int, int] = {}
        self.keepalive = keepalive
        # A soft limit on the running calls of all connections together: see `can_accept_call`.
        self.calls_max = calls_max
        self.request_bytes_max = request_bytes_max
        # A negative limit means none. gRPC's length prefix cannot express 4 GiB anyway.
        self.response_bytes_max = response_bytes_max if response_bytes_max >= 0 else 1 << 32
        # An ordered set, oldest connection first.
        self.connections: dict[_Connection, None] = {}
        self.calls: set[_Call] = set()
        self.memory = MemoryBudget()
        self.stopping = False
        # During a shutdown, the connections whose clients have not read the GOAWAY yet, and so may still
        # start calls.
        self._draining: set[_Connection] = set()
        self._changed = asyncio.Event()

    def ended(self, call: _Call) -> None:
        self.calls.discard(call)
        if self.stopping:
            self._changed.set()

    def drained(self, connection: _Connection) -> None:
        """Records that a connection's client will start no more calls."""
        self._draining.discard(connection)
        self._changed.set()

    def close_oldest_unauthenticated(self) -> bool:
        """Closes the oldest connection on which no caller has authenticated.

        Returns False if there is none.
        """
        oldest = next((each for each in self.connections if each.origin.state is None), None)
        if oldest is not None:
            oldest.abort("too many connections are open")
        return oldest is not None

    def can_accept_call(self, connection: Http2Connection) -> bool:
        """Whether a connection's newest call, which is already in `calls`, may run.

        When the server has more than `calls_max` calls, the call may run only if its connection has at most
        `calls_max / len(connections)` streams. So one busy client cannot lock the others out.
        """
        if len(self.calls) <= self.calls_max:
            return True
        return len(connection.streams) * len(self.connections) <= self.calls_max

    async def stop(self, grace_seconds: float) -> None:
        """Asks clients to start no more calls, and fails the calls that still run after `grace_seconds`."""
        self.stopping = True
        self._draining = set(self.connections)
        for connection in tuple(self.connections):
            connection.go_away()
        await self._wait(min(grace_seconds, _DRAIN_SECONDS_MAX), self._draining)
        await self._wait(grace_seconds, self.calls)
        tasks = [call.task for call in self.calls if call.task is not None]
        for call in tuple(self.calls):
            call.fail(Code.UNAVAILABLE, "the server is stopping")
        if tasks:
            await asyncio.wait(tasks, timeout=1)
        for connection in tuple(self.connections):
            connection.end("the server has stopped")

    async def _wait(self, seconds: float, until_empty: Set[object]) -> None:
        try:
            async with asyncio.timeout(seconds):
                while until_empty:
                    self._changed.clear()
                    await self._changed.wait()
        except TimeoutError:
            pass
