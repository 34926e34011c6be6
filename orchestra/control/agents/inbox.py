"""Dispatches the messages that agents send in their sessions, each to the component that handles it."""

from collections.abc import AsyncIterator, Callable
from dataclasses import dataclass
from functools import partial
from typing import Final

from orchestra.aio.rpc.contract import CallError
from orchestra.apiserver.recorder import Recorder
from orchestra.base.clock import Clock
from orchestra.base.errors import BadRequest
from orchestra.base.log import get_logger
from orchestra.base.units import NS_PER_SECOND
from orchestra.control.agents.feeds.cluster_info import WelcomeSender
from orchestra.control.agents.feeds.csi import CsiFeed
from orchestra.control.agents.feeds.dispatcher import ObjectFeed
from orchestra.control.agents.feeds.drain_notifier import DrainNotifier
from orchestra.control.agents.feeds.loads import LoadFeed
from orchestra.control.agents.feeds.receipts import Receipts
from orchestra.control.agents.feeds.resources import ResourceFeed
from orchestra.control.agents.feeds.routes import RouteFeed
from orchestra.control.agents.health.crash_detection import CrashDetector
from orchestra.control.agents.health.leases import LeaseRenewer
from orchestra.control.agents.health.long_leases import LongLeaseGrants
from orchestra.control.agents.reports.events import record_events
from orchestra.control.agents.reports.image_peers import ImagePeers
from orchestra.control.agents.session import AgentSession
from orchestra.control.agents.site_placement import SitePlacement
from orchestra.control.controllers.framework.liveness import Liveness
from orchestra.control.controllers.network.port_reports import ReportHandler
from orchestra.control.controllers.network.service_use import ServiceUse
from orchestra.control.controllers.plans.node_shutdown import ShutdownDeadlines
from orchestra.informers import BY_NODE, Informer
from orchestra.objects.volumes import claim_names
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.pb import core

log = get_logger("agents")

# How long an agent that has reported a slow disk may leave pings unanswered, while its machine is alive.
_SLOW_DISK_PAUSE_MS = 30_000

WAIT_SECONDS_MAX: Final = 600


def clamp_wait_seconds(requested_seconds: int) -> int:
    """Returns how long the master waits for an agent that asks for this many seconds to restart or stop."""
    return min(max(requested_seconds, 0), WAIT_SECONDS_MAX)


