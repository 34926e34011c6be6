"""AgentHub: serves the sessions of all agents while this master leads.

It owns the sessions and shares what they need. It runs on one event loop, and keeps no state in the store.
"""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Sequence
from functools import partial
from typing import Any, Final

from orchestra.aio.rpc.contract import CallError, Context
from orchestra.aio.supervisor import Supervisor
from orchestra.base.errors import BadRequest, Unavailable
from orchestra.base.log import get_logger
from orchestra.base.units import NS_PER_SECOND
from orchestra.control.agents.drain_notifier import DrainNotifier
from orchestra.control.agents.events import record_events
from orchestra.control.agents.feed import Feed
from orchestra.control.agents.image_peers import ImagePeers
from orchestra.control.agents.load_feed import LoadFeed
from orchestra.control.agents.node_clock import NodeClock
from orchestra.control.agents.node_ranges import NodeRanges
from orchestra.control.agents.node_status import NodeStatusWriter
from orchestra.control.agents.outbox import Outbox
from orchestra.control.agents.pod_reports import WRITES_AT_ONCE, PodReportWriter
from orchestra.control.agents.reach import Reach
from orchestra.control.agents.registration import refusal, refused_message, write_node
from orchestra.control.agents.relays import Relays
from orchestra.control.agents.resource_feed import ResourceFeed
from orchestra.control.agents.restores import restore_orders
from orchestra.control.agents.rounds import Rounds
from orchestra.control.agents.route_feed import RouteFeed
from orchestra.control.agents.session import AgentSession, FirstToken, no_token
from orchestra.control.agents.sessions import Sessions
from orchestra.control.agents.tag_feed import TagFeed
from orchestra.control.agents.usage import UsageQueries
from orchestra.control.agents.volume_reports import VolumeReportWriter
from orchestra.control.agents.vouching import Vouching
from orchestra.control.controllers.liveness import Liveness
from orchestra.control.controllers.plans.node_shutdown import ShutdownDeadlines
from orchestra.control.controllers.pod_loads import PodLoads
from orchestra.control.controllers.sleep.use import ServiceUse
from orchestra.objects.kinds import NODE, ApiObject
from orchestra.objects.pods.fencing import LEASE_MS
from orchestra.objects.pods.readiness import is_ready
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.security.access.calls import CALLER
from orchestra.security.auth.machines import CONNECT_AGENT
from orchestra.store.events import Recorder
from orchestra.store.informer import Informers
from orchestra.store.objects import ObjectStore
from orchestra.store.space import Space

log = get_logger("agents")

HEARTBEAT_INTERVAL_MS: Final = 5000
REGISTER_SECONDS: Final = 10.0
# How long the last reports of an agent that closed its session may take to be written.
FLUSH_SECONDS: Final = 1.0
RESTART_SECONDS_MAX: Final = 600
_BACK_SOON_NS: Final = 5 * NS_PER_SECOND


