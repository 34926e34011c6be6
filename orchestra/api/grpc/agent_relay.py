"""Relays agents' sessions from a follower to the leader, as encoded messages.

A follower relays a session in two cases:

- The agent asks for it, which it does in a large cluster, so that the agents' TLS connections and keepalive
  pings are spread over all masters. Such a session is called *held*: the follower holds the agent's
  connection in the leader's place.
- The agent cannot reach the leader directly.

The leader must be able to distinguish the loss of the node from the loss of the relaying master. So when the
agent's stream ends, the follower closes its stream to the leader gracefully. A relayed stream that just
breaks does not mean that the node is down.
"""

import asyncio
import contextlib
from collections.abc import AsyncIterator
from dataclasses import dataclass
from typing import Final

from orchestra.aio.batches import LONG_PAUSE_SECONDS, call_in_batches
from orchestra.aio.rpc.arrival import Arrival
from orchestra.aio.rpc.contract import EOF, Call, CallError, Context
from orchestra.aio.rpc.limits import LARGE_CLUSTER_KEEPALIVE, STREAMS_PER_CONNECTION_MAX
from orchestra.aio.rpc.metadata import RELAY_VIA_FOLLOWER
from orchestra.api.requests.forwarding import Forwarding
from orchestra.base.errors import Unavailable
from orchestra.control.agents.heartbeat_intervals import keepalive_of
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.store.kv.election import Leader

# How long to wait for the leader to finish a session after the agent's stream has ended.
_END_SECONDS: Final = 2.0
# The most held sessions on one connection to the leader.
CONNECTION_SESSIONS_MAX: Final = STREAMS_PER_CONNECTION_MAX // 2
# The first byte of an encoded MasterMessage that contains a Welcome, with which the leader accepts an agent.
_WELCOME_TAG: Final = b"\x0a"


@dataclass(slots=True)
class _LeaderConnection:
    """A connection to the leader.

    Held sessions get connections of their own, so that forwarded container logs cannot delay them.
    """

    forwarding: Forwarding
    sessions: int = 0


class _RelayedSession:
    """One relayed session, which consists of two gRPC calls."""

    __slots__ = ("call", "context", "is_agent_gone", "is_held", "is_outdated", "leader")

    def __init__(self, call: Call, context: Context, leader: Leader, is_held: bool) -> None:
        # This master's call to the leader.
        self.call = call
        # The agent's call to this master.
        self.context = context
        self.leader = leader
        self.is_held = is_held
        # The agent's call has ended, so further messages from the leader are dropped.
        self.is_agent_gone = False
        # The call to `leader` was cancelled because another master leads now.
        self.is_outdated = False

    async def forward_to_leader(self, requests: AsyncIterator[bytes]) -> None:
        # Errors need no handling here. If the agent's stream breaks, the task that runs `relay_session` is
        # cancelled. If the leader's stream breaks, the read in `forward_to_agent` fails.
        with contextlib.suppress(CallError):
            async for message in requests:
                await self.call.write(message)
            await self.call.done_writing()

    async def forward_to_agent(self) -> None:
        """Forwards the leader's messages until the leader ends the call. Raises: CallError."""
        while (message := await self.call.read()) is not EOF:
            if not self.is_agent_gone:
                with contextlib.suppress(CallError):
                    await self.context.write(
                        self._process_welcome(message) if message[:1] == _WELCOME_TAG else message
                    )

    def _process_welcome(self, encoded: bytes) -> bytes:
        """Applies a Welcome's keepalive settings to the agent's connection, and returns the Welcome to send.

        Unless the session is held, it adds the leader's address. The agent then dials that address
        periodically, and leaves the relay once the leader answers.
        """
        message = agent.MasterMessage.FromString(encoded)
        # The leader may send further Welcomes during a session. One without a heartbeat interval leaves the
        # keepalive settings unchanged.
        if message.welcome.heartbeat_interval_ms:
            agent_connection = self.context.origin()
            agent_connection.keepalive = keepalive_of(message.welcome.pace)
        if not self.is_held:
            message.welcome.relayed_to = self.leader.address
        return message.SerializeToString()

    def cancel_as_outdated(self) -> None:
        """Ends the session because another master has become the leader."""
        self.is_outdated = True
        self.call.cancel()