@dataclass(frozen=True, slots=True, kw_only=True)
class Inbox:
    """Handles the messages of all sessions, except each session's first one (Register)."""

    clock: Clock
    liveness: Liveness
    crash_detector: CrashDetector
    welcomes: WelcomeSender
    leases: LeaseRenewer
    receipts: Receipts
    feed: ObjectFeed
    drain_notifier: DrainNotifier
    resources: ResourceFeed
    routes: RouteFeed
    loads: LoadFeed
    image_peers: ImagePeers
    service_use: ServiceUse
    # Receives reports on the ports that Services publish on all nodes.
    published_ports: ReportHandler
    csi: CsiFeed
    # Receives the reports on how the nodes' machines are connected.
    sites: Callable[[], SitePlacement]
    # Receives the heartbeats of synced sessions, for a cluster of several sites.
    site_heartbeat: Callable[[str, agent.Heartbeat], None]
    long_leases: LongLeaseGrants
    recorder: Recorder
    nodes: Informer[core.Node]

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
            session.outbox.close(reason=None)

    def _received(self, session: AgentSession, message: agent.AgentMessage) -> None:
        node = session.node
        kind = message.WhichOneof("message")
        session.clock.translate_received(message, self.clock.wall_ns())
        if kind == "heartbeat":
            self._heartbeat(session, message.heartbeat)
        elif kind == "status_report":
            session.pod_reports.enqueue(message.status_report.pods)
        elif kind == "applied":
            endpoints_version = session.outbox.acknowledge(message.applied.sequence)
            if endpoints_version is not None:
                self._applied(session, endpoints_version)
        elif kind == "goodbye":
            # The agent is about to stop or restart.
            goodbye = message.goodbye
            self.liveness.mark_leaving(
                node, stops_pods=not goodbye.restarting, returns_long_lease=goodbye.returns_long_lease
            )
            if goodbye.restarting:
                session.restarting_seconds = clamp_wait_seconds(goodbye.restart_seconds)
                session.spawner_calls = goodbye.attended
        elif kind == "leaving":
            # Unlike "goodbye", this message is about the whole machine.
            self._record_machine_shutdown(node, message.leaving)
        elif kind == "node_report":
            session.queue_node_report(message.node_report)
            if message.node_report.HasField("uplink"):
                self.sites().record_report(session, message.node_report.uplink)
            if message.node_report.HasField("images"):
                self.image_peers.record_report(node, message.node_report.images)
        elif kind == "volume_report":
            session.queue_volume_report(message.volume_report)
        elif kind == "folder_report":
            session.queue_folder_report(message.folder_report)
        elif kind == "mirror_reports":
            session.mirror_reports = message.mirror_reports
            self._pass_on_mirror_reports(session)
        elif kind == "volumes_in_use":
            self.csi.record_report(session, message.volumes_in_use)
        elif kind == "wake":
            # Clients are waiting for these Services, which are scaled to zero. `record_use` scales them up.
            for service in message.wake.services:
                self.service_use.record_use(service)
        elif kind == "idle_report":
            self.service_use.on_report(node, message.idle_report)
        elif kind == "load_report":
            self.loads.record_report(node, message.load_report)
        elif kind == "disk_report":
            self.resources.record_report(node, message.disk_report)
        elif kind == "proxy_report":
            self.routes.record_report(node, message.proxy_report)
        elif kind == "published_ports_report":
            self.published_ports(node, message.published_ports_report)
        elif kind == "event_report":
            # Events about traffic that a NetworkPolicy has denied use this to look up who has an IP address.
            owner_of_address = self.feed.policies.owner_of_address
            node_object = self.nodes.get("", node)
            uid = "" if node_object is None else node_object.metadata.uid
            record_events(
                self.recorder,
                node,
                uid,
                message.event_report,
                self._is_own_pod(node),
                partial(self._is_own_claim, node),
                owner_of_address,
            )
        else:
            log.warning("unknown message from an agent", node=node, kind=kind)

    def _heartbeat(self, session: AgentSession, heartbeat: agent.Heartbeat) -> None:
        session.heartbeat = heartbeat
        if session.origin is not None:
            session.origin.pause_ms_max = _SLOW_DISK_PAUSE_MS if heartbeat.has_slow_disk else 0
        self.resources.record_heartbeat(session, heartbeat)
        if heartbeat.tried_masters and session.has_tried_masters is not None:
            session.has_tried_masters.set()
        self.liveness.heartbeat(session.node, self.clock.monotonic_ns())
        self.welcomes.send_if_changed(session)
        if session.synced:
            self.site_heartbeat(session.node, heartbeat)
            self.long_leases.record_heartbeat(session.node, heartbeat)
        self.renew_lease(session)
        # An agent asks for a receipt by sending the id under which it is to be issued.
        if heartbeat.receipt_id:
            self.receipts.issue(session, heartbeat.receipt_id)
        # The next report restarts the writer.
        session.stop_idle_writer()

    def renew_lease(self, session: AgentSession) -> None:
        """Renews the node's lease if the last heartbeat asks for that, and the session is synced.

        Until it is synced, the controllers may still consider the node down, and be waiting for its lease to
        expire. With a renewed lease, the node would keep running the pods that they then replace elsewhere.
        """
        # `asked_ns` is when the agent sent the request, by its own clock, or 0 if it asks for no renewal.
        if session.synced and session.heartbeat is not None and session.heartbeat.asked_ns:
            self.leases.renew(session.outbox, session.heartbeat.asked_ns)

    def _record_machine_shutdown(self, node: str, leaving: agent.Leaving) -> None:
        """Records that a node's machine is shutting down, with the deadlines for its pods to stop."""
        seconds = clamp_wait_seconds(leaving.seconds)
        # The last part of that time is reserved for the critical pods, which stop last.
        critical_ns = min(max(leaving.critical_seconds, 0), seconds) * NS_PER_SECOND
        log.info("machine shuts down", node=node, within_s=seconds)
        ends_ns = self.clock.monotonic_ns() + seconds * NS_PER_SECOND
        staying = frozenset(leaving.staying_pods)
        self.liveness.shutting_down(node, ShutdownDeadlines(ends_ns - critical_ns, ends_ns, staying))

    def _applied(self, session: AgentSession, endpoints_version: int) -> None:
        """Handles an agent's acknowledgement of updates.

        This master numbers the changes of EndpointSlices. `endpoints_version` is the number of the last one
        that the agent has applied.

        The first acknowledgement is that of the initial snapshot. Only then does the node count as connected,
        because a Ready node must be able to serve its node ports.
        """
        if not session.synced:
            session.synced = True
            # Only a limited number of agents may be between Register and this point. Let the next one begin.
            session.registration_slot.release()
            now_ns = self.clock.monotonic_ns()
            self.crash_detector.agent_synced(session.node)
            self.liveness.connected(session.node, session.instance, now_ns)
            self._pass_on_mirror_reports(session)
            # From now on, the pod statuses that the agent reports are stored.
            session.pod_reports.begin()
            self.renew_lease(session)
        drained_pods = self.drain_notifier.drains.applied(session.node, endpoints_version)
        self.drain_notifier.notify(drained_pods)

    def _pass_on_mirror_reports(self, session: AgentSession) -> None:
        """Gives the controllers the agent's reports on mirrored volumes, once its node counts as connected.

        The agent sends them at the start of a session, and then only when they change.
        """
        if session.synced and session.mirror_reports is not None:
            now_ns = self.clock.monotonic_ns()
            self.liveness.record_mirror_reports(
                session.node, session.instance, session.mirror_reports, now_ns
            )

    def _is_own_claim(self, node: str, namespace: str, name: str) -> bool:
        """Whether a pod of the node uses the PersistentVolumeClaim."""
        pods = self.feed.pods.by_index(BY_NODE, node)
        return any(pod.metadata.namespace == namespace and name in claim_names(pod) for pod in pods)

    def _is_own_pod(self, node: str) -> Callable[[str, str], bool]:
        """Returns a function that checks whether a pod is bound to the node. An unknown pod passes."""

        def is_own_pod(namespace: str, name: str) -> bool:
            pod = self.feed.pods.get(namespace, name)
            return pod is None or pod.spec.nodeName == node

        return is_own_pod
