"""The masters of the simulation of mirrored volumes: the store, and the leaders that run `arbiter.decide`.

A leader sees the store with a delay, and stores a decision some time after it has made it. A deposed leader
may go on for a while. Only the store's compare-and-swap protects the record from both.
"""

from collections import deque
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from orchestra.base.units import NS_PER_SECOND
from orchestra.control.agents.reports.volume_recovery import adopt_node_record
from orchestra.features.drbd.control import arbiter
from orchestra.objects import volumes
from orchestra.objects.volumes.drbd import Mirror, read_mirror, write_mirror
from orchestra.objects.volumes.versions import version_of
from orchestra.pb import agent_v1_pb2, storage
from orchestra.pb.mirrors_v1_pb2 import MirrorReport

if TYPE_CHECKING:
    from tests.simulation.mirrors.world import World

REPLACE_AFTER_NS = 20 * NS_PER_SECOND


class Record:
    """One revision of the PersistentVolume, which is never changed."""

    def __init__(self, volume: storage.PersistentVolume) -> None:
        self._volume = volume
        self.mirror = read_mirror(volume)
        self.primary = volumes.node_of(volume)
        self.version = version_of(volume)

    def volume(self) -> storage.PersistentVolume:
        """Returns a copy of the object."""
        volume = storage.PersistentVolume()
        volume.CopyFrom(self._volume)
        return volume

    def __str__(self) -> str:
        mirror = self.mirror
        return f"#{mirror.serial} {mirror.state} link {mirror.link} {self.primary}->{mirror.peer}"


class Store:
    """The revisions of the volume, oldest first. A restore from a backup drops the newest ones."""

    def __init__(self, world: "World", primary: str) -> None:
        self._world = world
        volume = storage.PersistentVolume(metadata={"name": "v", "uid": "u"})
        volume.metadata.annotations[volumes.PROVISIONED_BY] = volumes.PROVISIONER
        volume.spec.capacity["storage"].string = "1Gi"
        volumes.set_home(volume, "volumes", as_csi=False)
        volumes.set_node(volume, primary)
        write_mirror(volume, Mirror())
        self.revisions = [Record(volume)]
        self.restored_ns = 0

    @property
    def record(self) -> Record:
        """The current revision."""
        return self.revisions[-1]

    @property
    def is_confirmed(self) -> bool:
        """Whether the record is known not to be an outdated one from a backup."""
        return self.record.mirror.confirmed_restore_ns == self.restored_ns

    def swap(self, expected: Record, change: arbiter.Change) -> None:
        """Stores a change if the record is still the one that it was decided on."""
        if expected is not self.record:
            self._world.count("conflict in the store")
            return
        volume = expected.volume()
        arbiter.write_change(volume, change)
        self.revisions.append(Record(volume))
        self._world.say(f"store: {self.record} {change.event[1] if change.event else ''}")
        if change.event:
            self._world.count(change.event[1])
        if change.mirror.confirmed_restore_ns != expected.mirror.confirmed_restore_ns:
            self._world.count("restore confirmed")
        if change.mirror.peer in expected.mirror.former_peers:
            self._world.count("former peer chosen again")
        self._world.note_progress()

    def offer(self, node: str, known: Record) -> None:
        """Handles the record that a node has saved, and takes for newer than the store's."""
        volume = self.record.volume()
        report = agent_v1_pb2.VolumeReport(held=known.volume())
        if adopt_node_record(node, report, self.restored_ns or None, self._world.now_ns, volume):
            self.revisions.append(Record(volume))
            self._world.say(f"store: {self.record} from the disk of {node}")
            self._world.count("record adopted from a node")


@dataclass(eq=False)
class Session:
    """An agent's connection to a leader. Each side notices its end by itself."""

    leader: "Leader"
    # The messages under way. In `records`, None says that the volume does not concern the node.
    records: deque[Record | None] = field(default_factory=deque)
    reports: deque[MirrorReport | Record | None] = field(default_factory=deque)
    last_sent: Record | None = None
    is_open_at_leader: bool = True
    is_open_at_agent: bool = True


class Leader:
    """A master that leads, or believes so."""

    def __init__(self, world: "World") -> None:
        self._world = world
        self._store = world.store
        # The index of the newest revision in this master's cache.
        self._cached = max(0, len(self._store.revisions) - world.rng.choice((1, 1, 1, 2, 4)))
        self._changed_ns = world.now_ns
        self.sessions: dict[str, Session] = {}
        self._reports: dict[str, MirrorReport] = {}
        self._lost_since_ns = dict.fromkeys(world.node_names, world.now_ns)
        self._decision: tuple[Record, arbiter.Change] | None = None
        # While the time is before this, the cache gets no updates, and no decision reaches the store.
        self.lags_until_ns = 0

    def accept(self, node: str) -> Session:
        """Begins a session, which replaces the node's previous one."""
        self._close(node)
        del self._lost_since_ns[node]
        self.sessions[node] = Session(self)
        return self.sessions[node]

    def _close(self, node: str) -> None:
        if node in self.sessions:
            self.sessions.pop(node).is_open_at_leader = False
            self._reports.pop(node, None)
            self._lost_since_ns[node] = self._world.now_ns

    def stop(self) -> None:
        """Ends the master with all its sessions."""
        for node in list(self.sessions):
            self._close(node)

    def step(self) -> None:
        """Exchanges messages, and makes or stores one decision."""
        world = self._world
        is_lagging = world.now_ns < self.lags_until_ns
        if not is_lagging and self._cached < len(self._store.revisions) - 1 and world.happens(0.7):
            self._cached += 1
            self._changed_ns = world.now_ns
        record = self._store.revisions[self._cached]
        for node, session in list(self.sessions.items()):
            self._serve(node, session, record)
        if self._decision is None:
            change = arbiter.decide(self._situation(record))
            self._decision = None if change is None else (record, change)
        elif not is_lagging and world.happens(0.7):
            self._store.swap(*self._decision)
            self._decision = None

    def _serve(self, node: str, session: Session, record: Record) -> None:
        world = self._world
        if not session.is_open_at_agent or not world.reaches_masters(node):
            if world.happens(world.detection_rate):
                self._close(node)
            return
        if session.last_sent is not record and world.happens(0.7):
            session.last_sent = record
            is_concerned = node == record.primary or node in record.mirror.other_nodes()
            session.records.append(record if is_concerned else None)
        while session.reports and world.happens(world.delivery_rate(node)):
            message = session.reports.popleft()
            if isinstance(message, Record):
                self._store.offer(node, message)
            elif message is None:
                self._reports.pop(node, None)
            else:
                self._reports[node] = message

    def _situation(self, record: Record) -> arbiter.Situation:
        world = self._world
        mirror = record.mirror
        others = [node for node in sorted(self.sessions) if node not in (record.primary, mirror.peer)]
        target = world.move_target
        return arbiter.Situation(
            mirror=mirror,
            primary=record.primary,
            reports=self._reports,
            lost_for_ns={node: world.now_ns - since for node, since in self._lost_since_ns.items()},
            addresses=world.addresses,
            disk_failures=world.disk_failures(),
            unchanged_for_ns=world.now_ns - self._changed_ns,
            candidates=sorted(others, key=lambda node: node in mirror.former_peers),
            wanted_peer=mirror.peer if target == record.primary else target,
            wants_handover=bool(target) and target == mirror.peer,
            replace_after_ns=REPLACE_AFTER_NS,
            is_verification_due=mirror.verified_at < world.verify_since_seconds,
            restored_ns=self._store.restored_ns,
            wall_seconds=world.now_ns // NS_PER_SECOND,
        )
