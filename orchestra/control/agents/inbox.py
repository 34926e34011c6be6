"""Takes what agents send in their sessions to the parts of the leader that it concerns."""

from collections.abc import AsyncIterator, Callable
from typing import Final

from orchestra.aio.rpc.contract import CallError
from orchestra.base.clock import Clock
from orchestra.base.errors import BadRequest
from orchestra.base.log import get_logger
from orchestra.base.records import dataclass
from orchestra.base.units import NS_PER_SECOND
from orchestra.control.agents.feeds.cluster_info import Welcomes
from orchestra.control.agents.feeds.dispatcher import Feed
from orchestra.control.agents.feeds.drain_notifier import DrainNotifier
from orchestra.control.agents.feeds.loads import LoadFeed
from orchestra.control.agents.feeds.receipts import Receipts
from orchestra.control.agents.feeds.resources import ResourceFeed
from orchestra.control.agents.feeds.routes import RouteFeed
from orchestra.control.agents.health.crash_detection import Vouching
from orchestra.control.agents.health.leases import Leases
from orchestra.control.agents.reports.events import record_events
from orchestra.control.agents.reports.image_peers import ImagePeers
from orchestra.control.agents.session import AgentSession
from orchestra.control.controllers.framework.liveness import Liveness
from orchestra.control.controllers.plans.node_shutdown import ShutdownDeadlines
from orchestra.control.controllers.scale_to_zero.service_use import ServiceUse
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.store.events import Recorder
from orchestra.store.informer import Informer

log = get_logger("agents")

RESTART_SECONDS_MAX: Final = 600


def restart_seconds(asked: int) -> int:
    """How long the master waits for an agent that asks for this time."""
    return min(max(asked, 0), RESTART_SECONDS_MAX)


@dataclass(frozen=True, slots=True, kw_only=True)
class Inbox:
    """Handles the messages after the Register, for all sessions of a hub."""

    clock: Clock
    liveness: Liveness
    vouching: Vouching
    welcomes: Welcomes
    leases: Leases
    receipts: Receipts
    feed: Feed
    draining: DrainNotifier
    resources: ResourceFeed
    routes: RouteFeed
    loads: LoadFeed
    image_peers: ImagePeers
    service_use: ServiceUse
    recorder: Recorder
    nodes: Informer

    async def read(self, session: AgentSession, requests: AsyncIterator[agent.AgentMessage]) -> None:
        """Handles the agent's messages until it closes the stream, which ends the session."""
        try:
            async for message in requests:
                self._received(session, message)
            session.is_closed_by_peer = True
        except CallError as error:
            log.debug("an agent's stream broke", node=session.node, why=error)
        except BadRequest as error:
            session.outbox.close(error)
        finally:
            session.outbox.close(None)

    def _received(self, session: AgentSession, message: agent.AgentMessage) -> None:
        node = session.node
        kind = message.WhichOneof("message")
        session.clock.translate_received(message, self.clock.wall_ns())
        if kind == "heartbeat":
            self._heartbeat(session, message.heartbeat)
        elif kind == "status_report":
            session.pod_reports.take(message.status_report.pods)
        elif kind == "applied":
            version = session.outbox.acknowledge(message.applied.sequence)
            if version is not None:
                self._applied(session, version)
        elif kind == "goodbye":
            goodbye = message.goodbye
            self.liveness.mark_leaving(node)
            if goodbye.restarting:
                session.restarting_seconds = restart_seconds(goodbye.restart_seconds)
                session.spawner_calls = goodbye.attended
        elif kind == "leaving":
            self._leaving(node, message.leaving)
        elif kind == "node_report":
            session.take_node_report(message.node_report)
            if message.node_report.HasField("images"):
                self.image_peers.take(node, message.node_report.images)
        elif kind == "volume_report":
            session.take_volume_report(message.volume_report)
        elif kind == "wake":
            for service in message.wake.services:
                self.service_use.want(service)
        elif kind == "idle_report":
            self.service_use.on_report(node, message.idle_report)
        elif kind == "load_report":
            self.loads.record_report(node, message.load_report)
        elif kind == "disk_report":
            self.resources.take_report(node, message.disk_report)
        elif kind == "proxy_report":
            self.routes.take_report(node, message.proxy_report)
        elif kind == "event_report":
            end_at = self.feed.policies.end_at
            known = self.nodes.get("", node)
            uid = "" if known is None else known.metadata.uid
            record_events(self.recorder, node, uid, message.event_report, self._is_own_pod(node), end_at)
        else:
            log.warning("unknown message from an agent", node=node, kind=kind)

    def _heartbeat(self, session: AgentSession, heartbeat: agent.Heartbeat) -> None:
        session.heartbeat = heartbeat
        self.resources.take_heartbeat(session, heartbeat)
        if heartbeat.tried_masters and session.has_tried_masters is not None:
            session.has_tried_masters.set()
        self.liveness.heartbeat(session.node, self.clock.monotonic_ns())
        self.welcomes.renew(session)
        self._renew_lease(session)
        if heartbeat.receipt_id:
            self.receipts.give(session, heartbeat.receipt_id)
        session.rest()

    def _renew_lease(self, session: AgentSession) -> None:
        """Until its session is synced a node may count as lost, and its lease as running out."""
        if session.synced and session.heartbeat is not None and session.heartbeat.asked_ns:
            self.leases.renew(session.outbox, session.heartbeat.asked_ns)

    def _leaving(self, node: str, leaving: agent.Leaving) -> None:
        seconds = restart_seconds(leaving.seconds)
        critical_ns = min(max(leaving.critical_seconds, 0), seconds) * NS_PER_SECOND
        log.info("machine shuts down", node=node, within_s=seconds)
        ends_ns = self.clock.monotonic_ns() + seconds * NS_PER_SECOND
        self.liveness.shutting_down(node, ShutdownDeadlines(ends_ns - critical_ns, ends_ns))

    def _applied(self, session: AgentSession, version: int) -> None:
        """The agent has applied everything up to a version.

        Only from the initial snapshot on does its node count as alive: a Ready node serves its node ports.
        """
        if not session.synced:
            session.synced = True
            session.seat.leave()
            now_ns = self.clock.monotonic_ns()
            self.vouching.returned(session.node)
            self.liveness.connected(session.node, session.instance, now_ns)
            session.pod_reports.begin()
            self._renew_lease(session)
        self.draining.notify(self.draining.drains.applied(session.node, version))

    def _is_own_pod(self, node: str) -> Callable[[str, str], bool]:
        def is_own_pod(namespace: str, name: str) -> bool:
            pod = self.feed.pods.get(namespace, name)
            return pod is None or pod.spec.nodeName == node

        return is_own_pod
