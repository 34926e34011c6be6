"""The Agents service: serves agents while this master leads, and refers them to the leader otherwise.

In a large cluster it holds their connections instead, and relays their calls to the leader in their names. It
does the same for an agent that does not reach the leader.
"""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Callable
from contextlib import aclosing
from typing import TYPE_CHECKING, Any, Final, Self

from google.protobuf.message import DecodeError, Message

from orchestra.aio.batches import LONG_PAUSE_SECONDS, call_in_batches
from orchestra.aio.rpc.contract import Context
from orchestra.aio.rpc.limits import LARGE_CLUSTER_KEEPALIVE
from orchestra.aio.rpc.metadata import (
    FORWARDED_BY,
    LOST_MASTER,
    OPEN_STREAM_ID,
    RELAY_VIA_FOLLOWER,
    WANTS_RELAY,
)
from orchestra.aio.rpc.server import TrackedCall, end_call
from orchestra.aio.rpc.services import with_encoded_requests
from orchestra.aio.time_slicing import yield_if_due
from orchestra.api.grpc.agent_relay import AgentRelay
from orchestra.api.grpc.leader_watch import Changed as Changed
from orchestra.api.grpc.leader_watch import LeaderWatch
from orchestra.api.requests.forwarding import Forwarding
from orchestra.base.errors import BadRequest, Unavailable
from orchestra.base.log import get_logger
from orchestra.control.agents.heartbeat_intervals import LARGE_NODES
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.store.kv.election import Leader

if TYPE_CHECKING:
    from orchestra.control.agents.hub import AgentHub

log = get_logger("agents")

# How long an agent that connects during an election is kept waiting for the new leader.
HOLD_SECONDS: Final = 1.0
# The same for an agent whose connection this master holds. After that it tries another master.
HELD_SECONDS: Final = 8.0
RETRY_MS: Final = 100
# An agent that is refused dials again, and the handshakes of thousands would keep a master from starting. So
# the time until then grows with each agent that waits beyond those of a small cluster.
_RETRY_MS_EACH: Final = 20
_RETRY_MS_MAX: Final = 10_000
_SERVICE: Final = f"/{agent.DESCRIPTOR.services_by_name['Agents'].full_name}"


