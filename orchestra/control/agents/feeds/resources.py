"""Tells agents of extended resources and of the folders of classes, and takes their free space."""

from collections.abc import Callable
from typing import Final

from orchestra.control.agents.session import AgentSession
from orchestra.control.agents.sessions import Sessions
from orchestra.objects import volumes
from orchestra.objects.kinds import NODE, STORAGE_CLASS
from orchestra.objects.pods.resources import amount_of, is_extended
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.pb import core, storage
from orchestra.store.informer import Informers, latest
from orchestra.store.storage_capacity import CapacityTracker

_KEY: Final = "node-resources"


class ResourceFeed:
    """Sends NodeResources to each agent that follows them, and keeps what agents measure in a Space."""

    def __init__(self, informers: Informers, sessions: Sessions, space: CapacityTracker) -> None:
        self._sessions = sessions
        self.space = space
        self._nodes = informers.of(NODE)
        self._classes = informers.of(STORAGE_CLASS)
        self._folders: list[str] = []
        self._unsubscribe: list[Callable[[], None]] = []

    def start(self) -> None:
        """Follows the nodes and the classes."""
        self._unsubscribe = [
            self._nodes.subscribe(self._node_changed),
            self._classes.subscribe(self._class_changed),
        ]

    def stop(self) -> None:
        """Stops following them."""
        while self._unsubscribe:
            self._unsubscribe.pop()()

    def begin(self, session: AgentSession, register: agent.Register) -> None:
        """Takes the free space of a newly connected agent, and queues its order."""
        if session.follows_resources:
            self.space.record_free_bytes(session.node, register.disk_free_bytes)
            self.space.record_folder_sizes(session.node, self.space.folder_sizes(session.node) or {})
            self._send(session)

    def take_heartbeat(self, session: AgentSession, heartbeat: agent.Heartbeat) -> None:
        """Takes the free space of a node's data directory, unless its agent has no disk to measure."""
        if heartbeat.disk_free_bytes or session.follows_resources:
            self.space.record_free_bytes(session.node, heartbeat.disk_free_bytes)

    def take_report(self, node: str, report: agent.DiskReport) -> None:
        """Takes the measurements of those folders that a class names."""
        disks = {each.folder: (each.size_bytes, each.free_bytes) for each in report.disks}
        self.space.record_folder_sizes(node, {name: disks[name] for name in self._folders if name in disks})

    def _order(self, node: str) -> bytes:
        resources = agent.NodeResources(extended=_extended(self._nodes.get("", node)), folders=self._folders)
        order = agent.Order(object=agent.OrderedObject(node_resources=resources))
        return agent.Orders(orders=[order]).SerializeToString()

    def _send(self, session: AgentSession | None) -> None:
        if session is not None and session.follows_resources:
            # The agent has to know of a resource before it gets a pod that asks for it.
            session.outbox.push_ahead(_KEY, self._order(session.node))

    def _node_changed(self, old: core.Node | None, new: core.Node | None) -> None:
        if new is None:
            self.space.forget_node(latest(old, new).metadata.name)
        elif _extended(old) != _extended(new):
            self._send(self._sessions.get(new.metadata.name))

    def _class_changed(self, old: storage.StorageClass | None, new: storage.StorageClass | None) -> None:
        checked = set(map(volumes.checked_folder, self._classes.list()))
        folders = sorted(each for each in checked if each is not None and each != volumes.VOLUMES_FOLDER)
        if folders != self._folders:
            self._folders = folders
            for session in self._sessions:
                self._send(session)


def _extended(node: core.Node | None) -> dict[str, int]:
    amounts = node.status.allocatable.items() if node is not None else ()
    return {name: min(amount_of(name, each.string), 1 << 62) for name, each in amounts if is_extended(name)}
