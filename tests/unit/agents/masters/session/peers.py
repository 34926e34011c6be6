"""The two peers of a `MasterSession`: the node that it describes, and the master."""

import asyncio
from typing import Any

from orchestra.pb import agent_v1_pb2 as wire


class EmptyHandler:
    """A SessionHandler without pods."""

    def register(self) -> wire.Register:
        return wire.Register(name="n1")

    def heartbeat(self) -> wire.Heartbeat:
        return wire.Heartbeat()


class MasterStream:
    """The master's end of a session. Accepts the agent and records its messages."""

    def __init__(self) -> None:
        self.heard: asyncio.Queue[wire.AgentMessage] = asyncio.Queue()
        self._said: asyncio.Queue[Any] = asyncio.Queue()
        self._said.put_nowait(wire.MasterMessage(welcome=wire.Welcome(master="m")))

    def Session(self, metadata: object = None) -> "MasterStream":
        return self

    async def write(self, message: wire.AgentMessage) -> None:
        self.heard.put_nowait(message)

    async def read(self) -> Any:
        return await self._said.get()

    def cancel(self) -> None:
        """Ends the stream."""
        self._said.put_nowait(None)

    async def hear(self, kind: str) -> wire.AgentMessage:
        """The next message of a kind."""
        async with asyncio.timeout(30):
            while True:
                message = await self.heard.get()
                if message.WhichOneof("message") == kind:
                    return message
