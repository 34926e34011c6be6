"""The agent's gRPC call for one client of exec, attach or port-forward."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any

from orchestra.aio.rpc.contract import Call, CallError
from orchestra.pb import streams_v1_pb2 as streams
from orchestra_agent.server.streams.descriptors import Descriptor


class StreamCall:
    """Sends messages of several tasks, one at a time, and receives the client's.

    A call ends when its reader is cancelled, so the receiving task lives as long as the call.
    """

    def __init__(self, call: Call) -> None:
        self._call = call
        self._sending = asyncio.Lock()
        self._receiver: asyncio.Task[None] | None = None

    async def send(self, **fields: Any) -> None:
        """Sends a StreamOutput; waits while the client reads too slowly."""
        async with self._sending:
            await self._call.write(streams.StreamOutput(**fields))

    async def copy(self, source: Descriptor, field: str) -> None:
        """Sends everything that a descriptor has, to its end."""
        while data := await source.read():
            await self.send(**{field: data})

    def receive(self, handle: Callable[[streams.StreamInput], Awaitable[None]]) -> None:
        """Calls `handle` with each message of the client, one after another."""
        self._receiver = asyncio.get_running_loop().create_task(self._receive(handle))

    async def _receive(self, handle: Callable[[streams.StreamInput], Awaitable[None]]) -> None:
        try:
            while isinstance(message := await self._call.read(), streams.StreamInput):
                await handle(message)
        except CallError:
            # The call has ended; send() fails, too.
            pass

    async def close(self) -> None:
        """Stops receiving."""
        if self._receiver is not None:
            self._receiver.cancel()
            await asyncio.gather(self._receiver, return_exceptions=True)
