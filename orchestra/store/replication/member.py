"""Member: one replica of the store, alone or in a Raft group. Each master opens one.

A write is answered when a majority has stored it and this member has applied it. This module assembles the
parts: the Raft core, the driver that does its I/O, the key-value state machine, the waiting requests, the
links to the peers, and the leader's services.

A "working leader" is a leader that has applied an entry of its own term, and so all earlier ones.
"""

import asyncio
import random
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from dataclasses import replace
from functools import lru_cache
from pathlib import Path
from types import TracebackType
from typing import Self

from orchestra.aio.backoff import Backoff
from orchestra.base.clock import Clock, SystemClock
from orchestra.base.log import get_logger
from orchestra.pb import raft_v1_pb2 as pb
from orchestra.store.kv.contract import StoreUnavailable
from orchestra.store.kv.local import LocalStore
from orchestra.store.mvcc.machine import CommandResult, KvStateMachine
from orchestra.store.mvcc.snapshot import snapshot
from orchestra.store.persistence.disk import Disk, SystemDisk
from orchestra.store.persistence.errors import StorageError
from orchestra.store.raft.membership import CAUGHT_UP_ENTRIES
from orchestra.store.raft.model import Configuration, Entry, SnapshotMetadata
from orchestra.store.replication.health import (
    GroupContact,
    MemberCondition,
    MemberStatus,
    catching_up_condition,
    slow_disk_condition,
)
from orchestra.store.replication.leader.election import MemberElection
from orchestra.store.replication.leader.housekeeping import RoleTracker
from orchestra.store.replication.leader.reconfiguration import Reconfiguration
from orchestra.store.replication.leader.service import LeaderService
from orchestra.store.replication.membership import (
    ChangeUnderWay,
    MemberInfo,
    MemberNotFound,
    Membership,
    UnhealthyCluster,
    decode_membership,
    encode_member,
)
from orchestra.store.replication.network.messages import LeaderRequest
from orchestra.store.replication.network.transport import MemberLinks, NoTransport, PeerTransport
from orchestra.store.replication.raft_loop.applier import EntryApplier
from orchestra.store.replication.raft_loop.driver import MemberRemoved, RaftDriver
from orchestra.store.replication.raft_loop.log_writer import DiskLatency
from orchestra.store.replication.raft_loop.snapshots import SnapshotTaker
from orchestra.store.replication.requests.proposals import ProposalQueue
from orchestra.store.replication.requests.replicated_log import ReplicatedLog
from orchestra.store.replication.settings import MemberSettings
from orchestra.store.replication.storage.bootstrap import Bootstrap
from orchestra.store.replication.storage.io_thread import IoThread, SystemIoThread
from orchestra.store.replication.storage.member_files import MemberFiles
from orchestra.store.replication.storage.recovery import restore_core
from orchestra.store.replication.tasks import MemberTasks

# `close` waits this long for another member to take over the leadership, and for pending writes.
CLOSE_SECONDS = 1.0
# The link to a removed member stays open for this many election timeouts, so that it learns of its removal.
_REMOVED_PEER_TIMEOUTS = 5

log = get_logger("cluster.member")


# Cached, because a follower looks up its leader's name after each batch of writes.
@lru_cache(16)
def _member_name(configuration: Configuration, member: int) -> str:
    return next((each.name for each in decode_membership(configuration) if each.id == member), "")


