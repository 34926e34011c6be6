"""Opens the session of a node's agent.

`SessionOpener.open` checks the agent's Register message, and reserves the node's name. `SessionOpener.begin`
then writes the Node object, and queues the initial snapshot.
"""

import asyncio
from collections.abc import AsyncIterator, Callable, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Final

from orchestra.aio.supervisor import Supervisor
from orchestra.aio.time_slicing import yield_if_due
from orchestra.apiserver import ObjectStore
from orchestra.apiserver.recorder import Recorder
from orchestra.base.errors import BadRequest, Unavailable
from orchestra.base.log import get_logger
from orchestra.base.versions import is_too_old, too_old_message
from orchestra.control.agents.delivery.outbox import Outbox
from orchestra.control.agents.delivery.pod_token import PodTokenSigner
from orchestra.control.agents.delivery.rounds import Rounds
from orchestra.control.agents.feeds.cluster_info import WelcomeSender
from orchestra.control.agents.feeds.csi import CsiFeed
from orchestra.control.agents.feeds.dispatcher import ObjectFeed
from orchestra.control.agents.feeds.drain_notifier import DrainNotifier
from orchestra.control.agents.feeds.loads import LoadFeed
from orchestra.control.agents.feeds.receipts import KEEPS_PODS, Receipts
from orchestra.control.agents.feeds.resources import ResourceFeed
from orchestra.control.agents.feeds.routes import RouteFeed
from orchestra.control.agents.health.crash_detection import CrashDetector
from orchestra.control.agents.nodes.pod_cidrs import PodCidrAllocator
from orchestra.control.agents.nodes.registration import (
    REFUSED_RETRY_MS,
    SLOW_RETRY_MS,
    drop_restricted_labels,
    is_node_up_to_date,
    refusal_reason,
    refused_message,
    report_ignored_labels,
    write_node,
)
from orchestra.control.agents.nodes.registration_queue import RegistrationQueue, RegistrationSlot
from orchestra.control.agents.reports.host_folders import FolderReportWriter
from orchestra.control.agents.reports.image_peers import ImagePeers
from orchestra.control.agents.reports.node_clock import NodeClock
from orchestra.control.agents.reports.node_status import NodeStatusWriter
from orchestra.control.agents.reports.pods import PodReportWriter
from orchestra.control.agents.reports.volumes import VolumeReportWriter
from orchestra.control.agents.restore_detection import restore_updates
from orchestra.control.agents.session import AgentSession
from orchestra.control.agents.sessions import SessionTable
from orchestra.control.agents.site_placement import SitePlacement
from orchestra.control.controllers.framework.liveness import Liveness
from orchestra.informers import Informer, Informers
from orchestra.objects.nodes.declared_features import DECLARED_FEATURES, features_to_start
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.pb import core
from orchestra.security.access.calls import CALLER
from orchestra.security.auth.node_authorizer import CONNECT_AGENT

log = get_logger("agents")

# How long an agent may take to send its first message.
REGISTER_SECONDS: Final = 10.0