class AgentRelay:
    """All sessions that this master relays. It buffers only one message in each direction of a session."""

    def __init__(self, forwarding: Forwarding) -> None:
        self._forwarding = forwarding
        self._connections: list[_LeaderConnection] = []
        # The sessions in progress. The dict serves as an ordered set.
        self._sessions: dict[_RelayedSession, None] = {}
        # Set when this master shuts down. It then aborts its calls to the leader, because the leader would
        # take a graceful close to mean that the node has disconnected.
        self.is_stopping = False

    def __len__(self) -> int:
        return len(self._sessions)

    async def reaches_leader(self, context: Context) -> bool:
        """Whether a connection to the leader for held sessions is open, or can be opened within a second."""
        return await self._available_connection().forwarding.reaches_leader(context)

    def end_outdated_sessions(self, leader: Leader) -> None:
        """Ends the sessions that are relayed to any master other than `leader`.

        A former leader that has lost power cannot end them itself.
        """
        outdated = (each for each in self._sessions if each.leader != leader)
        # Cancels them a batch at a time, so that the agents do not all call the new leader at once.
        call_in_batches(outdated, _RelayedSession.cancel_as_outdated, pause_seconds=LONG_PAUSE_SECONDS)

    def _available_connection(self) -> _LeaderConnection:
        """Returns a connection that can take another held session. It adds a connection if all are full."""
        connection = next(
            (each for each in self._connections if each.sessions < CONNECTION_SESSIONS_MAX), None
        )
        if connection is None:
            connection = _LeaderConnection(self._forwarding.sibling(keepalive=LARGE_CLUSTER_KEEPALIVE))
            self._connections.append(connection)
        return connection

    async def relay_session(
        self,
        leader: Leader,
        requests: AsyncIterator[bytes],
        context: Context,
        arrival: Arrival,
        *,
        is_held: bool,
    ) -> None:
        """Relays a session until it ends. Raises: Unavailable, and the leader's errors."""
        connection = self._available_connection() if is_held else _LeaderConnection(self._forwarding)
        connection.sessions += 1
        try:
            held = ((RELAY_VIA_FOLLOWER, "true"),) if is_held else ()
            async with connection.forwarding.session(context, (*held, *arrival.metadata())) as call:
                await self._run(_RelayedSession(call, context, leader, is_held), requests)
        finally:
            connection.sessions -= 1

    async def _run(self, relayed: _RelayedSession, requests: AsyncIterator[bytes]) -> None:
        self._sessions[relayed] = None
        to_leader = asyncio.ensure_future(relayed.forward_to_leader(requests))
        to_agent = asyncio.ensure_future(relayed.forward_to_agent())
        # The task may fail after this method has returned. Retrieving its error keeps asyncio from logging
        # it.
        to_agent.add_done_callback(lambda done: done.cancelled() or done.exception())
        try:
            # Shielded, because cancelling a read would break the call, which should close gracefully below.
            await asyncio.shield(to_agent)
        except CallError as error:
            # The call refers to its error, so the error's traceback would create a reference cycle.
            error.__traceback__ = None
            if relayed.is_outdated:
                raise Unavailable("another master leads now: call again") from None
            raise
        finally:
            del self._sessions[relayed]
            relayed.is_agent_gone = True
            to_leader.cancel()
            try:
                if not to_agent.done() and not self.is_stopping:
                    with contextlib.suppress(TimeoutError, CallError):
                        async with asyncio.timeout(_END_SECONDS):
                            await relayed.call.done_writing()
                            await to_agent
            finally:
                to_agent.cancel()