class AgentsService:
    """Lives as long as the master's process; open() and close() follow its leadership.

    name: this master's. leader: the current leader. leader_changed: waits until that changes; without it,
    only this master's own election is waited for.
    Bound: SESSIONS_MAX agents wait for a leader, HELD_SECONDS each unless this master is elected.
    """

    def __init__(
        self,
        name: str,
        leader: Callable[[], Leader | None],
        leader_changed: Changed | None = None,
        forwarding: Forwarding | None = None,
    ) -> None:
        self._forwarding = forwarding or Forwarding(name, leader)
        self._sessions = AgentRelay(self._forwarding)
        self._name = name
        self._leader = leader
        self._watch = LeaderWatch(leader_changed, self._end_outdated)
        self._hub: AgentHub | None = None
        self._calls: set[asyncio.Task[Any]] = set()

    @property
    def hub(self) -> "AgentHub | None":
        """The hub while this master leads, else None."""
        return self._hub

    @property
    def relayed(self) -> int:
        """The number of sessions that this master relays to the leader."""
        return len(self._sessions)

    def open(self, hub: "AgentHub") -> None:
        """This master leads: starts the hub and serves agents with it."""
        self.close()
        hub.start()
        self._hub = hub
        self._watch.notify()

    def close(self) -> None:
        """This master does not lead: ends all agents' calls. Safe to call twice."""
        hub, self._hub = self._hub, None
        if hub is not None:
            hub.stop()
        # The hub ends most of them.
        call_in_batches(self._calls, end_call, LONG_PAUSE_SECONDS)
        self._watch.notify()

    def stop(self) -> None:
        """This master stops: as close(), and the sessions that it relays are about to break."""
        self._sessions.is_stopping = True
        self.close()

    @with_encoded_requests
    async def Session(self, requests: AsyncIterator[bytes], context: Context) -> AsyncGenerator[Any, None]:
        metadata = {key: str(value) for key, value in context.invocation_metadata()}
        lost = metadata.get(LOST_MASTER, "")
        relay = metadata.get(FORWARDED_BY, "")
        is_held = RELAY_VIA_FOLLOWER in metadata
        if is_held:
            # The agent may wait in line. For its own connection, the Welcome then sets the keep-alive.
            context.origin().keepalive = LARGE_CLUSTER_KEEPALIVE
        if not is_held and (other := await self._leader_to_relay_to(lost, context)):
            log.info("relaying an agent that does not reach the leader", leader=lost)
            with self._watch:
                await self._sessions.session(other, requests, context, is_held=False)
            return
        leader = self._hub or await self._find_leader(context, "" if is_held else lost, is_held, relay)
        if leader is None:
            yield _refused("no master leads now: dial again", "", retry_ms=retry_ms(len(self._watch.waiting)))
        elif not isinstance(leader, Leader):
            # It is this master's own hub.
            with TrackedCall(self._calls):
                async with aclosing(leader.Session(_Decoded(requests), context, relay)) as messages:
                    async for message in messages:
                        yield message
        elif not is_held:
            yield _refused(f'this master does not lead: "{leader.name}" does', leader.address, retry_ms=0)
        elif relay:
            # A redirect would take the agent away from the master that holds it.
            raise Unavailable(f'this master does not lead: "{leader.name}" does', retry_after_ms=RETRY_MS)
        else:
            with self._watch:
                await self._sessions.session(leader, requests, context, is_held=True)

    async def _leader_to_relay_to(self, lost: str, context: Context) -> Leader | None:
        """The master that an agent has lost, if it still leads and this one reaches it."""
        leader = self._other_leader()
        if leader is None or leader.address != lost or not _metadata(context, WANTS_RELAY):
            return None
        is_reached = await self._forwarding.reaches_leader(context)
        return leader if is_reached and self._other_leader() == leader else None

    async def _forward(self, method: str, request: Message, context: Context) -> bytes:
        return await self._forwarding.unary(f"{_SERVICE}/{method}", request.SerializeToString(), context)

    @with_encoded_requests
    async def PushLog(self, requests: Any, context: Context) -> AsyncGenerator[Any, None]:
        async with aclosing(self._relay("PushLog", requests, context)) as inputs:
            async for message in inputs:
                yield message

    async def PushUsage(self, request: agent.UsageReport, context: Context) -> Any:
        if self._hub is None:
            return await self._forward("PushUsage", request, context)
        self._hub.usage_queries.answered(request)
        return agent.UsageReceipt()

    async def FindImage(self, request: agent.FindImageRequest, context: Context) -> Any:
        if self._hub is None:
            return await self._forward("FindImage", request, context)
        return agent.FindImageResponse(urls=self._hub.image_peers.find(request.id))

    async def Vouch(self, request: agent.VouchRequest, context: Context) -> Any:
        if self._hub is None:
            return await self._forward("Vouch", request, context)
        self._hub.vouch(request)
        return agent.VouchReceipt()

    async def Attend(self, request: agent.VouchRequest, context: Context) -> AsyncGenerator[Any, None]:
        if self._hub is None:
            forwarded = self._forwarding.stream(f"{_SERVICE}/Attend", request.SerializeToString(), context)
            async with aclosing(forwarded) as receipts:
                async for receipt in receipts:
                    yield receipt
            return
        with TrackedCall(self._calls):
            await self._hub.attend(request)
        yield agent.VouchReceipt()

    @with_encoded_requests
    async def PushStream(self, requests: Any, context: Context) -> AsyncGenerator[Any, None]:
        async with aclosing(self._relay("PushStream", requests, context)) as inputs:
            async for message in inputs:
                yield message

    async def _relay(
        self, method: str, outputs: AsyncIterator[bytes], context: Context
    ) -> AsyncGenerator[bytes, None]:
        """Sends an agent's output to the caller that waits for it, and yields what the caller sends."""
        hub = self._hub
        id_ = _metadata(context, OPEN_STREAM_ID)
        if hub is None:
            stream = self._forwarding.bidirectional(
                f"{_SERVICE}/{method}", outputs, context, ((OPEN_STREAM_ID, id_),)
            )
        else:
            stream = hub.relays.accept(id_, outputs)
        with TrackedCall(self._calls):
            async with aclosing(stream) as inputs:
                async for message in inputs:
                    yield message

    async def _find_leader(
        self, context: Context, lost: str, is_held: bool, relay: str
    ) -> "AgentHub | Leader | None":
        """This master's hub, or another leader, as soon as there is one; None if the wait is in vain.

        lost: the address of the master that the agent has just lost. It is returned only after HOLD_SECONDS,
        if no other master has been elected. For an agent that it holds, this master has to reach the leader.
        Such an agent waits on while this master is elected and fills its caches: no other would serve it.
        """
        if self._watch.is_full:
            return None
        try:
            with self._watch:
                async with asyncio.timeout(HELD_SECONDS if is_held else HOLD_SECONDS) as patience:
                    while True:
                        await yield_if_due()
                        if self._hub is not None:
                            return self._hub
                        if is_held and (leader := self._leader()) is not None and leader.name == self._name:
                            patience.reschedule(None)
                        elif patience.when() is None:
                            patience.reschedule(asyncio.get_running_loop().time() + HELD_SECONDS)
                        other = self._other_leader()
                        is_found = other is not None and other.address != lost
                        if is_found and is_held and not relay:
                            is_found = await self._sessions.reaches_leader(context)
                            if self._hub is not None or self._other_leader() != other:
                                continue
                        if is_found:
                            return other
                        await self._watch.changed()
        except TimeoutError:
            return self._hub or (None if is_held else self._other_leader())

    def _other_leader(self) -> Leader | None:
        leader = self._leader()
        return None if leader is None or leader.name == self._name or not leader.address else leader

    def _end_outdated(self) -> None:
        # While no leader is known, it may be this master that is behind.
        if (leader := self._leader()) is not None:
            self._sessions.leader_is(leader)


class _Decoded:
    """The messages of a session that this master serves itself. Raises: BadRequest."""

    __slots__ = ("_requests",)

    def __init__(self, requests: AsyncIterator[bytes]) -> None:
        self._requests = aiter(requests)

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> agent.AgentMessage:
        try:
            return agent.AgentMessage.FromString(await anext(self._requests))
        except DecodeError:
            raise BadRequest("a message of the session is no AgentMessage") from None


def retry_ms(waiting: int) -> int:
    """How long an agent is to wait that has found no leader, while so many others wait for one."""
    return min(RETRY_MS + _RETRY_MS_EACH * max(0, waiting - LARGE_NODES), _RETRY_MS_MAX)


def _metadata(context: Context, key: str) -> str:
    return str(dict(context.invocation_metadata()).get(key, ""))


def _refused(why: str, leader_address: str, retry_ms: int) -> agent.MasterMessage:
    refused = agent.Refused(reason=why, retry_after_ms=retry_ms, leader_address=leader_address)
    return agent.MasterMessage(refused=refused)
