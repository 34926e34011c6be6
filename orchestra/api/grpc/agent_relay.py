"""Relays agents' sessions to the leader as encoded messages.

A master that follows does so for the agents of a large cluster whose connections it holds, and for an agent
that does not reach the leader.

The leader has to tell the end of the node from the end of this master. So when the agent's stream ends, this
master closes its own to the leader in an orderly way; one that just breaks says nothing about the node.
"""

import asyncio
import contextlib
from collections.abc import AsyncIterator
from typing import Final

from orchestra.aio.batches import LONG_PAUSE_SECONDS, call_in_batches
from orchestra.aio.rpc.contract import EOF, Call, CallError, Context
from orchestra.aio.rpc.limits import LARGE_CLUSTER_KEEPALIVE, STREAMS_PER_CONNECTION_MAX
from orchestra.aio.rpc.metadata import RELAY_VIA_FOLLOWER
from orchestra.api.requests.forwarding import Forwarding
from orchestra.base.errors import Unavailable
from orchestra.base.records import dataclass
from orchestra.control.agents.heartbeat_intervals import keepalive_of
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.store.kv.election import Leader

# How long the leader has to take the end of a session.
_END_SECONDS: Final = 2.0
# Held sessions on one connection to the leader.
LANE_SESSIONS_MAX: Final = STREAMS_PER_CONNECTION_MAX // 2
# The first byte of a MasterMessage that is a Welcome.
_WELCOME: Final = b"\x0a"


@dataclass(slots=True)
class _Lane:
    """A connection to the leader that carries only held sessions, so that logs do not delay them."""

    forwarding: Forwarding
    sessions: int = 0


class _Relayed:
    """One session: the agent's call here, and this master's call at the leader."""

    __slots__ = ("call", "context", "is_agent_gone", "is_held", "is_outdated", "leader")

    def __init__(self, call: Call, context: Context, leader: Leader, is_held: bool) -> None:
        self.call = call
        self.context = context
        self.leader = leader
        self.is_held = is_held
        self.is_agent_gone = self.is_outdated = False

    async def pass_up(self, requests: AsyncIterator[bytes]) -> None:
        # A broken stream ends the relay by itself: the agent's cancels it, the leader's fails its read.
        with contextlib.suppress(CallError):
            async for message in requests:
                await self.call.write(message)
            await self.call.done_writing()

    async def pass_down(self) -> None:
        """Returns when the leader has ended the call. Raises: CallError."""
        while (message := await self.call.read()) is not EOF:
            if not self.is_agent_gone:
                with contextlib.suppress(CallError):
                    await self.context.write(self._welcomed(message) if message[:1] == _WELCOME else message)

    def _welcomed(self, encoded: bytes) -> bytes:
        """Follows the pace of a Welcome, and tells an agent that is not held of its detour."""
        message = agent.MasterMessage.FromString(encoded)
        if message.welcome.heartbeat_interval_ms:
            self.context.origin().keepalive = keepalive_of(message.welcome.pace)
        if not self.is_held:
            message.welcome.relayed_to = self.leader.address
        return message.SerializeToString()

    def outdate(self) -> None:
        """Ends the session, because another master leads."""
        self.is_outdated = True
        self.call.cancel()


class AgentRelay:
    """Passes the messages of sessions on, one at a time in each direction."""

    def __init__(self, forwarding: Forwarding) -> None:
        self._forwarding = forwarding
        self._lanes: list[_Lane] = []
        self._sessions: dict[_Relayed, None] = {}
        # Set before this master ends the agents' calls because it stops.
        self.is_stopping = False

    def __len__(self) -> int:
        return len(self._sessions)

    async def reaches_leader(self, context: Context) -> bool:
        """Whether a held session could be relayed now. Bound: forwarding.REACH_SECONDS."""
        return await self._lane().forwarding.reaches_leader(context)

    def leader_is(self, leader: Leader) -> None:
        """Ends the sessions at other masters. One that has lost its power would not end them itself."""
        outdated = (each for each in self._sessions if each.leader != leader)
        call_in_batches(outdated, _Relayed.outdate, LONG_PAUSE_SECONDS)

    def _lane(self) -> _Lane:
        lane = next((each for each in self._lanes if each.sessions < LANE_SESSIONS_MAX), None)
        if lane is None:
            self._lanes.append(lane := _Lane(self._forwarding.sibling(LARGE_CLUSTER_KEEPALIVE)))
        return lane

    async def session(
        self, leader: Leader, requests: AsyncIterator[bytes], context: Context, *, is_held: bool
    ) -> None:
        """Relays a session to its end. Raises: Unavailable, and the leader's errors."""
        lane = self._lane() if is_held else _Lane(self._forwarding)
        lane.sessions += 1
        try:
            async with lane.forwarding.session(
                context, ((RELAY_VIA_FOLLOWER, "true"),) if is_held else ()
            ) as call:
                await self._run(_Relayed(call, context, leader, is_held), requests)
        finally:
            lane.sessions -= 1

    async def _run(self, relayed: _Relayed, requests: AsyncIterator[bytes]) -> None:
        self._sessions[relayed] = None
        up = asyncio.ensure_future(relayed.pass_up(requests))
        down = asyncio.ensure_future(relayed.pass_down())
        # It may end after this call, and nobody wants its error then.
        down.add_done_callback(lambda done: done.cancelled() or done.exception())
        try:
            # Shielded: a read that is cancelled would break the call.
            await asyncio.shield(down)
        except CallError as error:
            # The call keeps its error, whose traceback would close a cycle.
            error.__traceback__ = None
            if relayed.is_outdated:
                raise Unavailable("another master leads now: call again") from None
            raise
        finally:
            del self._sessions[relayed]
            relayed.is_agent_gone = True
            up.cancel()
            try:
                if not down.done() and not self.is_stopping:
                    with contextlib.suppress(TimeoutError, CallError):
                        async with asyncio.timeout(_END_SECONDS):
                            await relayed.call.done_writing()
                            await down
            finally:
                down.cancel()
