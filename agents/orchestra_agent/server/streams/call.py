"""Wraps the bidirectional gRPC call that carries the data of one stream, such as an exec or a port-forward.

The agent makes this call to a master, which relays the messages to and from the client.
"""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any

from orchestra.aio.rpc.contract import Call, CallError
from orchestra.aio.waiting import spawn
from orchestra.pb import streams_v1_pb2 as streams
from orchestra_agent.server.streams.descriptors import AsyncFile


class StreamCall:
    """Lets several tasks send on one call, one message at a time, and receives the client's messages.

    Only `close` cancels the receiving task, because cancelling a `Call.read` cancels the whole gRPC call.
    """

    def __init__(self, call: Call) -> None:
        self._call = call
        self._sending = asyncio.Lock()
        self._receiver: asyncio.Task[None] | None = None

    async def send(self, **fields: Any) -> None:
        """Sends a StreamOutput with these fields. It waits while the client reads too slowly."""
        async with self._sending:
            await self._call.write(streams.StreamOutput(**fields))

    async def copy(self, source: AsyncFile, field: str) -> None:
        """Reads `source` to its end, and sends the bytes in the StreamOutput field named `field`."""
        while data := await source.read():
            await self.send(**{field: data})

    def receive(self, handle: Callable[[streams.StreamInput], Awaitable[None]]) -> None:
        """Starts a task that calls `handle` with each message from the client, one after another."""
        self._receiver = spawn(self._receive(handle), "stream input", on_failure=self._call.cancel)

    async def _receive(self, handle: Callable[[streams.StreamInput], Awaitable[None]]) -> None:
        try:
            while True:
                message = await self._call.read()
                # After the last message, `read` returns a marker for the end of the stream.
                if not isinstance(message, streams.StreamInput):
                    break
                await handle(message)
        except CallError:
            # The call has ended; send() fails, too.
            pass

    async def close(self) -> None:
        """Stops receiving."""
        if self._receiver is not None:
            self._receiver.cancel()
            await asyncio.gather(self._receiver, return_exceptions=True)