class Member:
    """A running member. Create it with `open`, and read and write through its `store`."""

    def __init__(
        self,
        files: MemberFiles,
        clock: Clock,
        settings: MemberSettings,
        transport: PeerTransport,
        rng: random.Random,
    ) -> None:
        """Assembles the member and starts its tasks. Only `open` calls this."""
        directory = files.directory
        self._files = files
        self._transport = transport
        self._rng = rng
        self._id = own_id = int(directory.identity.member_id, 16)
        # The address of this master's API. `MemberElection` writes it to the store when this member leads.
        self.api_address = ""
        # `open` waits for this in a cluster with one voter. It is set when this member becomes a working
        # leader. It is also set if the disk is full: that may prevent writes, but reads are still served.
        self._serving = asyncio.Event()
        self._closed = False
        self._time = asyncio.get_running_loop().time
        self.contact = GroupContact()
        # The master replaces this no-op with a function that feeds a watchdog thread. Each call shows that
        # the event loop is running. If a call is overdue, the thread tells the peers that this member is
        # alive, to prevent an election. The arguments are (term, leader's id), or (0, 0) to turn it off.
        self.report_on_time: Callable[[int, int], None] = lambda term, leader: None
        self._heartbeat_ticks = settings.heartbeat_ticks
        self._tick_count = 0
        self._tasks = MemberTasks(self._fail)

        tick_seconds = settings.tick_ms / 1000
        self.core = restore_core(directory, settings, rng)
        links = MemberLinks(
            own_id, transport, _REMOVED_PEER_TIMEOUTS * settings.election_ticks * tick_seconds
        )
        self._requests = ReplicatedLog(
            self.core,
            settings,
            rng,
            directory.machine.applied_index,
            self._answer_locally,
            self._renew_lease_locally,
            links.send,
        )
        self.store = LocalStore(directory.machine, self._requests)
        self._applier = EntryApplier(
            own_id,
            directory.machine,
            directory.snapshot_metadata,
            self.store,
            self._requests.proposals,
            lambda: self._role_tracker.lessor(),  # noqa: PLW0108 - the role tracker is set below
        )
        self._role_tracker = RoleTracker(
            self.core, self._applier, self._requests, self._tasks, clock, settings.retention, rng
        )
        self._driver = RaftDriver(
            directory,
            self.core,
            self._applier,
            self._requests,
            links,
            settings,
            files.log_io,
            events=self,
            watch=self._tasks.watch,
        )
        self._reconfiguration = Reconfiguration(self._driver, settings)
        self._leader_service = LeaderService(
            self.core,
            self._reconfiguration,
            lambda: self._role_tracker.housekeeping,
            self._requests.read_barrier,
            links.send,
            settings.propose_timeout_ms / 1000,
        )
        self.snapshots = SnapshotTaker(
            directory,
            settings,
            files.log_io,
            files.snapshot_io,
            self._driver.applied_state,
            lambda: self.core.durable,
        )
        self.election = MemberElection(self, self._tasks.watch, rng)
        self._tasks.start(self._driver.run())
        self._tasks.start(self.snapshots.run())
        transport.start(self._driver.receive, self._driver.on_link_lost, self._driver.on_link_restored)

    async def _answer_locally(self, request: pb.Ask) -> pb.Answer:
        return await self._leader_service.answer(request)

    def _renew_lease_locally(self, lease: int) -> Awaitable[int]:
        return self._leader_service.keep_alive(lease)

    @classmethod
    async def open(
        cls,
        data_dir: Path | str,
        name: str = "m1",
        *,
        clock: Clock | None = None,
        disk: Disk | None = None,
        start_io: Callable[[str], IoThread] = SystemIoThread,
        settings: MemberSettings | None = None,
        bootstrap: Bootstrap | None = None,
        transport: PeerTransport | None = None,
        rng: random.Random | None = None,
    ) -> Self:
        """Opens the data directory and starts the member.

        If this member is the only voter, it is ready to serve when this returns. `bootstrap` gives the
        identity and the initial members for a new data directory; None creates a cluster of one member.
        Raises: StorageError, which names the file and what to do.
        """
        settings = settings or MemberSettings()
        path = Path(data_dir)
        files = await MemberFiles.open(
            disk or SystemDisk(), path, name, settings.segment_bytes, bootstrap, start_io
        )
        member = cls(
            files, clock or SystemClock(), settings, transport or NoTransport(), rng or random.Random()
        )
        if member.is_alone:
            await member._wait_serving()
        directory = files.directory
        log.info(
            "opened the store",
            path=path,
            revision=member.machine.revision,
            keys=len(member.machine),
            snapshot=directory.snapshot_metadata.index,
            log=len(directory.entries),
        )
        # The core has copied the list of entries. `directory.entries` would keep them in memory forever.
        directory.entries.clear()
        return member

    async def _wait_serving(self) -> None:
        failure = self._tasks.failure
        serving = asyncio.ensure_future(self._serving.wait())
        try:
            await asyncio.wait((serving, failure), return_when=asyncio.FIRST_COMPLETED)
            if failure.done():
                raise failure.result()
        except BaseException:
            await self.close()
            raise
        finally:
            serving.cancel()

    async def failed(self) -> None:
        """Waits until the member fails. Raises: StorageError, MemberRemoved."""
        raise await asyncio.shield(self._tasks.failure)

    # This member and its group.

    @property
    def machine(self) -> KvStateMachine:
        """The store's state machine. Callers must not change it."""
        return self._applier.machine

    @property
    def name(self) -> str:
        """This member's name, as stored in its data directory."""
        return self._files.directory.identity.name

    @property
    def member_id(self) -> str:
        """This member's id, as 16 hexadecimal digits. It never changes."""
        return self._files.directory.identity.member_id

    @property
    def cluster_id(self) -> str:
        """The cluster's id, as 32 hexadecimal digits. It never changes."""
        return self._files.directory.identity.cluster_id

    @property
    def disk_bytes_written(self) -> int:
        """How many bytes this member has written to its disk since `open`."""
        return self._files.disk.bytes_written

    @property
    def term(self) -> int:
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
        return _member_name(self.core.configuration, leader)

    @property
    def leading_term(self) -> int:
        """The term that this member leads, once it has applied all earlier entries; else 0."""
        housekeeping = self._role_tracker.housekeeping
        return housekeeping.term if housekeeping is not None else 0

    @property
    def leader_changes(self) -> int:
        """How often this member has learned of a new leader since `open`."""
        return self._role_tracker.leader_changes

    @property
    def proposals(self) -> ProposalQueue:
        """This member's writes that are not applied yet. Callers must not change them."""
        return self._requests.proposals

    def membership(self) -> Membership:
        """The members of the cluster, as far as this member knows."""
        return decode_membership(
            self.core.configuration, committed=self.core.configuration_at(self.core.commit)
        )

    def active_member_ids(self) -> Sequence[int] | None:
        """On the leader, returns its own id and those of its healthy followers. Elsewhere it returns None.

        A follower is healthy if the leader has recently heard from it, and its disk accepts writes.
        """
        if self._role_tracker.housekeeping is None:
            return None
        return (self._id, *(each.node for each in self.core.progress() if each.is_healthy))

    def disk_condition(self) -> MemberCondition | None:
        """The problem of this member's disk, None if there is none."""
        return self._driver.writer.disk_condition()

    @property
    def disk_latency(self) -> DiskLatency:
        """How long the writes of the log take."""
        return self._driver.writer.latency

    def lagging_followers(self) -> Mapping[int, MemberCondition]:
        """Returns the responsive followers that have a slow disk or are far behind. Only the leader knows."""
        slow_disks = self._driver.leader_transferrer.slow_disks
        conditions: dict[int, MemberCondition] = {}
        for follower in self.core.progress():
            missing_entries = self.core.last_index - follower.match
            # The lag comes first, because `fleet` counts a master that only has a slow disk as healthy.
            if follower.is_healthy and missing_entries > CAUGHT_UP_ENTRIES:
                conditions[follower.node] = catching_up_condition(missing_entries)
            elif follower.is_healthy and follower.node in slow_disks:
                conditions[follower.node] = slow_disk_condition(slow_disks[follower.node])
        return conditions

    def status(self) -> MemberStatus:
        """The status that etcd's API reports."""
        core = self.core
        errors = [] if core.leader else ["etcdserver: no leader"]
        # The log's writer is blocked while it retries a write because the disk is full.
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
            # The size of the newest snapshot and the log after it.
            state_bytes=self._files.directory.snapshot_bytes + self.snapshots.log_bytes,
        )

    # Requests to the leader.

    async def propose_once(self, command: bytes) -> CommandResult:
        """Proposes a command as the leader. If the leader changes, it is not resent to the new one.

        `MemberElection` writes the leader key with it. Resent, that write could name a master that no longer
        leads.
        """
        return await self._requests.propose_once(command)

    async def lease_remaining(self, lease: int) -> int:
        """Asks the leader how many seconds a lease has left. Raises: LeaseNotFound, StoreUnavailable."""
        return await self._requests.lease_remaining(lease)

    async def add_member(self, name: str, peer_addresses: Sequence[str], learner: bool) -> MemberInfo:
        """Adds a member to the cluster, and returns it. Raises: MembershipRefused, StoreUnavailable."""
        id_ = self._rng.randrange(1, 1 << 63)
        info = pb.MemberInfo(id=id_, name=name, peer_addresses=peer_addresses)
        await self._requests.leader.ask(pb.Ask(member_add=pb.MemberAdd(member=info, learner=learner)))
        return MemberInfo(id_, name, tuple(peer_addresses), is_learner=learner, is_voter=not learner)

    async def remove_member(self, id: int) -> None:
        """Removes a member from the cluster. Raises: MembershipRefused, StoreUnavailable."""
        await self._requests.leader.ask(pb.Ask(member_remove=id))

    async def update_member(self, info: MemberInfo) -> None:
        """Replaces a member's name and addresses. Raises: MembershipRefused, StoreUnavailable."""
        await self._requests.leader.ask(pb.Ask(member_update=encode_member(info)))

    async def promote_member(self, id: int) -> None:
        """Makes a learner a voting member. Raises: MembershipRefused, StoreUnavailable."""
        await self._requests.leader.ask(pb.Ask(member_promote=id))

    async def move_leader(self, to: int = 0) -> None:
        """Transfers the leadership to member `to`. With 0, the leader chooses a follower that is up to date.

        Raises: CannotLead, StoreUnavailable.
        """
        await self._requests.leader.ask(pb.Ask(move_leader=to))

    def set_cold(self, cold: bool) -> None:
        """Sets whether this master is "cold": its informer caches are not yet filled for the controllers.

        A cold member waits longer to start a Raft election, so that a master that is ready tends to win.
        """
        self._driver.core.set_cold(cold)

    async def publish_addresses(self, api_address: str, etcd_address: str) -> None:
        """Writes this master's addresses to the membership, and retries until that is done.

        `etcd_address` is that of the master's etcd-compatible API, or "" if it serves none.
        Raises: StoreUnavailable when the member closes.
        """
        self.api_address = api_address
        self.election.notify()
        backoff = Backoff(initial_ms=100, limit_ms=2000, rng=self._rng)
        while True:
            stored = next((each for each in self.membership() if each.id == self._id), None)
            wanted = replace(
                stored or MemberInfo(self._id, self.name),
                name=self.name,
                api_address=api_address,
                etcd_address=etcd_address,
                # This records that the member has run, and so may have voted. A master of this name then
                # refuses to start with an empty data directory, because it could vote twice in one term.
                started=True,
            )
            if stored == wanted:
                return
            try:
                await self.update_member(wanted)
            except (StoreUnavailable, ChangeUnderWay, MemberNotFound, UnhealthyCluster) as error:
                # This raises, and so ends the retries, if the member is closing.
                self._requests.proposals.check_open()
                log.debug("could not publish this member's addresses", why=error)
                await asyncio.sleep(backoff.next_ms() / 1000)

    async def snapshot_chunks(self) -> AsyncIterator[bytes]:
        """Yields a backup that includes every write answered before the call. Raises: StoreUnavailable."""
        # Imported here, because it needs `zipfile` and three libraries for compression.
        from orchestra.store.replication.backups.backup import backup_parts

        await self._requests.read_barrier()
        metadata, machine = self._driver.applied_state()
        for part in backup_parts(self._files.directory.identity, metadata, snapshot(machine)):
            yield part
            await asyncio.sleep(0)

    # The driver's callbacks: the protocol DriverEvents.

    def on_state_changed(self) -> None:
        """Reacts when the role, term, leader, configuration or state of the disk may have changed."""
        if self._driver.writer.is_blocked:
            # The disk is full, but this member can still serve reads.
            self._serving.set()
        has_term_role_or_leader_changed = self._role_tracker.update()
        if has_term_role_or_leader_changed:
            self.report_on_time(self.core.term, self.core.leader)
            # Wake the membership changes that are waiting, which fail if this member no longer leads.
            self._reconfiguration.notify()
            self.election.update()

    def on_applied(self, entries: Sequence[Entry]) -> None:
        """Wakes the tasks that wait for applied entries, and starts a compaction or a snapshot if due."""
        has_become_working_leader = self._role_tracker.start_housekeeping_if_due()
        if has_become_working_leader:
            self._serving.set()
            # Wake the task that writes the leader key.
            self.election.notify()
        if self.contact.problem:
            self._update_contact()
        self._reconfiguration.notify()
        self.election.update()
        if self._role_tracker.housekeeping is not None:
            self._role_tracker.housekeeping.compact()
        self.snapshots.schedule_if_due(self.machine.applied_index)

    def on_log_persisted(self) -> None:
        """Tells the SnapshotTaker that more entries of the Raft log may be on disk."""
        self.snapshots.on_log_persisted()

    def on_tick(self) -> None:
        """Reports at each heartbeat interval that the event loop is on time, and updates `contact`."""
        if self._tick_count % self._heartbeat_ticks == 0:
            self.report_on_time(self.core.term, self.core.leader)
        self._tick_count += 1
        self._update_contact()

    def _update_contact(self) -> None:
        has_leader = bool(self.core.leader) and self._applier.applied_term == self.core.term
        self.contact.update(
            self._time(), has_leader=has_leader, behind_since=self._requests.reads.behind_since
        )

    def on_snapshot_installed(self, metadata: SnapshotMetadata) -> None:
        """Reacts when a snapshot from the leader has replaced the machine."""
        self.snapshots.on_snapshot_installed(metadata.index)
        self.election.update()

    def on_leader_request(self, ask: LeaderRequest) -> None:
        """Passes on another member's request that only the leader can answer."""
        self._leader_service.handle_request(ask)

    # Stopping.

    def _fail(self, error: BaseException) -> None:
        expected = isinstance(error, StorageError | MemberRemoved)
        log.error("the member has failed", cause=None if expected else error, why=error)
        reason = f"the store has failed: {error}"
        self._driver.stop()
        self.report_on_time(0, 0)
        self._leader_service.stop()
        self._requests.fail(reason)
        self.store.fail(reason)
        self.election.fail(reason)

    async def close(self) -> None:
        """Transfers leadership, finishes pending writes and stops. Safe to call twice."""
        if self._closed:
            return
        self._closed = True
        try:
            if not self._tasks.failure.done():
                await self._finish_writes()
        finally:
            await self._stop()

    async def _finish_writes(self) -> None:
        proposals = self._requests.proposals
        try:
            async with asyncio.timeout(None if self.is_alone else CLOSE_SECONDS):
                if self._role_tracker.housekeeping is not None:
                    # Writes the remaining time of the leases to the log, for the next leader.
                    await self._role_tracker.housekeeping.lessor.checkpoint()
                proposals.close("the store is stopping")
                if self._role_tracker.housekeeping is not None and not self.is_alone:
                    await self._reconfiguration.step_down()
                await proposals.wait_until_empty()
        except StoreUnavailable as error:
            log.info("could not write the remaining time of leases", why=error)
        except TimeoutError:
            log.info("stopped with writes pending: no majority of masters answers")

    async def _stop(self) -> None:
        reason = "the store has stopped"
        self._driver.stop()
        self.report_on_time(0, 0)
        self.snapshots.stop()
        self._role_tracker.stop()
        self._requests.leader.fail(reason)
        await self._leader_service.close()
        await self.election.close(reason)
        await self._tasks.wait()
        self._requests.fail(reason)
        self.store.fail(reason)
        await self._transport.close()
        await self._files.close(cleanup=self._driver.abort_snapshot)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self.close()
