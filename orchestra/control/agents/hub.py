"""AgentHub: serves the sessions of all agents while this master leads.

It owns the sessions and shares what they need. It runs on one event loop, and keeps no state in the store.
"""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Sequence
from functools import partial
from typing import Any, Final

from orchestra.aio.batches import call_in_batches
from orchestra.aio.rpc.contract import Context
from orchestra.aio.supervisor import Supervisor
from orchestra.aio.time_slicing import yield_if_due
from orchestra.base.errors import BadRequest, Unavailable
from orchestra.base.log import get_logger
from orchestra.base.units import NS_PER_SECOND
from orchestra.control.agents.delivery.outbox import Outbox
from orchestra.control.agents.delivery.pod_token import FirstToken, no_token
from orchestra.control.agents.delivery.rounds import Rounds
from orchestra.control.agents.feeds.cluster_info import Welcomes
from orchestra.control.agents.feeds.dispatcher import Feed
from orchestra.control.agents.feeds.drain_notifier import DrainNotifier
from orchestra.control.agents.feeds.image_tags import TagFeed
from orchestra.control.agents.feeds.loads import LoadFeed
from orchestra.control.agents.feeds.receipts import KEEPS_PODS, Receipts
from orchestra.control.agents.feeds.resources import ResourceFeed
from orchestra.control.agents.feeds.routes import RouteFeed
from orchestra.control.agents.health.crash_detection import Vouching
from orchestra.control.agents.health.lease_extension import LeaseExtension
from orchestra.control.agents.health.leases import Leases
from orchestra.control.agents.health.master_reachability import Reach
from orchestra.control.agents.heartbeat_intervals import LARGE_NODES
from orchestra.control.agents.inbox import Inbox, restart_seconds
from orchestra.control.agents.nodes.pod_cidrs import NodeRanges
from orchestra.control.agents.nodes.registration import (
    drop_restricted_labels,
    is_written,
    refusal,
    refused_message,
    report_ignored_labels,
    write_node,
)
from orchestra.control.agents.nodes.registration_queue import Line, Seat
from orchestra.control.agents.reports.image_peers import ImagePeers
from orchestra.control.agents.reports.node_clock import NodeClock
from orchestra.control.agents.reports.node_status import NodeStatusWriter
from orchestra.control.agents.reports.pods import WRITES_AT_ONCE, PodReportWriter
from orchestra.control.agents.reports.volumes import VolumeReportWriter
from orchestra.control.agents.requests.relays import Relays
from orchestra.control.agents.requests.usage import UsageQueries
from orchestra.control.agents.restore_detection import restore_orders
from orchestra.control.agents.session import AgentSession
from orchestra.control.agents.sessions import Sessions
from orchestra.control.controllers.framework.liveness import Liveness
from orchestra.control.controllers.framework.pod_loads import PodLoads
from orchestra.control.controllers.scale_to_zero.service_use import ServiceUse
from orchestra.objects.kinds import NODE
from orchestra.objects.pods.fencing import LEASE_MS
from orchestra.objects.pods.readiness import is_ready
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.pb import core
from orchestra.security.access.calls import CALLER
from orchestra.security.auth.node_authorizer import CONNECT_AGENT
from orchestra.store.events import Recorder
from orchestra.store.informer import Informers
from orchestra.store.objects import ObjectStore
from orchestra.store.storage_capacity import CapacityTracker

log = get_logger("agents")

REGISTER_SECONDS: Final = 10.0
# How long the last reports of an agent that closed its session may take to be written.
FLUSH_SECONDS: Final = 1.0
_BACK_SOON_NS: Final = 5 * NS_PER_SECOND


