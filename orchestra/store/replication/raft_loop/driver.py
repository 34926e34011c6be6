"""The Raft loop of a member: it does all I/O for the Raft algorithm.

The driver gives messages, ticks and proposals to the core, and gets back a `Ready`: a batch of entries to
persist, messages to send, and committed entries to apply.

While a write to disk takes long, a second "interim" task does all the work that needs no disk: heartbeats,
reads, replication, and applying entries that a majority has stored already. So this member's slow disk delays
a commit only if the other members cannot form a majority without it.
"""

import asyncio
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Any, Protocol, TypeVar

from orchestra.aio.time_slicing import yield_if_due
from orchestra.base.errors import OrchestraError
from orchestra.base.log import get_logger
from orchestra.store.mvcc.machine import KvStateMachine
from orchestra.store.mvcc.snapshot import snapshot
from orchestra.store.persistence.errors import DiskFull
from orchestra.store.raft.core import RaftCore
from orchestra.store.raft.model import Configuration, Entry, EntryKind, RaftRole, Ready, SnapshotMetadata
from orchestra.store.replication.network.messages import (
    Busy,
    LatencyEcho,
    LatencyProbe,
    LeaderRequest,
    LeaderResponse,
    PeerMessage,
    Propose,
    ProposeRefused,
)
from orchestra.store.replication.network.transport import MemberLinks
from orchestra.store.replication.raft_loop.applier import SLICE_ENTRIES, EntryApplier
from orchestra.store.replication.raft_loop.leader_transfer import LeaderTransferrer
from orchestra.store.replication.raft_loop.log_writer import LogWriter
from orchestra.store.replication.raft_loop.snapshots import LogTrimmer, SnapshotReceiver
from orchestra.store.replication.requests.proposals import ProposalForwarder
from orchestra.store.replication.requests.replicated_log import ReplicatedLog
from orchestra.store.replication.settings import MemberSettings
from orchestra.store.replication.storage.datadir import DataDirectory
from orchestra.store.replication.storage.io_thread import IoThread

# The most received messages that wait for the loop.
INBOX_MAX = 16384
# The interim task starts when a write to disk has taken this long. During a shorter write the input just
# waits, so that all of it shares the next write.
INTERIM_SECONDS = 0.01

T = TypeVar("T")
log = get_logger("cluster.driver")


class Ticker:
    """Raft's clock: at each tick it sets `due` and calls `wake`.

    A pause of the process causes one tick, not several. That tick is postponed by one interval, so that the
    messages that arrived during the pause are read before an election timeout can expire.
    """

    def __init__(self, interval_seconds: float, wake: Callable[[], None]) -> None:
        # Whether a tick waits to be processed. The driver resets it.
        self.due = False
        # How long after its scheduled time the timer last fired.
        self.late_seconds = 0.0
        self._interval_seconds = interval_seconds
        self._wake = wake
        self._loop = asyncio.get_running_loop()
        # None while the ticks are disabled.
        self._timer: asyncio.Handle | None = None
        # When the timer is due. If this process is paused until then while it sets the timer, uvloop returns
        # a plain Handle, which does not know its time.
        self._due_at = 0.0
        # Whether the last tick was skipped for being late. Two in a row are never skipped.
        self._skipped = False
        self._stopped = False

    def set_enabled(self, enabled: bool) -> None:
        """Starts or suspends the ticks."""
        if self._stopped or enabled == (self._timer is not None):
            return
        if enabled:
            self._arm()
        else:
            self._cancel_timer()

    def _arm(self) -> None:
        self._due_at = self._loop.time() + self._interval_seconds
        self._timer = self._loop.call_at(self._due_at, self._fire)

    def _fire(self) -> None:
        self.late_seconds = self._loop.time() - self._due_at
        self._skipped = self.late_seconds > self._interval_seconds and not self._skipped
        if not self._skipped:
            self.due = True
            self._wake()
        self._arm()

    def _cancel_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def stop(self) -> None:
        """Stops the ticks permanently."""
        self._stopped = True
        self._cancel_timer()


class MemberRemoved(OrchestraError):
    """The member was removed from the cluster."""


class DriverEvents(Protocol):
    """The callbacks through which the driver notifies its Member. They must not block."""

    def on_state_changed(self) -> None:
        """The role, term, leader or configuration may have changed, or whether the disk is full."""
        ...

    def on_applied(self, entries: Sequence[Entry]) -> None:
        """The machine has applied these entries."""
        ...

    def on_log_persisted(self) -> None:
        """More of the log may be durable."""
        ...

    def on_tick(self) -> None:
        """A tick has passed. The only member of a cluster has no ticks."""
        ...

    def on_snapshot_installed(self, metadata: SnapshotMetadata) -> None:
        """A snapshot from the leader has replaced the machine."""
        ...

    def on_leader_request(self, ask: LeaderRequest) -> None:
        """Another member has sent a request that only the leader can answer."""
        ...