@dataclass(frozen=True, slots=True)
class SessionOpener:
    """Accepts or refuses agents. Its fields are the hub's components."""

    objects: ObjectStore
    informers: Informers
    nodes: Informer[core.Node]
    recorder: Recorder
    liveness: Liveness
    sessions: SessionTable
    registration_queue: RegistrationQueue
    supervisor: Supervisor
    welcomes: WelcomeSender
    crash_detector: CrashDetector
    pod_cidrs: PodCidrAllocator
    receipts: Receipts
    image_peers: ImagePeers
    drain_notifier: DrainNotifier
    rounds: Rounds
    # The feeds that contribute to an initial snapshot.
    feed: ObjectFeed
    resources: ResourceFeed
    csi: CsiFeed
    before_snapshot: Sequence[Callable[[AgentSession], None]]
    routes: RouteFeed
    loads: LoadFeed
    # Limits the concurrent writes of pod statuses, for all sessions together.
    writes: asyncio.Semaphore
    # These return the current values of the hub's attributes with the same names.
    sites: Callable[[], SitePlacement]
    is_stopping: Callable[[], bool]
    restored_ns: Callable[[], int | None]
    token_signer: Callable[[], PodTokenSigner]

    async def open(
        self, requests: AsyncIterator[agent.AgentMessage], has_certificate: bool
    ) -> tuple[AgentSession, agent.Register] | agent.MasterMessage:
        """Checks an agent, waits for its turn to register, and reserves its node's name.

        Returns the new session with the agent's Register message, or the message that refuses the agent.
        """
        first = await _first_message(requests)
        received_ns = self.objects.clock.wall_ns()
        clock = NodeClock()
        register = first.register
        await yield_if_due()
        clock.translate_received(first, received_ns)
        await CALLER.get().require(CONNECT_AGENT._replace(name=register.name))
        if refused := refusal_reason(register, is_restricted=has_certificate):
            return refused_message(register, refused)
        if is_too_old(register.node_info.kubeletVersion):
            return self._too_old(register)
        if redirect := self.welcomes.redirect_to_any_master(register):
            return redirect
        self.crash_detector.agent_registered(
            register.name, register.instance, self.objects.clock.monotonic_ns()
        )
        slot = await self.registration_queue.acquire()
        try:
            await yield_if_due()
            if self.is_stopping():
                raise stopping_error()
            if refused := await self.sessions.reserve_name(register):
                slot.release()
                return self._name_taken(register, refused)
        except BaseException:
            slot.release()
            raise
        session = self._new_session(register, clock, slot, has_certificate)
        session.sign_pod_token = self.token_signer()
        features = frozenset(register.declared_features)
        if not features.issuperset(DECLARED_FEATURES):
            session.is_too_old_for = partial(self._needs_newer_agent, features)
        self.sessions.add(session)
        # This is repeated because the agent's previous stream may have broken during the waits above.
        self.crash_detector.agent_registered(
            session.node, session.instance, self.objects.clock.monotonic_ns()
        )
        return session, register

    def _too_old(self, register: agent.Register) -> agent.MasterMessage:
        """Returns the refusal for an agent whose release is too old. Its node keeps its pods."""
        why = too_old_message(f'the agent of node "{register.name}"', register.node_info.kubeletVersion)
        if self.nodes.get("", register.name) is not None:
            self.liveness.refused_as_too_old(register.name, why, self.objects.clock.monotonic_ns())
        return refused_message(register, why, retry_after_ms=SLOW_RETRY_MS)

    def _needs_newer_agent(self, features: frozenset[str], pod: core.Pod) -> bool:
        """Whether an agent would start this pod without a feature that it needs. If so, records an Event."""
        if pod.status.HasField("startTime") or pod.metadata.HasField("deletionTimestamp"):
            return False
        missing = [each for each in features_to_start(pod.spec) if each not in features]
        if missing:
            why = f"The agent of the node {pod.spec.nodeName} is too old for {', '.join(missing)}: upgrade it"
            self.recorder.record(pod, "Warning", "PodFeatureUnsupported", why)
        return bool(missing)

    def _name_taken(self, register: agent.Register, why: str) -> agent.MasterMessage:
        """Returns the refusal for an agent whose node name is in use, with an Event if the user must act."""
        displaced = self.sessions.is_displaced(register)
        node = self.nodes.get("", register.name) if displaced else None
        if node is not None:
            self.recorder.record(node, "Warning", "NodeNameTaken", why)
        retry_after_ms = SLOW_RETRY_MS if displaced else REFUSED_RETRY_MS
        return refused_message(register, why, retry_after_ms, taken=True, displaced=displaced)

    def _new_session(
        self, register: agent.Register, clock: NodeClock, slot: RegistrationSlot, has_certificate: bool
    ) -> AgentSession:
        node = register.name
        objects = self.objects
        return AgentSession(
            register,
            clock,
            slot,
            Supervisor(f"session/{node}", rng=objects.rng, parent=self.supervisor),
            Outbox(node, self.rounds, register.bookmark),
            PodReportWriter(objects, self.feed.pods, node, self.writes, is_restricted=has_certificate),
            partial(NodeStatusWriter, objects, node),
            partial(VolumeReportWriter, objects, self.informers, self.recorder, node, self.restored_ns()),
            partial(FolderReportWriter, objects, self.informers, self.recorder, node),
        )

    async def begin(self, session: AgentSession, register: agent.Register) -> agent.MasterMessage:
        """Writes the Node, assigns its pod CIDRs and queues the initial snapshot.

        Returns the Welcome message, or a refusal if the API rejects the Node.
        """
        node = session.node
        await self.nodes.wait_revision(self.objects.store.revision)
        await yield_if_due()
        ignored_labels = drop_restricted_labels(register) if session.has_certificate else {}
        write_site = await self.sites().place(session, register)
        if isinstance(write_site, str):
            return refused_message(register, write_site)
        if not is_node_up_to_date(self.nodes.get("", node), register, write_site):
            refused = await write_node(self.objects, register, write_site)
            if refused:
                return refused_message(register, refused)
        if ignored_labels:
            await report_ignored_labels(self.objects, self.recorder, node, ignored_labels)
        if why := await self.pod_cidrs.assign(register):
            log.warning("node waits for a pod range", node=node, why=why)
            explain_wait = partial(self.feed.network.explain_wait, node)
            explain_wait(why)
            session.tasks.start("ranges", lambda: self.pod_cidrs.assign_later(register, explain_wait))
        # Waits for the informers to catch up. An outdated snapshot could lack a pod that the agent already
        # runs, and the agent would stop that pod.
        await self.csi.wait_current(self.objects.store.revision)
        await self.feed.wait_current(self.objects.store.revision)
        await yield_if_due()
        if register.pods:
            session.pod_reports.enqueue(register.pods)
        self.image_peers.record_report(node, register.images)
        self.drain_notifier.drains.session_opened(node)
        restore_notice = restore_updates(self.restored_ns(), self.objects.clock.wall_ns())
        keeps_pods = self.receipts.is_valid(register)
        self.resources.session_opened(session, register)
        self.csi.session_opened(session)
        for prepare in self.before_snapshot:
            prepare(session)
        routes = self.routes.snapshot(node)
        self.feed.policies.send_all(node)
        snapshot = self.feed.snapshot(node, keeps_pods=keeps_pods)
        # The notice is sent before all other updates.
        for key, update in restore_notice.items():
            session.outbox.push_ahead(key, update)
        keep_pods_notice = KEEPS_PODS if keeps_pods else {}
        # After a restore, the agent may not resume from its bookmark, and is sent all shared objects.
        session.outbox.begin({**snapshot, **keep_pods_notice, **routes}, may_resume=not restore_notice)
        # The agent may have missed the news that some of its pods are drained.
        drained_uids = self.drain_notifier.drains.drained_on(node)
        self.drain_notifier.notify([(node, uid) for uid in drained_uids])
        self.loads.session_opened(node)
        # An agent that presents a receipt also sends the total number of its pods, in `pod_count`.
        log.info("agent connected", node=node, pods=register.pod_count or len(register.pods))
        return self.welcomes.first_welcome(session, is_receipt_accepted=keeps_pods)


def stopping_error() -> Unavailable:
    """Returns the error that makes an agent dial again, because this master is giving up the lead."""
    return Unavailable("the master is stopping: dial again", retry_after_ms=100)


async def _first_message(requests: AsyncIterator[agent.AgentMessage]) -> agent.AgentMessage:
    """Returns a session's first message, which must be Register. Raises: BadRequest, TimeoutError."""
    try:
        async with asyncio.timeout(REGISTER_SECONDS):
            message = await anext(requests)
    except StopAsyncIteration:
        raise BadRequest("the session ended before a Register came") from None
    if message.WhichOneof("message") != "register":
        raise BadRequest("the first message of a session has to be Register")
    return message