class AgentHub:
    """One for each time that this master leads.

    masters: every master's API address, sent to each agent. eviction_grace_ms: how long a lost node keeps its
    pods. large_nodes: the size above which all masters hold agents' connections.
    """

    def __init__(
        self,
        objects: ObjectStore,
        informers: Informers,
        liveness: Liveness,
        recorder: Recorder,
        *,
        master: str = "",
        masters: Callable[[], Sequence[str]] = lambda: (),
        lease_ms: int = LEASE_MS,
        eviction_grace_ms: int = 0,
        service_use: ServiceUse | None = None,
        loads: PodLoads | None = None,
        space: CapacityTracker | None = None,
        large_nodes: int = LARGE_NODES,
    ) -> None:
        self.informers = informers
        self.liveness = liveness
        # Until start(), no agent can connect and none counts as missing.
        liveness.opened_ns = None
        # When the store was last restored from a backup. It is set before start().
        self.restored_ns: int | None = None
        self.relays = Relays()
        self.usage_queries = UsageQueries()
        self.image_peers = ImagePeers(objects.rng)
        self._objects = objects
        self._recorder = recorder
        self._nodes = informers.of(NODE)
        self._line = Line()
        self._welcomes = Welcomes(master, masters, lease_ms, self._size, large_nodes, liveness)
        self._sessions = Sessions(liveness, objects.clock)
        self.service_use = service_use or ServiceUse()
        self.service_use.lines = lambda: {each.node: each.outbox for each in self._sessions if each.synced}
        self.reach = Reach(self._sessions, objects.rng)
        self.rounds = Rounds(objects.store, informers, lambda: self._draining.drains.last_withdrawal)
        self.service_use.delay_ms = self.rounds.delay_ms
        self._draining: DrainNotifier = DrainNotifier(self._sessions, objects.clock, self.rounds.delay_ms)
        self._feed = Feed(informers, self._sessions, self.rounds, self._draining)
        self.tags = TagFeed(objects.store, self.rounds)
        self.routes = RouteFeed(self._sessions)
        self._loads = LoadFeed(loads or PodLoads(objects.clock), self._sessions, self.usage_queries)
        self.resources = ResourceFeed(informers, self._sessions, space or CapacityTracker())
        self._ranges = NodeRanges(objects, informers)
        self._vouching = Vouching(liveness, eviction_grace_ms / 1000)
        self.lease_extension = LeaseExtension(objects, liveness, lease_ms)
        self._leases = Leases(objects.check_guards, self._welcomes.pace, self.lease_extension.grant)
        self._receipts = Receipts(self._feed.pods, self._is_unsettled)
        self._inbox = Inbox(
            clock=objects.clock, liveness=liveness, vouching=self._vouching, welcomes=self._welcomes,
            leases=self._leases, receipts=self._receipts, feed=self._feed, draining=self._draining,
            resources=self.resources, routes=self.routes, loads=self._loads, image_peers=self.image_peers,
            service_use=self.service_use, recorder=recorder, nodes=self._nodes,
        )  # fmt: skip
        self._writes = asyncio.Semaphore(WRITES_AT_ONCE)
        # Returns the signer of tokens for the node that calls. The server, which has the keys, sets it.
        self.token_signer: Callable[[], FirstToken] = lambda: no_token
        self._unsubscribe: Callable[[], None] | None = None
        self._stopping = False

    def follow(self) -> None:
        """Follows the cluster, which a master does before it leads. Further calls change nothing."""
        if self._unsubscribe is None:
            self._feed.start()
            self.resources.start()
            self._unsubscribe = self._nodes.subscribe(self._node_changed, replays=False)

    def start(self) -> None:
        """Follows the cluster, and accepts agents."""
        self.liveness.opened_ns = self._objects.clock.monotonic_ns()
        self.follow()
        self._welcomes.pace()
        self._feed.lead()

    def stop(self) -> None:
        """Ends all sessions, without counting their nodes as lost."""
        self._stopping = True
        self._vouching.close()
        self.service_use.closed.set()
        self._feed.stop()
        self.resources.stop()
        if self._unsubscribe is not None:
            self._unsubscribe()
        self._draining.stop()
        self._loads.stop()
        self._leases.stop()
        call_in_batches(self._sessions, lambda session: session.outbox.close(_stopping()))

    def _size(self) -> int:
        """The number of nodes. Agents that wait in line count, because their Nodes may not exist yet."""
        return max(len(self._nodes), self._line.length)

    @property
    def heartbeat_ms(self) -> int:
        """How often agents report their nodes' usage."""
        return self._welcomes.pace().heartbeat_ms

    def usage(self, node: str) -> agent.Heartbeat | None:
        """The node's usage, as its agent last measured it; None before the first heartbeat of its session."""
        session = self._sessions.get(node)
        return session.heartbeat if session is not None else None

    def session(self, node: str) -> AgentSession | None:
        """The open session of a node's agent; None when it is closing."""
        session = self._sessions.get(node)
        return None if session is None or session.outbox.closed else session

    def is_on_its_way(self, node: str) -> bool:
        """Whether an agent without a session lacks it only because the leader changes."""
        found = self._nodes.get("", node)
        is_new_here = self._stopping or self.liveness.state(node) is None
        return is_new_here and found is not None and is_ready(found)

    def is_back_soon(self, node: str) -> bool:
        """Whether a node's agent has lost its session moments ago, and is expected to open another."""
        state = self.liveness.state(node)
        now_ns = self._objects.clock.monotonic_ns()
        if state is None or state.connected:
            return state is not None or self.is_on_its_way(node)
        return now_ns < min(state.restarting_until_ns or 0, state.since_ns + _BACK_SOON_NS)

    def vouch(self, request: agent.VouchRequest) -> None:
        """A node's spawner says that its agent has died and that the pods still run."""
        seconds = restart_seconds(request.restart_seconds)
        log.info("agent died, its pods still run", node=request.node, restart_within_s=seconds)
        now_ns = self._objects.clock.monotonic_ns()
        self._vouching.vouched(request.node, request.instance, seconds, now_ns)

    async def attend(self, request: agent.VouchRequest) -> None:
        """The same, for as long as the spawner's call stays open: see Vouching.attend."""
        seconds = restart_seconds(request.restart_seconds)
        await self._vouching.attend(request, seconds, self._objects.clock.monotonic_ns)

    async def Session(
        self, requests: AsyncIterator[agent.AgentMessage], context: Context | None, relay: str = ""
    ) -> AsyncGenerator[Any, None]:
        """Serves one session. relay: the master that passes it on, if any."""
        has_certificate = bool(CALLER.get().user.node)
        opened = await self._open(
            await _first_message(requests), self._objects.clock.wall_ns(), has_certificate
        )
        if isinstance(opened, agent.MasterMessage):
            yield opened
            return
        session, register = opened
        session.relay = relay
        session.origin = context.origin() if context is not None and not relay else None
        try:
            async with session:
                answer = await self._begin(session, register, has_certificate)
                # It may have many pods, and this frame lives as long as the session.
                del opened, register
                if answer.HasField("refused"):
                    yield answer
                    return
                session.tasks.start("reader", partial(self._inbox.read, session, requests), restart=False)
                yield answer
                del answer
                async for message in session.outbox.outgoing():
                    yield message
                await self._flush(session)
        finally:
            self._ended(session, has_certificate)

    async def _open(
        self, first: agent.AgentMessage, received_ns: int, has_certificate: bool
    ) -> tuple[AgentSession, agent.Register] | agent.MasterMessage:
        """Gives an agent its node's name when its turn has come. Returns its session, or a refusal."""
        clock = NodeClock()
        register = first.register
        await yield_if_due()
        clock.translate_received(first, received_ns)
        await CALLER.get().require(CONNECT_AGENT._replace(name=register.name))
        if refused := refusal(register, is_restricted=has_certificate):
            return refused_message(register, refused)
        if choice := self._welcomes.choice(register):
            return choice
        self._vouching.returning(register.name, register.instance, self._objects.clock.monotonic_ns())
        seat = await self._line.enter()
        try:
            await yield_if_due()
            if self._stopping:
                raise _stopping()
            if refused := await self._sessions.claim(register):
                seat.leave()
                return self._name_taken(register, refused)
        except BaseException:
            seat.leave()
            raise
        session = self._new_session(register, clock, seat, has_certificate)
        if register.takes_tokens:
            session.first_token = self.token_signer()
        self._sessions.add(session)
        self._vouching.returning(session.node, session.instance, self._objects.clock.monotonic_ns())
        return session, register

    def _name_taken(self, register: agent.Register, why: str) -> agent.MasterMessage:
        displaced = self._sessions.is_displaced(register)
        if displaced and (node := self._nodes.get("", register.name)) is not None:
            self._recorder.record(node, "Warning", "NodeNameTaken", why)
        return refused_message(register, why, taken=True, displaced=displaced)

    def _new_session(
        self, register: agent.Register, clock: NodeClock, seat: Seat, has_certificate: bool
    ) -> AgentSession:
        node = register.name
        objects = self._objects
        return AgentSession(
            register,
            clock,
            seat,
            Supervisor(f"session/{node}", rng=objects.rng),
            Outbox(node, self.rounds, register.bookmark if register.HasField("bookmark") else None),
            PodReportWriter(objects, self._feed.pods, node, self._writes, is_restricted=has_certificate),
            partial(NodeStatusWriter, objects, node),
            partial(VolumeReportWriter, objects, self.informers, self._recorder, node, self.restored_ns),
        )

    async def _begin(
        self, session: AgentSession, register: agent.Register, has_certificate: bool
    ) -> agent.MasterMessage:
        """Writes the Node, gives it its pod ranges and queues the initial snapshot.

        Returns the Welcome, or the refusal if the API does not take the Node.
        """
        node = session.node
        await self._nodes.wait_revision(self._objects.store.revision)
        await yield_if_due()
        ignored = drop_restricted_labels(register) if has_certificate else {}
        is_known = is_written(self._nodes.get("", node), register)
        if not is_known and (refused := await write_node(self._objects, register)):
            return refused_message(register, refused)
        if ignored:
            await report_ignored_labels(self._objects, self._recorder, node, ignored)
        if why := await self._ranges.assign(register):
            log.warning("node waits for a pod range", node=node, why=why)
            waits = partial(self._feed.network.explain_wait, node)
            waits(why)
            session.tasks.start("ranges", lambda: self._ranges.assign_later(register, waits))
        # The agent stops pods that the snapshot lacks, so it must not be older than what the agent knows.
        await self._feed.wait_current(self._objects.store.revision)
        await yield_if_due()
        if register.pods:
            session.pod_reports.take(register.pods)
        self.image_peers.take(node, register.images)
        self._draining.drains.session_opened(node)
        restored = restore_orders(self.restored_ns, self._objects.clock.wall_ns())
        keeps_pods = self._receipts.holds(register)
        self.resources.begin(session, register)
        routes = self.routes.snapshot(node)
        self._feed.policies.send_all(node)
        snapshot = self._feed.snapshot(node, keeps_pods=keeps_pods)
        for key, entry in restored.items():
            session.outbox.push_ahead(key, entry)
        kept = KEEPS_PODS if keeps_pods else {}
        session.outbox.begin({**snapshot, **kept, **routes}, may_resume=not restored)
        self._draining.notify([(node, uid) for uid in self._draining.drains.drained_on(node)])
        self._loads.session_opened(node)
        log.info("agent connected", node=node, pods=register.pod_count or len(register.pods))
        return self._welcomes.first(session, takes_receipt=keeps_pods)

    def _is_unsettled(self, node: str) -> bool:
        """Whether a pod of the node waits for its policies, or its agent may defer pods after a restore."""
        is_restored = bool(restore_orders(self.restored_ns, self._objects.clock.wall_ns()))
        return is_restored or self._feed.policies.holds_pod_of(node)

    async def _flush(self, session: AgentSession) -> None:
        """Waits until the last reports of an agent that closed its session are written."""
        session.pod_reports.begin()
        try:
            async with asyncio.timeout(FLUSH_SECONDS):
                await session.pod_reports.flushed()
        except TimeoutError:
            log.warning("an agent's last reports were not written in time", node=session.node)

    def _ended(self, session: AgentSession, has_tls: bool) -> None:
        node = session.node
        session.seat.leave()
        session.outbox.close(None)
        self._sessions.remove(session)
        self.image_peers.forget(node)
        self.relays.fail_node(node)
        self.usage_queries.fail_node(node)
        self.service_use.on_report(node, None)
        self._loads.session_closed(node)
        self._draining.notify(self._draining.drains.session_closed(node))
        if session.synced and not self._stopping:
            now_ns = self._objects.clock.monotonic_ns()
            if session.is_agent_expected:
                self._vouching.expect(node, session.instance, now_ns)
            elif session.attended and session.restarting_seconds is None:
                self._vouching.broke(node, session.instance, now_ns, has_tls=has_tls)
            else:
                self.liveness.disconnected(node, session.restarting_seconds, now_ns, session.instance)
                if session.spawner_calls:
                    self._vouching.said_goodbye(node, session.instance, now_ns)
        if session.restarting_seconds is not None:
            log.info("agent restarts", node=node, within_s=session.restarting_seconds)
        elif not self._stopping:
            log.info("agent disconnected", node=node)
        session.end()

    def _node_changed(self, old: core.Node | None, new: core.Node | None) -> None:
        """Ends the session of a deleted Node, so that its agent registers again."""
        if new is not None or old is None:
            return
        name = old.metadata.name
        session = self._sessions.get(name)
        if session is not None:
            self.liveness.mark_leaving(name)
            session.outbox.close(Unavailable("the Node object was deleted: dial again to register"))
        self.liveness.forget(name)


def _stopping() -> Unavailable:
    return Unavailable("the master is stopping: dial again", retry_after_ms=100)


async def _first_message(requests: AsyncIterator[agent.AgentMessage]) -> agent.AgentMessage:
    """The message that carries Register. Raises: BadRequest, TimeoutError."""
    try:
        async with asyncio.timeout(REGISTER_SECONDS):
            message = await anext(requests)
    except StopAsyncIteration:
        raise BadRequest("the session ended before a Register came") from None
    if message.WhichOneof("message") != "register":
        raise BadRequest("the first message of a session has to be Register")
    return message
