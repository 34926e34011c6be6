"""What all connections of a server share: its methods, its limits, its calls, and its end."""

import asyncio
from collections.abc import Mapping, Set
from typing import Any, Final, Protocol

from orchestra.aio.http2.connection import Connection
from orchestra.aio.http2.grpc.status import Code
from orchestra.aio.http2.limits import Limits, Memory
from orchestra.aio.rpc.contract import Method, Origin
from orchestra.aio.rpc.limits import Keepalive
from orchestra.aio.rpc.web import Web

# How long a stopping server waits for its callers to hear of it.
_DRAIN_SECONDS_MAX: Final = 1.0


class _Call(Protocol):
    task: asyncio.Task[None] | None

    def fail(self, code: Code, details: str) -> None: ...


class _Connection(Protocol):
    origin: Origin

    def go_away(self) -> None: ...

    def abort(self, why: str) -> None: ...

    def end(self, why: str) -> None: ...


class ServerState:
    """What all connections of a server share."""

    def __init__(
        self,
        methods: Mapping[str, Method],
        limits: Limits,
        keepalive: Keepalive,
        calls_max: int,
        request_bytes_max: int,
        response_bytes_max: int,
        web: Web | None = None,
    ) -> None:
        self.methods = methods
        self.web = web
        # The Http1Server, which is made for the first connection that needs it.
        self.http1: Any = None
        self.limits = limits
        self.keepalive = keepalive
        self.calls_max = calls_max
        self.request_bytes_max = request_bytes_max
        self.response_bytes_max = response_bytes_max if response_bytes_max >= 0 else 1 << 32
        # In the order of their arrival.
        self.connections: dict[_Connection, None] = {}
        self.calls: set[_Call] = set()
        self.memory = Memory()
        self.stopping = False
        # Connections whose callers may still begin calls.
        self._draining: set[_Connection] = set()
        self._changed = asyncio.Event()

    def ended(self, call: _Call) -> None:
        """A call has ended."""
        self.calls.discard(call)
        if self.stopping:
            self._changed.set()

    def drained(self, connection: _Connection) -> None:
        """A connection's caller begins no more calls."""
        self._draining.discard(connection)
        self._changed.set()

    def drop_stranger(self) -> bool:
        """Closes the oldest connection on which no known caller has called; False if there is none."""
        stranger = next((each for each in self.connections if each.origin.state is None), None)
        if stranger is not None:
            stranger.abort("too many connections are open")
        return stranger is not None

    def has_room(self, connection: Connection) -> bool:
        """Whether a connection may have another call. Beyond the limit, those that have few still may."""
        if len(self.calls) <= self.calls_max:
            return True
        return len(connection.streams) * len(self.connections) <= self.calls_max

    async def stop(self, grace_seconds: float) -> None:
        """Refuses new calls; ends those that still run after the grace."""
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

    async def _wait(self, seconds: float, until_empty: Set[Any]) -> None:
        try:
            async with asyncio.timeout(seconds):
                while until_empty:
                    self._changed.clear()
                    await self._changed.wait()
        except TimeoutError:
            pass
