"""The leader's side of CSI in the sessions of the node agents.

It sends each agent all CSIDrivers, and the VolumeAttachments of its node. In the other direction, it writes
the agent's list of volumes in use to Node.status.volumesInUse, and acknowledges the list.

The acknowledgement closes the race between a mount and a detach. The attach/detach controller deletes a
VolumeAttachment only in a transaction in which the Node does not list the volume as in use. So a deletion
either precedes the write of the list, and then reaches the agent before the acknowledgement, or it fails.
"""

import asyncio
from collections.abc import Callable
from functools import partial
from typing import Final

from orchestra.aio.backoff import Backoff
from orchestra.apiserver import ObjectStore
from orchestra.apiserver.authors import AUTHOR, node_author
from orchestra.base.errors import ApiError
from orchestra.base.log import get_logger
from orchestra.control.agents.delivery.outbox import encode_update
from orchestra.control.agents.nodes.registration import update_volumes_in_use
from orchestra.control.agents.session import AgentSession
from orchestra.control.agents.sessions import SessionTable
from orchestra.informers import BY_NODE, Informers, latest
from orchestra.objects.kinds import CSI_DRIVER, NODE, VOLUME_ATTACHMENT, kind_of
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.pb import core, storage

log = get_logger("agents")

# Identifies the acknowledgement in an agent's outbox, so that a newer one replaces one that is still queued.
_ACKNOWLEDGEMENT_KEY: Final = "volumes-in-use-stored"


class CsiFeed:
    """Exchanges the state of CSI volumes with the agents that support CSI."""

    def __init__(self, objects: ObjectStore, informers: Informers, sessions: SessionTable) -> None:
        self._objects = objects
        self._sessions = sessions
        self._nodes = informers.of(NODE)
        self._drivers = informers.of(CSI_DRIVER)
        self._attachments = informers.of(VOLUME_ATTACHMENT)
        self._unsubscribe: list[Callable[[], None]] = []

    def start(self) -> None:
        self._unsubscribe = [
            self._drivers.subscribe(self._driver_changed, replays=False),
            self._attachments.subscribe(self._attachment_changed, replays=False),
            self._nodes.subscribe(self._node_changed, replays=False),
        ]

    def stop(self) -> None:
        while self._unsubscribe:
            self._unsubscribe.pop()()

    async def wait_current(self, revision: int) -> None:
        """Returns once the informers have seen everything up to a revision. Raises: DeadlineExceeded."""
        await self._drivers.wait_revision(revision)
        await self._attachments.wait_revision(revision)

    def session_opened(self, session: AgentSession) -> None:
        """Queues the CSIDrivers and the node's VolumeAttachments for an agent's initial snapshot."""
        for driver in self._drivers.list():
            _send(session, driver, removed=False)
        for attachment in self._attachments.by_index(BY_NODE, session.node):
            _send(session, attachment, removed=False)
        self._correct_node(session, self._nodes.get("", session.node))

    def record_report(self, session: AgentSession, report: agent.VolumesInUse) -> None:
        """Queues an agent's list of volumes in use for writing."""
        session.volumes_in_use = report
        self._wake_writer(session)

    def _driver_changed(self, old: storage.CSIDriver | None, new: storage.CSIDriver | None) -> None:
        for session in self._sessions:
            _send(session, latest(old, new), removed=new is None)

    def _attachment_changed(
        self, old: storage.VolumeAttachment | None, new: storage.VolumeAttachment | None
    ) -> None:
        attachment = latest(old, new)
        session = self._sessions.get(attachment.spec.nodeName)
        if session is not None:
            _send(session, attachment, removed=new is None)

    def _node_changed(self, old: core.Node | None, new: core.Node | None) -> None:
        session = self._sessions.get(latest(old, new).metadata.name)
        # Until the outbox has begun, the registration is still writing the Node.
        if session is not None and session.outbox.has_begun:
            self._correct_node(session, new)

    def _correct_node(self, session: AgentSession, node: core.Node | None) -> None:
        """Restores the agent's list if another client, or a late write of an old session, has replaced it."""
        if node is not None and set(node.status.volumesInUse) != set(session.volumes_in_use.names):
            self._wake_writer(session)

    def _wake_writer(self, session: AgentSession) -> None:
        if session.outbox.closed:
            return
        if session.volumes_in_use_changed is None:
            session.volumes_in_use_changed = asyncio.Event()
            write = partial(self._write_reports, session, session.volumes_in_use_changed)
            session.tasks.start("volumes-in-use", write)
        session.volumes_in_use_changed.set()

    async def _write_reports(self, session: AgentSession, changed: asyncio.Event) -> None:
        """Writes and acknowledges the session's newest list after each change, until it is cancelled."""
        AUTHOR.set(node_author(session.node))
        backoff = Backoff(initial_ms=50, limit_ms=2000, rng=self._objects.rng)
        while True:
            await changed.wait()
            changed.clear()
            report = session.volumes_in_use
            change = partial(update_volumes_in_use, report=report)
            try:
                node = await self._objects.mutate(NODE, "", session.node, change, subresource="status")
                await self._attachments.wait_revision(int(node.metadata.resourceVersion))
            except ApiError as error:
                log.info("cannot write a node's volumes in use yet", node=session.node, why=error)
                await asyncio.sleep(backoff.next_ms() / 1000)
                changed.set()
                continue
            backoff.reset()
            # The list in Register has no id. A mutating webhook may have changed the list that was written.
            if report.id and set(report.names) <= set(node.status.volumesInUse):
                order = agent.Order(object=agent.OrderedObject(volumes_in_use_stored=report.id))
                # Unlike `push`, this queues the update behind all others, even if it replaces an earlier one.
                session.outbox.push_all(
                    {_ACKNOWLEDGEMENT_KEY: agent.Orders(orders=[order]).SerializeToString()}
                )


def _send(session: AgentSession, obj: storage.CSIDriver | storage.VolumeAttachment, *, removed: bool) -> None:
    # Agents identify these objects by name, not by uid.
    key = kind_of(obj).number, obj.metadata.name
    session.outbox.push(key, encode_update(obj, removed=removed))
