"""Sends agents the NodeResources update, and records the free disk space that they report.

NodeResources has two parts. The first is the node's extended resources: the agent rejects pods that request
more than the node has. The second is a list of folders, below which the built-in provisioner creates volumes.
The agent measures the file systems of these folders, and of its data directory. The scheduler reads the
results from the `CapacityTracker`.
"""

from collections.abc import Callable
from typing import Final

from orchestra.control.agents.session import AgentSession
from orchestra.control.agents.sessions import SessionTable
from orchestra.informers import Informers, latest
from orchestra.informers.storage_capacity import CapacityTracker
from orchestra.objects import volumes
from orchestra.objects.kinds import NODE, STORAGE_CLASS
from orchestra.objects.pods.resources import amount_of, is_extended
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.pb import core, storage

# Identifies NodeResources in an agent's outbox, so that a newer update replaces one that is still queued.
_KEY: Final = "node-resources"


class ResourceFeed:
    """Sends NodeResources to each agent, and records disk measurements in `capacity`."""

    def __init__(self, informers: Informers, sessions: SessionTable, capacity: CapacityTracker) -> None:
        self._sessions = sessions
        self.capacity = capacity
        self._nodes = informers.of(NODE)
        self._classes = informers.of(STORAGE_CLASS)
        # The folders that agents are asked to measure. The default folder for volumes (VOLUMES_FOLDER) is
        # left out, because it lies in the data directory, which agents always measure.
        self._folders: list[str] = []
        self._unsubscribe: list[Callable[[], None]] = []

    def start(self) -> None:
        self._unsubscribe = [
            self._nodes.subscribe(self._node_changed),
            self._classes.subscribe(self._class_changed),
        ]

    def stop(self) -> None:
        while self._unsubscribe:
            self._unsubscribe.pop()()

    def session_opened(self, session: AgentSession, register: agent.Register) -> None:
        """Records the free space of a newly connected agent's data directory, and queues NodeResources."""
        if session.has_disk:
            self.capacity.record_free_bytes(session.node, register.disk_free_bytes)
            # For the tracker, a node without recorded sizes (None) has unlimited space in every folder, and
            # one with {} has no space. So record {} until the agent's first report, unless there are
            # measurements from an earlier session.
            known_sizes = self.capacity.folder_sizes(session.node)
            self.capacity.record_folder_sizes(session.node, known_sizes or {})
        self._send(session)

    def record_heartbeat(self, session: AgentSession, heartbeat: agent.Heartbeat) -> None:
        """Records the free space of a node's data directory."""
        if session.has_disk:
            self.capacity.record_free_bytes(session.node, heartbeat.disk_free_bytes)

    def record_report(self, node: str, report: agent.DiskReport) -> None:
        """Records the size and free space of those reported folders that a StorageClass names."""
        disks = {each.folder: (each.size_bytes, each.free_bytes) for each in report.disks}
        self.capacity.record_folder_sizes(
            node, {name: disks[name] for name in self._folders if name in disks}
        )

    def folder_sizes(self, node: str) -> dict[str, tuple[int, int]]:
        """Returns (size, free space) by folder, without the last measurements of deleted StorageClasses."""
        sizes = self.capacity.folder_sizes(node) or {}
        return {folder: sizes[folder] for folder in self._folders if folder in sizes}

    def _encode_update(self, node: str) -> bytes:
        extended = _extended_resources(self._nodes.get("", node))
        resources = agent.NodeResources(extended=extended, folders=self._folders)
        order = agent.Order(object=agent.OrderedObject(node_resources=resources))
        return agent.Orders(orders=[order]).SerializeToString()

    def _send(self, session: AgentSession | None) -> None:
        if session is not None:
            # The update goes ahead of the queued pods, because the agent has to know of a resource before it
            # gets a pod that asks for it.
            session.outbox.push_ahead(_KEY, self._encode_update(session.node))

    def _node_changed(self, old: core.Node | None, new: core.Node | None) -> None:
        if new is None:
            self.capacity.forget_node(latest(old, new).metadata.name)
        elif _extended_resources(old) != _extended_resources(new):
            self._send(self._sessions.get(new.metadata.name))

    def _class_changed(self, old: storage.StorageClass | None, new: storage.StorageClass | None) -> None:
        checked = set(map(volumes.checked_folder, self._classes.list()))
        folders = sorted(each for each in checked if each is not None and each != volumes.VOLUMES_FOLDER)
        if folders != self._folders:
            self._folders = folders
            for session in self._sessions:
                self._send(session)


def _extended_resources(node: core.Node | None) -> dict[str, int]:
    """Returns a node's allocatable extended resources as whole numbers, capped so that they fit an int64."""
    amounts = node.status.allocatable.items() if node is not None else ()
    return {name: min(amount_of(name, each.string), 1 << 62) for name, each in amounts if is_extended(name)}
