"""The Agents service: serves agents while this master leads, and refers them to the leader otherwise.

The calls of an agent that does not reach the leader are relayed to it, in the agent's name.
"""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable
from contextlib import aclosing
from typing import Any, Final

from google.protobuf.message import Message

from orchestra.aio.rpc.contract import Context
from orchestra.aio.rpc.metadata import FORWARDED_BY, LOST_MASTER, RELAY, WANTS_RELAY
from orchestra.aio.rpc.server import TrackedCall, end_call
from orchestra.aio.rpc.services import encoded
from orchestra.api.grpc.agent_relay import AgentRelay
from orchestra.api.requests.forwarding import Forwarding
from orchestra.base.log import get_logger
from orchestra.control.agents.hub import AgentHub
from orchestra.control.agents.sessions import SESSIONS_MAX
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.store.kv.election import Leader

log = get_logger("agents")

# How long an agent that connects during an election is kept waiting for the new leader.
HOLD_SECONDS: Final = 1.0
RETRY_MS: Final = 100
_SERVICE: Final = f"/{agent.DESCRIPTOR.services_by_name['Agents'].full_name}"

Changed = Callable[[], Awaitable[None]]


class AgentsService:
    """Lives as long as the master's process; open() and close() follow its leadership.

    name: this master's. leader: the current leader. leader_changed: waits until that changes; without it,
    only this master's own election is waited for.
    Bound: SESSIONS_MAX agents wait for a leader, HOLD_SECONDS each.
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
        self._leader_changed = leader_changed
        self._hub: AgentHub | None = None
        self._calls: set[asyncio.Task[Any]] = set()
        self._waiting = 0
        # Set, and replaced, whenever the leader may have changed.
        self._changed = asyncio.Event()
        self._watching: asyncio.Task[None] | None = None

    @property
    def hub(self) -> AgentHub | None:
        """The hub while this master leads, else None."""
        return self._hub

    def open(self, hub: AgentHub) -> None:
        """This master leads: starts the hub and serves agents with it."""
        self.close()
        hub.start()
        self._hub = hub
        self._notify()

    def close(self) -> None:
        """This master does not lead: ends all agents' calls. Safe to call twice."""
        hub, self._hub = self._hub, None
        if hub is not None:
            hub.stop()
        for task in tuple(self._calls):
            end_call(task)
        if self._watching is not None:
            self._watching.cancel()
            self._watching = None
        self._notify()

    def stop(self) -> None:
        """This master stops: as close(), and the sessions that it relays are about to break."""
        self._sessions.is_stopping = True
        self.close()

    async def Session(
        self, requests: AsyncIterator[agent.AgentMessage], context: Context
    ) -> AsyncGenerator[Any, None]:
        lost = _metadata(context, LOST_MASTER)
        if await self._is_to_relay(lost, context):
            log.info("relaying an agent that does not reach the leader", leader=lost)
            async with aclosing(self._sessions.session(lost, requests, context)) as relayed:
                async for message in relayed:
                    yield message
            return
        leader = self._hub or await self._find_leader(lost)
        if isinstance(leader, AgentHub):
            with TrackedCall(self._calls):
                async with aclosing(
                    leader.Session(requests, context, _metadata(context, FORWARDED_BY))
                ) as messages:
                    async for message in messages:
                        yield message
        elif leader is not None:
            why = f'this master does not lead: "{leader.name}" does'
            yield _refused(why, leader.address, retry_ms=0)
        else:
            yield _refused("no master leads now: dial again", "", retry_ms=RETRY_MS)

    async def _is_to_relay(self, lost: str, context: Context) -> bool:
        """Whether the master that an agent has lost still leads, and this one reaches it."""
        leader = self._other_leader()
        if leader is None or leader.address != lost or not _metadata(context, WANTS_RELAY):
            return False
        return await self._forwarding.reaches_leader(context) and self._other_leader() == leader

    async def _forward(self, method: str, request: Message, context: Context) -> bytes:
        return await self._forwarding.unary(f"{_SERVICE}/{method}", request.SerializeToString(), context)

    @encoded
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

    @encoded
    async def PushStream(self, requests: Any, context: Context) -> AsyncGenerator[Any, None]:
        async with aclosing(self._relay("PushStream", requests, context)) as inputs:
            async for message in inputs:
                yield message

    async def _relay(
        self, method: str, outputs: AsyncIterator[bytes], context: Context
    ) -> AsyncGenerator[bytes, None]:
        """Sends an agent's output to the caller that waits for it, and yields what the caller sends."""
        hub, id_ = self._hub, _metadata(context, RELAY)
        if hub is None:
            stream = self._forwarding.both(f"{_SERVICE}/{method}", outputs, context, ((RELAY, id_),))
        else:
            stream = hub.relays.accept(id_, outputs)
        with TrackedCall(self._calls):
            async with aclosing(stream) as inputs:
                async for message in inputs:
                    yield message

    async def _find_leader(self, lost: str) -> AgentHub | Leader | None:
        """This master's hub, or another leader, as soon as there is one; None after HOLD_SECONDS.

        lost: the address of the master that the agent has just lost. It is returned only after HOLD_SECONDS,
        if no other master has been elected.
        """
        if self._waiting >= SESSIONS_MAX:
            return None
        self._waiting += 1
        try:
            async with asyncio.timeout(HOLD_SECONDS):
                while True:
                    changed = self._changed
                    if self._hub is not None:
                        return self._hub
                    other = self._other_leader()
                    if other is not None and other.address != lost:
                        return other
                    if self._watch_leader():
                        # Look again: the leader may have changed before the watch began.
                        await asyncio.sleep(0)
                        continue
                    await changed.wait()
        except TimeoutError:
            return self._hub or self._other_leader()
        finally:
            self._waiting -= 1

    def _other_leader(self) -> Leader | None:
        leader = self._leader()
        return None if leader is None or leader.name == self._name or not leader.address else leader

    def _watch_leader(self) -> bool:
        """Starts watching for another leader. Whether it was not watching already."""
        if self._leader_changed is None or self._watching is not None:
            return False
        self._watching = asyncio.ensure_future(self._watch(self._leader_changed))
        return True

    async def _watch(self, leader_changed: Changed) -> None:
        """Runs while agents wait."""
        try:
            while self._waiting:
                await leader_changed()
                self._notify()
        except Exception as error:  # noqa: BLE001 - agents that wait are refused after HOLD_SECONDS
            # _watching stays set, so that the watch is not restarted only to fail again.
            log.warning("cannot watch for a new leader", why=error)
        else:
            self._watching = None

    def _notify(self) -> None:
        """Wakes the agents that wait for a leader."""
        self._changed.set()
        self._changed = asyncio.Event()


def _metadata(context: Context, key: str) -> str:
    return str(dict(context.invocation_metadata()).get(key, ""))


def _refused(why: str, leader_address: str, retry_ms: int) -> agent.MasterMessage:
    refused = agent.Refused(reason=why, retry_after_ms=retry_ms, leader_address=leader_address)
    return agent.MasterMessage(refused=refused)
