"""Serves the sessions of all agents while this master is the leader.

`AgentHub.Session` takes these steps for each stream:

1. It checks the agent's Register message, and reserves the node's name.
2. It writes the Node object, and queues the *initial snapshot*: all objects that the agent needs.
3. It streams updates from the session's outbox, while `Inbox` handles the agent's messages. A session is
   *synced* once the agent has applied the initial snapshot.
4. When the stream ends, it reports to `Liveness` whether the agent is expected back, or the node is *lost*:
   its pods are no longer assumed to run.

The hub also creates and connects the components that all sessions share, above all the feeds. It runs on one
event loop, and keeps its own state only in memory.
"""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Sequence
from functools import partial
from typing import Final

from orchestra.aio.batches import call_in_batches
from orchestra.aio.rpc.arrival import Arrival
from orchestra.aio.rpc.contract import Context
from orchestra.aio.supervisor import Supervisor
from orchestra.apiserver import ObjectStore
from orchestra.apiserver.recorder import Recorder
from orchestra.base.errors import Unavailable
from orchestra.base.log import get_logger
from orchestra.base.units import NS_PER_SECOND
from orchestra.control.agents.delivery.pod_token import PodTokenSigner, no_token
from orchestra.control.agents.delivery.rounds import Rounds
from orchestra.control.agents.feeds.cluster_info import WelcomeSender
from orchestra.control.agents.feeds.csi import CsiFeed
from orchestra.control.agents.feeds.dispatcher import ObjectFeed
from orchestra.control.agents.feeds.drain_notifier import DrainNotifier
from orchestra.control.agents.feeds.image_tags import TagFeed
from orchestra.control.agents.feeds.loads import LoadFeed
from orchestra.control.agents.feeds.receipts import Receipts
from orchestra.control.agents.feeds.resources import ResourceFeed
from orchestra.control.agents.feeds.routes import RouteFeed
from orchestra.control.agents.health.crash_detection import CrashDetector
from orchestra.control.agents.health.lease_extension import LeaseExtension
from orchestra.control.agents.health.leases import LeaseRenewer
from orchestra.control.agents.health.long_leases import LongLeaseGrants
from orchestra.control.agents.health.master_reachability import MasterReachability
from orchestra.control.agents.heartbeat_intervals import LARGE_NODES
from orchestra.control.agents.inbox import Inbox, clamp_wait_seconds
from orchestra.control.agents.nodes.pod_cidrs import PodCidrAllocator
from orchestra.control.agents.nodes.registration_queue import RegistrationQueue
from orchestra.control.agents.opening import SessionOpener, stopping_error
from orchestra.control.agents.reports.image_peers import ImagePeers
from orchestra.control.agents.reports.pods import WRITES_AT_ONCE
from orchestra.control.agents.requests.relays import StreamRelays
from orchestra.control.agents.requests.usage import UsageQueries
from orchestra.control.agents.restore_detection import restore_updates
from orchestra.control.agents.session import AgentSession
from orchestra.control.agents.sessions import SessionTable
from orchestra.control.agents.site_health import SiteHealth
from orchestra.control.agents.site_placement import SitePlacement
from orchestra.control.controllers.framework.liveness import Liveness
from orchestra.control.controllers.framework.long_leases import LongLeases
from orchestra.control.controllers.framework.pod_loads import PodLoads
from orchestra.control.controllers.framework.settings import ControllerSettings
from orchestra.control.controllers.framework.sites import Sites
from orchestra.control.controllers.network.port_reports import ReportHandler
from orchestra.control.controllers.network.service_use import ServiceUse
from orchestra.informers import Informers
from orchestra.informers.storage_capacity import CapacityTracker
from orchestra.objects.kinds import NODE
from orchestra.objects.pods.fencing import LEASE_MS
from orchestra.objects.pods.readiness import is_ready
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.pb import core
from orchestra.security.access.calls import CALLER

log = get_logger("agents")

# How long the last reports of an agent that closed its session may take to be written.
FLUSH_SECONDS: Final = 1.0
# An agent that has disconnected for a restart counts as about to reconnect for at most this long.
_BACK_SOON_NS: Final = 5 * NS_PER_SECOND