class RaftDriver:
    """The loop around a RaftCore. One task runs `run`; the other methods may be called at any time."""

    def __init__(
        self,
        directory: DataDirectory,
        core: RaftCore,
        applier: EntryApplier,
        requests: ReplicatedLog,
        links: MemberLinks,
        settings: MemberSettings,
        log_io: IoThread,
        events: DriverEvents,
        watch: Callable[[asyncio.Task[None]], None],
    ) -> None:
        """`log_io` is the thread that writes the log to disk.

        `watch` gets each task that the driver starts, and handles the task's failure.
        """
        self._watch = watch
        # The interim task, while a slow write is in progress. Setting this to None makes the task end.
        self._interim_task: asyncio.Task[None] | None = None
        self.core = core
        self._directory = directory
        self._applier = applier
        self._requests = requests
        self._proposals = requests.proposals
        self._reads = requests.reads
        self._wakeup = requests.wakeup
        self._links = links
        self._resend_seconds = settings.resend_ms / 1000
        self._events = events
        self._loop = asyncio.get_running_loop()
        self.writer = LogWriter(
            core, directory.journal, log_io, self._proposals, settings.retry_full_ms, events.on_state_changed
        )
        self._forwarder = ProposalForwarder(core, self._proposals, links.send, lambda: applier.applied_term)
        self._snapshot_receiver = SnapshotReceiver(directory, log_io)
        self.leader_transferrer = LeaderTransferrer(core, links, self.writer)
        self._trimmer = LogTrimmer(applier.machine.applied_index, settings)
        self._ticker = Ticker(settings.tick_ms / 1000, self._wakeup.wake)
        # The received messages, and the calls on the core, that wait for the next iteration of the loop.
        self._inbox: list[PeerMessage] = []
        self._calls: list[Callable[[], None]] = []
        # The handler for each type of message that is not Raft's own. All others go to `core.step`.
        self._handlers: Mapping[type, Callable[[Any], None]] = {
            Propose: self._forwarder.handle_propose,
            ProposeRefused: lambda refused: self._proposals.resend_soon(refused.sequences, self._loop.time()),
            LeaderRequest: events.on_leader_request,
            Busy: lambda busy: core.report_busy(busy.frm, busy.term),
            LeaderResponse: lambda message: requests.leader.handle_response(message.answer),
        }
        self._stopping = False
        # Whether this member has applied a configuration that includes it. Until then, a configuration that
        # lacks it is not a removal, but dates from before it was added. The snapshot's index is 0 if there is
        # no snapshot.
        self._has_joined = (
            directory.snapshot_metadata.index > 0
            and core.node in directory.snapshot_metadata.configuration.all_members
        )

    async def run(self) -> None:
        """Runs the loop until `stop`. Raises: StorageError, MemberRemoved."""
        core = self.core
        links = self._links
        has_replayed_log = False
        self._process_input()
        while not self._stopping:
            while (ready := core.ready()) is not None:
                links.send(ready.send_now)
                if not (ready.entries or ready.hard_state or ready.chunks):
                    await self._finish(ready)
                elif await self._persist(ready):
                    # The interim task may have done part of `ready`. `current_ready` is the rest of it.
                    await self._finish(core.current_ready)
                    self._events.on_log_persisted()
                if self._stopping:
                    break
                self._process_input()
            else:
                if not has_replayed_log:
                    # The log has just been replayed after startup. A sole voter starts its election only now,
                    # because an election writes to disk. On a full disk, an earlier election would block the
                    # replay, and with it all reads.
                    has_replayed_log = True
                    if core.configuration.all_voters == {core.node}:
                        core.campaign()
                        continue
                await self._wakeup.wait()
                self._process_input()

    def stop(self) -> None:
        """Ends `run` soon."""
        self._stopping = True
        self.writer.stop()
        self._requests.batcher.end_wait()
        self._ticker.stop()
        self._wakeup.wake()

    def abort_snapshot(self) -> None:
        """Removes a partly received snapshot. It blocks; call it after `run` has returned."""
        self._snapshot_receiver.abort()

    # Messages, ticks and calls.

    def receive(self, messages: Sequence[PeerMessage]) -> None:
        """Queues messages from the transport. Those beyond INBOX_MAX are dropped; their senders retry."""
        for message in messages:
            # Latency probes bypass the inbox, where they would also measure the wait for the disk.
            if type(message) is LatencyProbe:
                self.leader_transferrer.handle_probe(message)
            elif type(message) is LatencyEcho:
                self.leader_transferrer.handle_echo(message)
            elif len(self._inbox) < INBOX_MAX:
                self._inbox.append(message)
        self._wakeup.wake()

    def on_link_lost(self, peer: int) -> None:
        """Handles the closing of the connection to or from a peer, in the next iteration of the loop."""
        self._calls.append(partial(self._handle_link_lost, peer))
        self._wakeup.wake()

    def _handle_link_lost(self, peer: int) -> None:
        self.core.report_disconnected(peer)
        self.core.report_unreachable(peer)

    def on_link_restored(self, peer: int) -> None:
        """Resends the messages that may have been lost, once the connection to a peer is open again."""
        self._calls.append(partial(self._handle_link_restored, peer))
        self._wakeup.wake()

    def _handle_link_restored(self, peer: int) -> None:
        self.core.report_reachable(peer)
        if peer == self.core.leader:
            self._forwarder.resend(older_than=self._loop.time())
            # Setting the leader, even the same one, resends the requests that wait for its answer.
            self._requests.leader.set_leader(peer)

    async def call_core(self, function: Callable[[RaftCore], T]) -> T:
        """Calls `function` with the core between two iterations of the loop, and returns its result.

        An OrchestraError is raised to the caller. Any other exception ends the loop, and so fails the member.
        """
        done: asyncio.Future[T] = self._loop.create_future()

        def call() -> None:
            if done.done():
                return
            try:
                done.set_result(function(self.core))
            except OrchestraError as error:
                done.set_exception(error)

        self._calls.append(call)
        self._wakeup.wake()
        return await done

    def _process_input(self) -> None:
        """Passes the queued messages, tick, calls, proposals and reads to the core."""
        # Messages come before the tick: after a pause, the leader's heartbeat may be among them.
        inbox, self._inbox = self._inbox, []
        handlers = self._handlers
        step = self.core.step
        for message in inbox:
            handlers.get(type(message), step)(message)
        if self._ticker.due:
            self._ticker.due = False
            self._tick()
        if self._calls:
            calls, self._calls = self._calls, []
            for call in calls:
                call()
        core = self.core
        self._links.set_configuration(core.configuration)
        self._events.on_state_changed()
        # The only member of a cluster needs no ticks for heartbeats or elections. But the connection to a
        # removed member stays open for a while, and it is `_links.tick()` that finally closes it.
        is_alone = core.role is RaftRole.LEADER and not (core.has_followers or self._links.has_removed_peers)
        self._ticker.set_enabled(not is_alone)
        if self._proposals.unsent_count:
            self._send_proposals()
        if self._reads.needs_request:
            self._reads.send_request(core)

    def _tick(self) -> None:
        self.core.set_stalled(self.writer.is_stalled)
        self.core.tick()
        self._links.tick()
        self._reads.resend_if_due(self.core)
        self._forwarder.resend(older_than=self._loop.time() - self._resend_seconds)
        self.leader_transferrer.tick(self._ticker.late_seconds)
        self._events.on_tick()

    def _send_proposals(self) -> None:
        proposals = self._proposals
        batcher = self._requests.batcher
        if self.core.role is not RaftRole.LEADER:
            # A follower forwards at once, because the leader does the batching.
            batcher.end_wait()
        elif batcher.should_wait(proposals.unsent_count, len(proposals), proposals.waiting_bytes):
            return
        self._forwarder.send_unsent()

    # Processing a Ready.

    async def _persist(self, ready: Ready) -> bool:
        """Makes a Ready durable.

        Returns False if its entries were discarded because the disk is full, or if the member is stopping.
        """
        timer = self._loop.call_later(INTERIM_SECONDS, self._begin_interim)
        try:
            if ready.chunks:
                ready = await self._receive_snapshot(ready)
            # Installing a snapshot has already written the hard state.
            if ready.entries or (ready.install is None and ready.hard_state is not None):
                return await self.writer.write(ready)
            return True
        finally:
            timer.cancel()
            interim, self._interim_task = self._interim_task, None
            if interim is not None:
                self._wakeup.wake()
                await interim

    def _begin_interim(self) -> None:
        if self.core.allows_interim_ready:
            self._interim_task = self._loop.create_task(self._run_interim())
            self._watch(self._interim_task)

    async def _run_interim(self) -> None:
        """Does the work that needs no disk, until the write in progress has ended."""
        while self._interim_task is not None and not self._stopping:
            self._process_input()
            if (ready := self.core.interim_ready()) is None:
                await self._wakeup.wait()
            else:
                self._links.send(ready.send_now)
                await self._finish(ready)

    async def _finish(self, ready: Ready) -> None:
        """Does the part of a Ready that follows its write to disk."""
        self._links.send(ready.send_after_sync)
        self._requests.batcher.record_callers(len(self._proposals))
        await self._apply(ready)
        self.core.advance(ready)
        self._after_advance(ready)

    async def _receive_snapshot(self, ready: Ready) -> Ready:
        """Writes chunks of the leader's snapshot, and installs the snapshot once it is complete.

        Returns the Ready to continue with, which is a different one if the disk was too full.
        """
        try:
            await self._snapshot_receiver.write_chunks(ready.chunks)
            if ready.install is None:
                return ready
            machine = await self._snapshot_receiver.install(
                ready.install, ready.hard_state, self._applier.machine
            )
        except DiskFull as error:
            log.warning("the disk is too full for the leader's snapshot: it will be sent again", why=error)
            await self._snapshot_receiver.discard()
            return self.core.abandon_incoming_snapshot()
        old = self._applier.machine
        self._applier.replace_machine(machine, ready.install)
        self._trimmer.reset(ready.install.index)
        self._has_joined = self._has_joined or self.core.node in ready.install.configuration.all_members
        self._reads.set_applied_index(ready.install.index)
        self._events.on_snapshot_installed(ready.install)
        # Frees the old machine piece by piece, because freeing it at once would block the event loop.
        for _ in old.dismantle():
            await yield_if_due()
        return ready

    async def _apply(self, ready: Ready) -> None:
        entries = ready.committed
        if not entries:
            return
        machine = self._applier.machine
        position = 0
        while position < len(entries):
            if position:
                await asyncio.sleep(0)
            # The applier may stop before the end of the slice. `applied_index` shows how far it got.
            self._applier.apply_slice(entries[position : position + SLICE_ENTRIES])
            self._reads.set_applied_index(machine.applied_index)
            position = machine.applied_index + 1 - entries[0].index
        self._trimmer.record_applied(entries)
        self._events.on_applied(entries)
        if entries[-1].index < self.core.commit:
            # Another Ready follows at once, as when a member catches up. Other tasks get to run in between.
            await asyncio.sleep(0)

    def _after_advance(self, ready: Ready) -> None:
        """Answers reads, provides snapshots for followers, and drops old entries from memory."""
        if ready.reads:
            self._reads.handle_answers(ready.reads, self._applier.machine.applied_index)
        for node in ready.snapshots_wanted:
            metadata, machine = self.applied_state()
            self.core.offer_snapshot(node, metadata, snapshot(machine))
        if ready.committed:
            for entry in ready.committed:
                if entry.kind is EntryKind.CONFIGURATION:
                    self._raise_if_removed(self.core.configuration_at(entry.index))
            trim_to = self._trimmer.next_trim_index(self._lowest_match(), self._catch_up_state)
            if trim_to:
                self.core.compact(trim_to)

    def _lowest_match(self) -> int | None:
        """Returns the index of the last entry that all followers have, or None in a cluster of one."""
        core = self.core
        if core.configuration.all_members == {core.node}:
            return None
        # `progress()` is empty unless this member is the leader.
        return min((each.match for each in core.progress()), default=core.applied)

    def _catch_up_state(self) -> tuple[int, int]:
        """Returns the index of the last entry that all healthy followers have, and the snapshot's size.

        The trimmer keeps the entries that such a follower lacks, but no more bytes of them than the newest
        snapshot on disk has: beyond that, it is cheaper to send a snapshot.
        """
        matches = [each.match for each in self.core.progress() if each.is_healthy]
        return min(matches, default=self.core.applied), self._directory.snapshot_bytes

    def _raise_if_removed(self, configuration: Configuration) -> None:
        if self.core.node in configuration.all_members:
            self._has_joined = True
        elif self._has_joined:
            raise MemberRemoved(
                f"member {self._directory.identity.name!r} has been removed from the cluster. To add it "
                f"again, move {self._directory.path} away and add it as a new member"
            )

    def applied_state(self) -> tuple[SnapshotMetadata, KvStateMachine]:
        """Returns the metadata and the machine for a snapshot at the last applied entry."""
        machine = self._applier.machine
        index = machine.applied_index
        return SnapshotMetadata(index, self._applier.applied_term, self.core.configuration_at(index)), machine
