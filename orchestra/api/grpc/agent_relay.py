"""Relays the session of an agent that does not reach the leader, but does reach this master.

The leader has to tell the end of the node from the end of this master. So when the agent's stream ends, this
master closes its own to the leader in an orderly way; one that just breaks says nothing about the node.
"""

import asyncio
import contextlib
from collections.abc import AsyncGenerator, AsyncIterator
from typing import Final

from orchestra.aio.rpc.contract import Call, CallError, Context
from orchestra.api.requests.forwarding import Forwarding
from orchestra.pb import agent_v1_pb2 as agent

# How long the leader has to take the end of a session.
_END_SECONDS: Final = 2.0


class AgentRelay:
    """Passes the messages of sessions on, one at a time in each direction."""

    def __init__(self, forwarding: Forwarding) -> None:
        self._forwarding = forwarding
        # Set before this master ends the agents' calls because it stops.
        self.is_stopping = False

    async def session(
        self, leader_address: str, requests: AsyncIterator[agent.AgentMessage], context: Context
    ) -> AsyncGenerator[agent.MasterMessage, None]:
        """Yields what the leader sends. Raises: Unavailable, and the leader's errors."""
        async with self._forwarding.session(context) as call:
            sending = asyncio.ensure_future(_pass_up(requests, call))
            reading = asyncio.ensure_future(call.read())
            try:
                # Shielded: a read that is cancelled would break the call.
                while isinstance(message := await asyncio.shield(reading), agent.MasterMessage):
                    if message.HasField("welcome"):
                        message.welcome.relayed_to = leader_address
                    reading = asyncio.ensure_future(call.read())
                    yield message
            finally:
                sending.cancel()
                ending = asyncio.ensure_future(_end(call, sending, reading))
                try:
                    if not self.is_stopping:
                        await asyncio.wait((ending,), timeout=_END_SECONDS)
                finally:
                    for task in (ending, reading):
                        task.cancel()
                    await asyncio.gather(ending, sending, reading, return_exceptions=True)


async def _pass_up(requests: AsyncIterator[agent.AgentMessage], call: Call) -> None:
    # A broken stream ends the relay by itself: the agent's cancels it, the leader's fails its read.
    with contextlib.suppress(CallError):
        async for message in requests:
            await call.write(message)
        await call.done_writing()


async def _end(call: Call, sending: "asyncio.Future[None]", reading: "asyncio.Future[object]") -> None:
    """Tells the leader that the agent sends no more, and waits until it has ended the call."""
    await asyncio.wait((sending,))
    await call.done_writing()
    message = await reading
    while isinstance(message, agent.MasterMessage):
        message = await call.read()