class AgentHub:
    """One for each time that this master leads.

    masters: every master's API address, sent to each agent. eviction_grace_ms: how long a lost node keeps its
    pods.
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
        space: Space | None = None,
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
        self._master = master
        self._masters = masters
        self._lease_ms = lease_ms
        self._sessions = Sessions(liveness, objects.clock)
        self.service_use = service_use or ServiceUse()
        self.service_use.lines = lambda: {each.node: each.outbox for each in self._sessions if each.synced}
        self.reach = Reach(self._sessions, objects.rng)
        self.rounds = Rounds(objects.store, informers, lambda: self._draining.drains.last_withdrawal)
        self.service_use.delay_ms = self.rounds.delay_ms
        self._draining: DrainNotifier = DrainNotifier(self._sessions, objects.clock, self.rounds.delay_ms)
        self._feed = Feed(informers, self._sessions, self.rounds, self._draining, objects.clock)
        self.tags = TagFeed(objects.store, self.rounds)
        self.routes = RouteFeed(self._sessions)
        self._loads = LoadFeed(loads or PodLoads(objects.clock), self._sessions, self.usage_queries)
        self.resources = ResourceFeed(informers, self._sessions, space or Space())
        self._ranges = NodeRanges(objects, informers)
        self._vouching = Vouching(liveness, eviction_grace_ms / 1000)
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
            self._unsubscribe = self.informers.of(NODE).subscribe(self._node_changed, replays=False)

    def start(self) -> None:
        """Follows the cluster, and accepts agents."""
        self.liveness.opened_ns = self._objects.clock.monotonic_ns()
        self.follow()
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
        for session in self._sessions:
            session.outbox.close(Unavailable("the master is stopping: dial again", retry_after_ms=100))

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
        found = self.informers.of(NODE).get("", node)
        is_new_here = self._stopping or self.liveness.state(node) is None
        return is_new_here and found is not None and is_ready(found)

    def is_back_soon(self, node: str) -> bool:
        """Whether a node's agent has lost its session moments ago, and is expected to open another."""
        state, now_ns = self.liveness.state(node), self._objects.clock.monotonic_ns()
        if state is None or state.connected:
            return state is not None or self.is_on_its_way(node)
        return now_ns < min(state.restarting_until_ns or 0, state.since_ns + _BACK_SOON_NS)

    def vouch(self, request: agent.VouchRequest) -> None:
        """A node's spawner says that its agent has died and that the pods still run."""
        seconds = _restart_seconds(request.restart_seconds)
        log.info("agent died, its pods still run", node=request.node, restart_within_s=seconds)
        now_ns = self._objects.clock.monotonic_ns()
        self._vouching.vouched(request.node, request.instance, seconds, now_ns)

    async def attend(self, request: agent.VouchRequest) -> None:
        """The same, for as long as the spawner's call stays open: see Vouching.attend."""
        seconds = _restart_seconds(request.restart_seconds)
        await self._vouching.attend(request, seconds, self._objects.clock.monotonic_ns)

    async def Session(
        self, requests: AsyncIterator[agent.AgentMessage], context: Context, relay: str = ""
    ) -> AsyncGenerator[Any, None]:
        """Serves one session. relay: the master that passes it on, if any."""
        first = await _first_message(requests)
        clock = NodeClock()
        clock.translate_received(first, self._objects.clock.wall_ns())
        register = first.register
        has_certificate = bool(CALLER.get().user.node)
        await CALLER.get().require(CONNECT_AGENT._replace(name=register.name))
        if refused := refusal(register, is_restricted=has_certificate):
            yield refused_message(register, refused)
            return
        if refused := await self._sessions.claim(register):
            displaced = self._sessions.is_displaced(register)
            node = self.informers.of(NODE).get("", register.name)
            if displaced and node is not None:
                self._recorder.record(node, "Warning", "NodeNameTaken", refused)
            yield refused_message(register, refused, taken=True, displaced=displaced)
            return
        session = self._new_session(register, clock, has_certificate)
        session.relay = relay
        if register.takes_tokens:
            session.first_token = self.token_signer()
        self._sessions.add(session)
        self._vouching.returning(session.node, session.instance, self._objects.clock.monotonic_ns())
        try:
            if refused := await write_node(self._objects, register):
                yield refused_message(register, refused)
                return
            async with Supervisor(f"session/{session.node}", rng=self._objects.rng) as tasks:
                await self._begin(session, register, tasks)
                tasks.start("reader", lambda: self._read(session, requests), restart=False)
                session.masters = tuple(self._masters())
                welcome = agent.Welcome(
                    master=self._master,
                    heartbeat_interval_ms=HEARTBEAT_INTERVAL_MS,
                    masters=session.masters,
                    lease_ms=self._lease_ms,
                    attends=True,
                )
                yield agent.MasterMessage(welcome=welcome)
                async for message in session.outbox.outgoing():
                    yield message
                await self._flush(session)
        finally:
            self._ended(session, has_certificate)

    def _new_session(self, register: agent.Register, clock: NodeClock, has_certificate: bool) -> AgentSession:
        node = register.name
        return AgentSession(
            register,
            clock,
            Outbox(node, self.rounds, register.bookmark if register.HasField("bookmark") else None),
            PodReportWriter(
                self._objects, self._feed.pods, node, self._writes, is_restricted=has_certificate
            ),
            NodeStatusWriter(self._objects, node),
            VolumeReportWriter(self._objects, self.informers, self._recorder, node, self.restored_ns),
        )

    async def _begin(self, session: AgentSession, register: agent.Register, tasks: Supervisor) -> None:
        """Gives the node its pod ranges, queues the initial snapshot and starts the writers."""
        if why := await self._ranges.assign(register):
            log.warning("node waits for a pod range", node=session.node, why=why)
            waits = partial(self._feed.network.explain_wait, session.node)
            waits(why)
            tasks.start("ranges", lambda: self._ranges.assign_later(register, waits))
        # The agent stops pods that the snapshot lacks, so it must not be older than what the agent knows.
        await self._feed.wait_current(self._objects.store.revision)
        tasks.start("conditions", session.node_status.run)
        tasks.start("volumes", session.volume_reports.run)
        tasks.start("statuses", session.pod_reports.run)
        session.pod_reports.take(register.pods)
        self.image_peers.take(session.node, register.images)
        self._draining.drains.session_opened(session.node)
        restored = restore_orders(self.restored_ns, self._objects.clock.wall_ns())
        self.resources.begin(session, register)
        routes = self.routes.snapshot(session.node)
        self._feed.policies.send_all(session.node)
        for key, entry in restored.items():
            session.outbox.push_ahead(key, entry)
        session.outbox.begin({**self._feed.snapshot(session.node), **routes}, may_resume=not restored)
        self._draining.notify([(session.node, uid) for uid in self._draining.drains.drained_on(session.node)])
        self._loads.session_opened(session.node)
        log.info("agent connected", node=session.node, pods=len(register.pods))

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
        if session.restarting_seconds is None:
            log.info("agent disconnected", node=node)
        else:
            log.info("agent restarts", node=node, within_s=session.restarting_seconds)
        session.ended.set()

    async def _read(self, session: AgentSession, requests: AsyncIterator[agent.AgentMessage]) -> None:
        """Handles the agent's messages until it closes the stream, which ends the session."""
        try:
            async for message in requests:
                self._received(session, message)
            session.is_closed_by_peer = True
        except CallError as error:
            log.debug("an agent's stream broke", node=session.node, why=error)
        finally:
            session.outbox.close(None)

    def _received(self, session: AgentSession, message: agent.AgentMessage) -> None:
        node, kind = session.node, message.WhichOneof("message")
        session.clock.translate_received(message, self._objects.clock.wall_ns())
        if kind == "heartbeat":
            session.heartbeat = message.heartbeat
            self.resources.take_heartbeat(session, message.heartbeat)
            if message.heartbeat.tried_masters:
                session.has_tried_masters.set()
            self.liveness.heartbeat(node, self._objects.clock.monotonic_ns())
            if (masters := tuple(self._masters())) != session.masters:
                # An agent that has joined a lone master would not know where else to go.
                session.masters = masters
                session.outbox.send(agent.MasterMessage(welcome=agent.Welcome(masters=masters)))
            self._renew_lease(session)
        elif kind == "status_report":
            session.pod_reports.take(message.status_report.pods)
        elif kind == "applied":
            version = session.outbox.acknowledge(message.applied.sequence)
            if version is not None:
                self._applied(session, version)
        elif kind == "goodbye":
            goodbye = message.goodbye
            self.liveness.said_goodbye(node)
            if goodbye.restarting:
                session.restarting_seconds = _restart_seconds(goodbye.restart_seconds)
                session.spawner_calls = goodbye.attended
        elif kind == "leaving":
            self._leaving(node, message.leaving)
        elif kind == "node_report":
            session.node_status.take(message.node_report)
            if message.node_report.HasField("images"):
                self.image_peers.take(node, message.node_report.images)
        elif kind == "volume_report":
            session.volume_reports.take(message.volume_report)
        elif kind == "wake":
            for service in message.wake.services:
                self.service_use.want(service)
        elif kind == "idle_report":
            self.service_use.on_report(node, message.idle_report)
        elif kind == "load_report":
            self._loads.take(node, message.load_report)
        elif kind == "disk_report":
            self.resources.take_report(node, message.disk_report)
        elif kind == "proxy_report":
            self.routes.take_report(node, message.proxy_report)
        elif kind == "event_report":
            end_at = self._feed.policies.end_at
            record_events(self._recorder, node, message.event_report, self._is_own_pod(node), end_at)
        else:
            log.warning("unknown message from an agent", node=node, kind=kind)

    def _renew_lease(self, session: AgentSession) -> None:
        """Until its session is synced a node may count as lost, and its lease as running out."""
        if session.synced and session.heartbeat is not None and session.heartbeat.asked_ns:
            session.renew_lease(session.heartbeat.asked_ns, self._objects.check_guards)

    def _leaving(self, node: str, leaving: agent.Leaving) -> None:
        seconds = _restart_seconds(leaving.seconds)
        critical_ns = min(max(leaving.critical_seconds, 0), seconds) * NS_PER_SECOND
        log.info("machine shuts down", node=node, within_s=seconds)
        ends_ns = self._objects.clock.monotonic_ns() + seconds * NS_PER_SECOND
        self.liveness.shutting_down(node, ShutdownDeadlines(ends_ns - critical_ns, ends_ns))

    def _applied(self, session: AgentSession, version: int) -> None:
        """The agent has applied everything up to a version.

        Only from the initial snapshot on does its node count as alive: a Ready node serves its node ports.
        """
        if not session.synced:
            session.synced = True
            now_ns = self._objects.clock.monotonic_ns()
            self._vouching.settle(session.node)
            self.liveness.connected(session.node, session.instance, now_ns)
            session.pod_reports.begin()
            self._renew_lease(session)
        self._draining.notify(self._draining.drains.applied(session.node, version))

    def _is_own_pod(self, node: str) -> Callable[[str, str], bool]:
        def is_own_pod(namespace: str, name: str) -> bool:
            pod = self._feed.pods.get(namespace, name)
            return pod is None or pod.spec.nodeName == node

        return is_own_pod

    def _node_changed(self, old: ApiObject | None, new: ApiObject | None) -> None:
        """Ends the session of a deleted Node, so that its agent registers again."""
        if new is not None or old is None:
            return
        name = old.metadata.name
        session = self._sessions.get(name)
        if session is not None:
            self.liveness.said_goodbye(name)
            session.outbox.close(Unavailable("the Node object was deleted: dial again to register"))
        self.liveness.forget(name)


def _restart_seconds(asked: int) -> int:
    return min(max(asked, 0), RESTART_SECONDS_MAX)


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
