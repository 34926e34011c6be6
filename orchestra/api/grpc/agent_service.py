"""The Agents gRPC service of `agent_v1.proto`.

Only the leader serves sessions, with its hub. A follower does one of these:

- It redirects the agent to the leader. That is the normal case in a small cluster.
- It relays the session because the agent sends the metadata RELAY_VIA_FOLLOWER. Agents do so in a large
  cluster, to spread the cost of their TLS connections over all masters. Such a session is called *held*.
- It relays the session because the agent cannot reach the leader, and sends the metadata WANTS_RELAY.

A follower forwards calls of the other methods to the leader, impersonating the agent.
"""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable
from contextlib import aclosing
from typing import TYPE_CHECKING, Any, Final, Self

from orchestra.aio.batches import LONG_PAUSE_SECONDS, call_in_batches
from orchestra.aio.rpc.arrival import arrival_of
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
from orchestra.api.grpc.leader_watch import LeaderWatch, WaitForLeaderChange
from orchestra.api.requests.forwarding import Forwarding
from orchestra.api.requests.leader_service import LeaderService, on_leader, streams_on_leader
from orchestra.base.errors import BadRequest, NotSupported, Unavailable
from orchestra.base.log import get_logger
from orchestra.control.agents.heartbeat_intervals import LARGE_NODES
from orchestra.pb import PARSE_ERRORS
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.store.kv.election import Leader

if TYPE_CHECKING:
    from orchestra.control.agents.hub import AgentHub

log = get_logger("agents")

# How long an agent that connects during an election is kept waiting for the new leader.
LEADER_WAIT_SECONDS: Final = 1.0
# The same for a held session. Afterwards the agent is refused, and tries another master.
HELD_LEADER_WAIT_SECONDS: Final = 8.0
# How long a refused agent should wait before it retries.
RETRY_MS: Final = 100
# Each refused agent reconnects, and thousands of TLS handshakes would keep a master from starting. So once
# more than LARGE_NODES agents wait for a leader, the retry delay grows by this much for each extra one.
_RETRY_MS_PER_AGENT: Final = 20
_RETRY_MS_MAX: Final = 10_000
_AGENTS: Final = agent.DESCRIPTOR.services_by_name["Agents"]

AnswerQuery = Callable[["AgentHub", agent.ContainerQuery], AsyncGenerator[agent.ContainerAnswer, None]]


