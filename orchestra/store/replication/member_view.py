"""What can be read of a running member: its identity, its leader, its fellows and their problems."""

from collections.abc import Mapping, Sequence
from functools import lru_cache

from orchestra.store.mvcc.machine import Machine
from orchestra.store.raft.core import RaftCore
from orchestra.store.raft.membership import CAUGHT_UP_ENTRIES
from orchestra.store.raft.model import Configuration
from orchestra.store.replication.disk_pace import DiskPace
from orchestra.store.replication.health import Condition, catching_up, slow_disk
from orchestra.store.replication.membership import Membership, decode
from orchestra.store.replication.raft_loop.applier import Applier
from orchestra.store.replication.raft_loop.driver import Driver
from orchestra.store.replication.raft_loop.snapshots import SnapshotTaker
from orchestra.store.replication.role import RoleTracker
from orchestra.store.replication.status import MemberStatus
from orchestra.store.replication.storage.member_files import MemberFiles


# A follower asks after each batch of writes.
@lru_cache(16)
def _name_in(configuration: Configuration, member: int) -> str:
    return next((each.name for each in decode(configuration) if each.id == member), "")


class MemberView:
    """Base class of Member."""

    core: RaftCore
    snapshots: SnapshotTaker
    _id: int
    _applier: Applier
    _driver: Driver
    _files: MemberFiles
    _role: RoleTracker

    @property
    def machine(self) -> Machine:
        """The store's state machine. Read only."""
        return self._applier.machine

    @property
    def name(self) -> str:
        """The name in the data directory."""
        return self._files.directory.identity.name

    @property
    def member_id(self) -> str:
        """16 hexadecimal digits. Never changes."""
        return self._files.directory.identity.member_id

    @property
    def cluster_id(self) -> str:
        """32 hexadecimal digits, the same for all members. Never changes."""
        return self._files.directory.identity.cluster_id

    @property
    def disk_bytes_written(self) -> int:
        """Since `open`."""
        return self._files.disk.bytes_written

    @property
    def term(self) -> int:
        """Raft's term."""
        return self.core.term

    @property
    def is_alone(self) -> bool:
        """Whether this is the only voting member."""
        return self.core.configuration.all_voters == {self._id}

    @property
    def leader(self) -> int:
        """The id of the leader, 0 if this member knows of none."""
        return self.core.leader

    @property
    def leader_name(self) -> str:
        """The name of the leader, "" if this member knows of none."""
        leader = self.core.leader
        if leader == self._id:
            return self.name
        return _name_in(self.core.configuration, leader)

    @property
    def leading_term(self) -> int:
        """The term that this member leads, once it has applied all earlier entries; else 0."""
        housekeeping = self._role.housekeeping
        return housekeeping.term if housekeeping is not None else 0

    def membership(self) -> Membership:
        """The members of the cluster, as far as this member knows."""
        return decode(self.core.configuration, committed=self.core.configuration_at(self.core.commit))

    def active(self) -> Sequence[int] | None:
        """The leader, and those it has heard from lately whose disks work; None on any other member."""
        if self._role.housekeeping is None:
            return None
        return (self._id, *(each.node for each in self.core.progress() if each.active))

    def condition(self) -> Condition | None:
        """The problem of this member's disk, None if there is none."""
        return self._driver.writer.condition()

    @property
    def disk_pace(self) -> DiskPace:
        """How long the writes of the log take."""
        return self._driver.writer.pace

    def lagging(self) -> Mapping[int, Condition]:
        """The active followers that have a slow disk or are far behind; empty unless this member leads."""
        last = self.core.last_index
        slow = self._driver.leadership.slow_disks
        return {
            each.node: slow_disk(slow[each.node]) if each.node in slow else catching_up(last - each.match)
            for each in self.core.progress()
            if each.active and (each.node in slow or last - each.match > CAUGHT_UP_ENTRIES)
        }

    def status(self) -> MemberStatus:
        """The status that etcd's API reports."""
        core = self.core
        errors = [] if core.leader else ["etcdserver: no leader"]
        if self._driver.writer.is_blocked:
            errors.append("no space left on the disk of the log")
        return MemberStatus(
            id=self._id,
            cluster=int(self.cluster_id[:16], 16),
            name=self.name,
            term=core.term,
            leader=core.leader,
            role=core.role,
            raft_index=core.commit,
            applied_index=self.machine.applied_index,
            is_learner=self._id in core.configuration.learners,
            errors=tuple(errors),
            state_bytes=self._files.directory.snapshot_bytes + self.snapshots.log_bytes,
        )