class AgentHub:
    """The server of the agents' sessions. A master creates a new hub for each term of its leadership.

    Args:
        master: this master's name.
        masters: returns the API addresses of all masters, which each agent is sent.
        lease_ms: the normal duration of a lease.
        eviction_grace_ms: how long a lost node keeps its pods.
        service_use: receives the agents' reports on the traffic of Services that can scale to zero.
        published_ports: receives the agents' reports on the ports that Services publish on all nodes.
        loads: receives the CPU and memory usage of autoscaled pods.
        space: receives the free disk space of nodes.
        large_nodes: above this number of nodes, agents connect to any master, which forwards the session.
        sites: the controllers' index of the nodes' sites.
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
        published_ports: ReportHandler = lambda node, report: None,
        loads: PodLoads | None = None,
        space: CapacityTracker | None = None,
        large_nodes: int = LARGE_NODES,
        sites: Sites | None = None,
        long_leases: LongLeases | None = None,
    ) -> None:
        self.informers = informers
        self.liveness = liveness
        # Until `start` sets it, no node is declared lost for not having connected yet.
        liveness.opened_ns = None
        # The wall time at which the store was last restored from a backup, or None. The control plane sets it
        # before start().
        self.restored_ns: int | None = None
        self.relays = StreamRelays()
        self.usage_queries = UsageQueries()
        self.image_peers = ImagePeers(objects.rng)
        self.objects = objects
        self._nodes = informers.of(NODE)
        site_index = sites or Sites(self._nodes, liveness, objects.clock, ControllerSettings())
        long_leases = long_leases or LongLeases(self._nodes, liveness, objects.clock)
        self.registrations = RegistrationQueue()
        # The parent of the sessions' supervisors.
        self.supervisor = Supervisor("hub")
        self._welcomes = WelcomeSender(
            master,
            masters,
            lease_ms,
            self._node_count,
            large_nodes,
            liveness,
            site_index,
            long_leases.is_witness,
        )
        self.sessions = SessionTable(liveness, objects.clock)
        self.service_use = service_use or ServiceUse()
        self.service_use.agent_outboxes = lambda: {
            each.node: each.outbox for each in self.sessions if each.synced
        }
        self.reachability = MasterReachability(self.sessions, objects.rng)
        # Set when a task has failed without which agents get no more updates. The hub must then be replaced.
        self.has_failed = asyncio.Event()
        self.rounds = Rounds(
            objects.store, informers, lambda: self._drain_notifier.drains.last_withdrawal, self.has_failed.set
        )
        self.service_use.delay_ms = self.rounds.delay_ms
        self._drain_notifier: DrainNotifier = DrainNotifier(
            self.sessions, objects.clock, self.rounds.delay_ms
        )
        self._recorder = recorder
        self.feed = ObjectFeed(
            informers, self.sessions, self.rounds, self._drain_notifier, self.has_failed.set
        )
        self.policies = self.feed.policies
        self.tags = TagFeed(objects.store, self.rounds)
        self.routes = RouteFeed(self.sessions)
        # Each is called with a new session, before its initial snapshot is queued.
        self.before_snapshot: list[Callable[[AgentSession], None]] = []
        self._loads = LoadFeed(loads or PodLoads(objects.clock), self.sessions)
        self.resources = ResourceFeed(informers, self.sessions, space or CapacityTracker())
        self._csi = CsiFeed(objects, informers, self.sessions)
        pod_cidrs = PodCidrAllocator(objects, informers)
        # It may be replaced before `follow`.
        self.sites = SitePlacement()
        self._crash_detector = CrashDetector(liveness, eviction_grace_ms / 1000)
        self._site_health = SiteHealth(
            objects=objects, nodes=self._nodes, liveness=liveness, sites=site_index, sessions=self.sessions,
            welcomes=self._welcomes, crash_detector=self._crash_detector, renew=self._renew_lease,
        )  # fmt: skip
        self._long_leases = LongLeaseGrants(
            objects, self._nodes, self.sessions, site_index, long_leases, self._renew_lease
        )
        self.lease_extension = LeaseExtension(objects, liveness, lease_ms)
        self._leases = LeaseRenewer(
            objects.check_guards,
            self._welcomes.pace,
            self.lease_extension.grant,
            self._site_health.site_lease,
            self._long_leases.granted,
            objects.clock.monotonic_ns,
        )
        self._receipts = Receipts(self.feed.pods, self._may_lack_pods)
        self._inbox = Inbox(
            clock=objects.clock, liveness=liveness, crash_detector=self._crash_detector,
            welcomes=self._welcomes, leases=self._leases, receipts=self._receipts, feed=self.feed,
            drain_notifier=self._drain_notifier, resources=self.resources, routes=self.routes,
            loads=self._loads, image_peers=self.image_peers, service_use=self.service_use, recorder=recorder,
            nodes=self._nodes, published_ports=published_ports, csi=self._csi, sites=lambda: self.sites,
            site_heartbeat=self._site_health.record_heartbeat, long_leases=self._long_leases,
        )  # fmt: skip
        # Limits the concurrent writes of pod statuses, for all sessions together.
        self._writes = asyncio.Semaphore(WRITES_AT_ONCE)
        # Returns a function that signs ServiceAccount tokens for the pods of the calling node. The gRPC
        # server, which has the signing keys, replaces this default.
        self.token_signer: Callable[[], PodTokenSigner] = lambda: no_token
        self._opener = SessionOpener(
            objects=objects, informers=informers, nodes=self._nodes, recorder=recorder, liveness=liveness,
            sessions=self.sessions, registration_queue=self.registrations, welcomes=self._welcomes,
            crash_detector=self._crash_detector, sites=lambda: self.sites, pod_cidrs=pod_cidrs,
            receipts=self._receipts, image_peers=self.image_peers, drain_notifier=self._drain_notifier,
            rounds=self.rounds, feed=self.feed, resources=self.resources, csi=self._csi, routes=self.routes,
            before_snapshot=self.before_snapshot, loads=self._loads, writes=self._writes,
            is_stopping=lambda: self._stopping, restored_ns=lambda: self.restored_ns,
            supervisor=self.supervisor,
            token_signer=lambda: self.token_signer(),  # noqa: PLW0108 - the attribute is replaced later
        )  # fmt: skip
        self._unsubscribe: Callable[[], None] | None = None
        self._stopping = False

    def follow(self) -> None:
        """Subscribes to the informers. A master calls this before it leads. Further calls do nothing."""
        if self._unsubscribe is None:
            self.feed.start()
            self.resources.start()
            self._csi.start()
            self.sites.start()
            self._unsubscribe = self._nodes.subscribe(self._node_changed, replays=False)

    def start(self) -> None:
        """Subscribes to the informers if necessary, and begins to accept agents."""
        self.liveness.opened_ns = self.objects.clock.monotonic_ns()
        self.follow()
        # Called for its side effect: it tells `liveness` how much extra time agents need to reconnect.
        self._welcomes.pace()
        self.feed.start_leading(self._recorder)

    def stop(self) -> None:
        """Ends all sessions, without counting their nodes as lost."""
        self._stopping = True
        self._crash_detector.close()
        self.service_use.closed.set()
        self.feed.stop()
        self.resources.stop()
        self._csi.stop()
        self.sites.stop()
        if self._unsubscribe is not None:
            self._unsubscribe()
        self._drain_notifier.stop()
        self._loads.stop()
        self._leases.stop()
        self._site_health.stop()
        self._long_leases.stop()
        # In batches, so that a large cluster's sessions do not all end in one event loop iteration.
        call_in_batches(self.sessions, lambda session: session.outbox.close(stopping_error()))

    def _node_count(self) -> int:
        """Returns the number of nodes, or of queued registrations if greater: their Nodes may not exist."""
        return max(len(self._nodes), len(self.registrations))

    @property
    def is_stopping(self) -> bool:
        """Whether this master is giving up the lead, so that no agent can connect to this hub any more."""
        return self._stopping

    @property
    def heartbeat_ms(self) -> int:
        """How often agents report their nodes' usage."""
        return self._welcomes.pace().heartbeat_ms

    def usage(self, node: str) -> agent.Heartbeat | None:
        """Returns the last heartbeat of a node's session, which has the node's resource usage, or None."""
        session = self.sessions.get(node)
        return session.heartbeat if session is not None else None

    def session(self, node: str) -> AgentSession | None:
        """Returns the session of a node's agent, or None if there is none or it is closing."""
        session = self.sessions.get(node)
        return None if session is None or session.outbox.closed else session

    def is_awaiting_new_leader(self, node: str) -> bool:
        """Whether a node is Ready, and its agent has no session only because the leader is changing."""
        found = self._nodes.get("", node)
        # A node has no state in `liveness` until its agent has connected to this master.
        is_leader_changing = self._stopping or self.liveness.state(node) is None
        return is_leader_changing and found is not None and is_ready(found)

    def is_restarting(self, node: str) -> bool:
        """Whether a node's agent has disconnected for a restart, and still has time to return."""
        state = self.liveness.state(node)
        if state is None or state.restarting_until_ns is None:
            return False
        return self.objects.clock.monotonic_ns() < state.restarting_until_ns

    def is_about_to_reconnect(self, node: str) -> bool:
        """Whether a node's agent is connected, or is expected to connect again within moments."""
        state = self.liveness.state(node)
        now_ns = self.objects.clock.monotonic_ns()
        if state is None or state.connected:
            return state is not None or self.is_awaiting_new_leader(node)
        return now_ns < min(state.restarting_until_ns or 0, state.since_ns + _BACK_SOON_NS)

    async def attend(self, request: agent.VouchRequest) -> None:
        """Handles a spawner's Attend call, which says that the pods still run for as long as it is open.

        It returns when a new agent has connected, or after a timeout. If the spawner dies meanwhile, the
        call breaks.
        """
        seconds = clamp_wait_seconds(request.restart_seconds)
        await self._crash_detector.attend(request, seconds, self.objects.clock.monotonic_ns)

    async def Session(
        self,
        requests: AsyncIterator[agent.AgentMessage],
        context: Context | None,
        relay: str = "",
        arrival: Arrival | None = None,
    ) -> AsyncGenerator[bytes | agent.MasterMessage, None]:
        """Serves one session, and yields the messages for the agent, some of them already encoded.

        `relay` is the name of the master that forwards the session, or "" if the agent is connected directly.
        """
        # Whether the agent authenticated with its node's TLS certificate, which grants only a node's rights.
        has_certificate = bool(CALLER.get().user.node)
        opened = await self._opener.open(requests, has_certificate)
        if isinstance(opened, agent.MasterMessage):
            yield opened
            return
        session, register = opened
        session.relay = relay
        session.arrival = arrival or Arrival()
        session.has_certificate = has_certificate
        # A forwarded session's connection leads to another master instead of the agent, so its keepalive
        # pings are left alone.
        session.origin = context.origin() if context is not None and not relay else None
        try:
            async with session:
                answer = await self._opener.begin(session, register)
                # Frees the Register message, which may be large. This generator runs until the session ends.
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
            self._close_session(session, has_tls=has_certificate)

    def _may_lack_pods(self, node: str) -> bool:
        """Whether a node may be missing one of its pods, even if its outbox is empty.

        There are two such cases. The leader holds a pod back until the node has the pod's NetworkPolicies.
        And for a while after a restore from a backup, agents do not start pods with PersistentVolumeClaims.
        """
        is_restored = bool(restore_updates(self.restored_ns, self.objects.clock.wall_ns()))
        return is_restored or self.feed.policies.holds_pod_of(node)

    async def _flush(self, session: AgentSession) -> None:
        """Waits until the last reports of an agent that closed its session are written."""
        # The writer holds the reports back until `begin` is called, which may not have happened yet.
        session.pod_reports.begin()
        try:
            async with asyncio.timeout(FLUSH_SECONDS):
                await session.pod_reports.flushed()
        except TimeoutError:
            log.warning("an agent's last reports were not written in time", node=session.node)

    def _close_session(self, session: AgentSession, has_tls: bool) -> None:
        """Cleans up after a session, and decides whether its node counts as lost now or after a wait.

        After a broken stream, the node is lost unless its spawner calls Attend within a short time.
        With `has_tls` that time is longer, because the spawner's call needs a TLS handshake first.
        """
        node = session.node
        session.registration_slot.release()
        session.outbox.close(None)
        self.sessions.remove(session)
        self.image_peers.forget(node)
        self.sites.session_closed(session)
        self.relays.fail_node(node)
        self.usage_queries.fail_node(node)
        self.service_use.on_report(node, None)  # None means that the node's session has ended.
        self._loads.session_closed(node)
        # Terminating pods no longer wait for this node to stop routing to them, so some may now be drained.
        newly_drained = self._drain_notifier.drains.session_closed(node)
        self._drain_notifier.notify(newly_drained)
        if session.synced and not self._stopping:
            now_ns = self.objects.clock.monotonic_ns()
            if session.is_agent_expected or self._site_health.may_be_link_fault(session):
                # The agent has already opened a newer session, or the stream broke at a forwarding master or
                # on its way between two sites.
                self._crash_detector.expect_reconnect(node, session.instance, now_ns)
            elif session.attended and session.restarting_seconds is None:
                # The agent announced no restart, so it may have crashed. `attended` means that it promised in
                # its Register message that its spawner would then call Attend.
                self._crash_detector.stream_broke(node, session.instance, now_ns, has_tls=has_tls)
            else:
                self.liveness.disconnected(node, session.restarting_seconds, now_ns, session.instance)
                # A restarting agent says in its last message whether its spawner will call Attend meanwhile.
                if session.spawner_calls:
                    self._crash_detector.expect_attend_call(node, session.instance, now_ns)
        if session.restarting_seconds is not None:
            log.info("agent restarts", node=node, within_s=session.restarting_seconds)
        elif not self._stopping:
            log.info("agent disconnected", node=node)
        session.end()

    def _renew_lease(self, node: str) -> None:
        if (session := self.session(node)) is not None:
            self._inbox.renew_lease(session)

    def _node_changed(self, old: core.Node | None, new: core.Node | None) -> None:
        """Ends the session of a deleted Node, so that its agent registers again."""
        if new is not None or old is None:
            return
        name = old.metadata.name
        session = self.sessions.get(name)
        if session is not None:
            # The session ends on purpose, so the agent's absence must not be taken for a crash.
            self.liveness.mark_leaving(name)
            session.outbox.close(Unavailable("the Node object was deleted: dial again to register"))
        self.liveness.forget(name)
        self._site_health.forget(name)
        self._long_leases.forget(name)