class AgentsService(LeaderService["AgentHub"]):
    """The service lives as long as the master's process. `open` and `close` follow the master's leadership.

    name: this master's name.
    leader: returns the current leader.
    leader_changed: waits until the leader changes. If it is None, calls that wait for a leader notice the
        election of another master only by polling.
    forwarding: sends calls on to the leader.
    ping_timeout_ms: the least time that an agent has to answer a ping. With 0, the cluster's size decides.
    """

    def __init__(
        self,
        name: str,
        leader: Callable[[], Leader | None],
        leader_changed: WaitForLeaderChange | None = None,
        forwarding: Forwarding | None = None,
        ping_timeout_ms: int = 0,
    ) -> None:
        super().__init__(_AGENTS, forwarding or Forwarding(name, leader))
        self._ping_timeout_ms = ping_timeout_ms
        self._session_relay = AgentRelay(self.forwarding)
        self._name = name
        self._leader = leader
        self._watch = LeaderWatch(leader_changed, self._end_outdated_sessions)
        self._hub: AgentHub | None = None
        # The tasks of the streaming calls that must end when this master gains or loses the leadership.
        self._calls: set[asyncio.Task[Any]] = set()
        # Loads the code that answers `QueryContainers`. With None, that method is refused.
        self.container_queries: Callable[[], Awaitable[AnswerQuery]] | None = None

    @property
    def hub(self) -> "AgentHub | None":
        """The hub while this master leads, else None."""
        return self._hub

    def leading(self) -> "AgentHub | None":
        return self._hub

    @property
    def relayed_session_count(self) -> int:
        return len(self._session_relay)

    def open(self, hub: "AgentHub") -> None:
        """Starts the hub and serves agents with it, when this master becomes the leader."""
        self.close()
        hub.start()
        self._hub = hub
        self._watch.notify()

    def close(self) -> None:
        """Stops the hub and ends the agents' calls, after a loss of the leadership. Safe to call twice."""
        hub, self._hub = self._hub, None
        if hub is not None:
            hub.stop()
        # Stopping the hub ends the sessions, which are most of these calls. The rest are ended in batches
        # with pauses, so that their agents do not all connect to another master at once.
        call_in_batches(self._calls, end_call, LONG_PAUSE_SECONDS)
        self._watch.notify()

    def stop(self) -> None:
        """Like `close`, for a master that shuts down. The sessions that it relays will break, too."""
        self._session_relay.is_stopping = True
        self.close()

    @with_encoded_requests
    async def Session(
        self, requests: AsyncIterator[bytes], context: Context
    ) -> AsyncGenerator[agent.MasterMessage | bytes, None]:
        metadata = {key: str(value) for key, value in context.invocation_metadata()}
        lost_address = metadata.get(LOST_MASTER, "")
        # The follower that relays this session to this master, or "" if the agent calls directly.
        relayed_by = metadata.get(FORWARDED_BY, "")
        is_held = RELAY_VIA_FOLLOWER in metadata
        arrival = arrival_of(context, self._name)
        if self._ping_timeout_ms and not relayed_by:
            context.origin().ping_timeout_ms_min = self._ping_timeout_ms
        if is_held:
            # Use long HTTP/2 ping timeouts on the agent's connection from the start, because in a large
            # cluster the agent may wait long for the leader to accept its session.
            context.origin().keepalive = LARGE_CLUSTER_KEEPALIVE
        elif unreached_leader := await self._leader_to_relay_to(lost_address, context):
            log.info("relaying an agent that does not reach the leader", leader=lost_address)
            with self._watch:
                await self._session_relay.relay_session(
                    unreached_leader, requests, context, arrival, is_held=False
                )
            return
        leader = self._hub or await self._find_leader(
            context, lost_address="" if is_held else lost_address, is_held=is_held, relayed_by=relayed_by
        )
        if leader is None:
            retry_ms = retry_delay_ms(len(self._watch.waiting))
            yield _refusal_message("no master leads now: dial again", leader_address="", retry_ms=retry_ms)
        elif not isinstance(leader, Leader):
            # This master leads, and `leader` is its hub.
            with TrackedCall(self._calls):
                async with aclosing(
                    leader.Session(_DecodedMessages(requests), context, relayed_by, arrival)
                ) as messages:
                    async for message in messages:
                        yield message
        elif not is_held:
            yield _refusal_message(
                f'this master does not lead: "{leader.name}" does', leader.address, retry_ms=0
            )
        elif relayed_by:
            # A follower has relayed the session here, but this master is not the leader. Fail instead of
            # redirecting, so that the agent keeps its connection to that follower.
            raise Unavailable(f'this master does not lead: "{leader.name}" does', retry_after_ms=RETRY_MS)
        else:
            with self._watch:
                await self._session_relay.relay_session(leader, requests, context, arrival, is_held=True)

    async def _leader_to_relay_to(self, lost_address: str, context: Context) -> Leader | None:
        """Returns the leader if the agent asks for a relay to it, and this master can reach it; else None."""
        leader = self._other_leader()
        if leader is None or leader.address != lost_address or not _metadata_value(context, WANTS_RELAY):
            return None
        is_reached = await self.forwarding.reaches_leader(context)
        return leader if is_reached and self._other_leader() == leader else None

    @with_encoded_requests
    async def PushLog(self, requests: AsyncIterator[bytes], context: Context) -> AsyncGenerator[bytes, None]:
        """Carries a container's log, for which the leader has asked, from the agent to the waiting user."""
        async with aclosing(self._relay_stream("PushLog", requests, context)) as inputs:
            async for message in inputs:
                yield message

    @on_leader
    async def PushUsage(self, hub: "AgentHub", request: agent.UsageReport) -> agent.UsageReceipt:
        """Receives the resource usage of a node's pods, for which the leader has asked."""
        hub.usage_queries.answered(request)
        return agent.UsageReceipt()

    @on_leader
    async def FindImage(self, hub: "AgentHub", request: agent.FindImageRequest) -> agent.FindImageResponse:
        """Returns the URLs at which other nodes serve the layers of an image (`id`: REPOSITORY@DIGEST)."""
        return agent.FindImageResponse(urls=hub.image_peers.find(request.id))

    async def QueryContainers(
        self, request: agent.ContainerQuery, context: Context
    ) -> AsyncGenerator[agent.ContainerAnswer | bytes, None]:
        """Tells a node about the Compose containers that one of its pods may see through Docker's socket."""
        answers: AsyncGenerator[agent.ContainerAnswer | bytes, None]
        if (hub := self._hub) is None:
            answers = self.forwarding.stream(_AGENTS, "QueryContainers", request, context)
        elif self.container_queries is None:
            raise NotSupported("this master does not serve Docker's socket")
        else:
            answers = (await self.container_queries())(hub, request)
        with TrackedCall(self._calls):
            async with aclosing(answers):
                async for answer in answers:
                    yield answer

    @on_leader
    async def ReportKeptLogs(self, hub: "AgentHub", request: agent.KeptLogsReport) -> agent.KeptLogsReceipt:
        """Tells a node which of the namespaces whose logs it keeps still exist."""
        from orchestra.control.agents.deleted_pods import answer_report

        return await answer_report(hub, request)

    @on_leader
    async def HandOverAddresses(
        self, hub: "AgentHub", request: agent.AddressHandover
    ) -> agent.AddressHandoverVerdict:
        """Tells a node whether a new pod may take over the addresses of the pod that it replaces."""
        from orchestra.control.agents.address_handover import hand_over

        return agent.AddressHandoverVerdict(refusal=await hand_over(hub, request))

    @streams_on_leader
    async def Attend(
        self, hub: "AgentHub", request: agent.VouchRequest
    ) -> AsyncGenerator[agent.VouchReceipt, None]:
        """Records that a node's agent has died while its pods still run.

        The caller is the node's spawner. The call stays open until the restarted agent connects or the wait
        times out. If it breaks earlier, the leader learns that the spawner may have died too.
        """
        with TrackedCall(self._calls):
            await hub.attend(request)
        yield agent.VouchReceipt()

    @with_encoded_requests
    async def PushStream(
        self, requests: AsyncIterator[bytes], context: Context
    ) -> AsyncGenerator[bytes, None]:
        """Like `PushLog`, for an exec, an attach or a connection to a port."""
        async with aclosing(self._relay_stream("PushStream", requests, context)) as inputs:
            async for message in inputs:
                yield message

    async def _relay_stream(
        self, method: str, outputs: AsyncIterator[bytes], context: Context
    ) -> AsyncGenerator[bytes, None]:
        """Passes the output of a log or exec stream to the waiting user, and yields the user's input."""
        hub = self._hub
        stream_id = _metadata_value(context, OPEN_STREAM_ID)
        if hub is None:
            stream = self.forwarding.stream(_AGENTS, method, outputs, context, ((OPEN_STREAM_ID, stream_id),))
        else:
            stream = hub.relays.accept(stream_id, outputs)
        with TrackedCall(self._calls):
            async with aclosing(stream) as inputs:
                async for message in inputs:
                    yield message

    async def _find_leader(
        self, context: Context, lost_address: str, is_held: bool, relayed_by: str
    ) -> "AgentHub | Leader | None":
        """Waits for a leader. Returns this master's hub if this master leads, or else the other master.

        Returns None after a timeout, or at once if too many agents are waiting already.

        The master at `lost_address`, which the agent has just lost, is returned only if no other master is
        elected within LEADER_WAIT_SECONDS. For a held session, a leader counts only if this master can reach
        it. A held session waits without a timeout if this master has won the election but has not started its
        hub yet, because no other master could serve the agent.
        """
        if self._watch.is_full:
            return None
        try:
            with self._watch:
                async with asyncio.timeout(
                    HELD_LEADER_WAIT_SECONDS if is_held else LEADER_WAIT_SECONDS
                ) as timeout:
                    while True:
                        # Thousands of calls may wake here at once, so let other tasks run now and then.
                        await yield_if_due()
                        if self._hub is not None:
                            return self._hub
                        leader = self._leader()
                        if is_held and leader is not None and leader.name == self._name:
                            timeout.reschedule(None)
                        elif timeout.when() is None:
                            timeout.reschedule(asyncio.get_running_loop().time() + HELD_LEADER_WAIT_SECONDS)
                        other = self._other_leader()
                        is_found = other is not None and other.address != lost_address
                        if is_found and is_held and not relayed_by:
                            is_found = await self._session_relay.reaches_leader(context)
                            if self._hub is not None or self._other_leader() != other:
                                continue
                        if is_found:
                            return other
                        await self._watch.changed()
        except TimeoutError:
            return self._hub or (None if is_held else self._other_leader())

    def _other_leader(self) -> Leader | None:
        """Returns the leader if it is another master and its address is known."""
        leader = self._leader()
        return None if leader is None or leader.name == self._name or not leader.address else leader

    def _end_outdated_sessions(self) -> None:
        """Ends the sessions that are relayed to a former leader."""
        # They are kept while this master knows no leader, because the leader may be fine, and this master may
        # merely be cut off from it or lagging.
        if (leader := self._leader()) is not None:
            self._session_relay.end_outdated_sessions(leader)


class _DecodedMessages:
    """Decodes the messages of a session that this master serves itself. Raises: BadRequest."""

    __slots__ = ("_requests",)

    def __init__(self, requests: AsyncIterator[bytes]) -> None:
        self._requests = aiter(requests)

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> agent.AgentMessage:
        try:
            return agent.AgentMessage.FromString(await anext(self._requests))
        except PARSE_ERRORS:
            raise BadRequest("a message of the session is not an AgentMessage") from None


def retry_delay_ms(waiting: int) -> int:
    """Returns the retry delay for an agent that found no leader, given the number of agents still waiting."""
    return min(RETRY_MS + _RETRY_MS_PER_AGENT * max(0, waiting - LARGE_NODES), _RETRY_MS_MAX)


def _metadata_value(context: Context, key: str) -> str:
    return str(dict(context.invocation_metadata()).get(key, ""))


def _refusal_message(why: str, leader_address: str, retry_ms: int) -> agent.MasterMessage:
    refused = agent.Refused(reason=why, retry_after_ms=retry_ms, leader_address=leader_address)
    return agent.MasterMessage(refused=refused)
