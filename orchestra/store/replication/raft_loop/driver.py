"""The loop that moves entries through a member: persist, sync, send, apply, advance.

While a write takes long, a second task does all that needs no disk: heartbeats, reads, replication, and
applying what the others have committed. So a slow disk delays only the writes that it is needed for.
"""

import asyncio
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Any, Protocol, TypeVar

from orchestra.aio.time_slicing import yield_if_due
from orchestra.base.errors import OrchestraError
from orchestra.base.log import get_logger
from orchestra.store.mvcc.machine import Machine
from orchestra.store.mvcc.snapshot import snapshot
from orchestra.store.persistence.errors import DiskFull
from orchestra.store.raft.core import RaftCore
from orchestra.store.raft.model import Configuration, Entry, EntryKind, RaftRole, Ready, SnapshotMark
from orchestra.store.replication.network.messages import (
    Answer,
    Ask,
    Busy,
    Echo,
    PeerMessage,
    Probe,
    Propose,
    ProposeRefused,
)
from orchestra.store.replication.network.transport import Links
from orchestra.store.replication.raft_loop.applier import SLICE_ENTRIES, Applier
from orchestra.store.replication.raft_loop.leader_transfer import Leadership
from orchestra.store.replication.raft_loop.log_writer import LogWriter
from orchestra.store.replication.raft_loop.snapshots import IncomingSnapshot, Trimming
from orchestra.store.replication.requests.proposals import Forwarding
from orchestra.store.replication.requests.replicated_log import ReplicatedLog
from orchestra.store.replication.settings import MemberSettings
from orchestra.store.replication.storage.datadir import DataDirectory
from orchestra.store.replication.storage.io_thread import IoThread

INBOX_MAX = 16384
# The loop just waits for a write that ends sooner: what arrives meanwhile then shares the next one.
INTERIM_SECONDS = 0.01

T = TypeVar("T")
log = get_logger("cluster.driver")


class Ticking:
    """Raft's clock: sets `due` at each tick, by the event loop's time.

    After a pause of the process there is one tick, not several, and it comes late: the messages that have
    arrived are read first.
    """

    def __init__(self, seconds: float, wake: Callable[[], None]) -> None:
        self.due = False
        # How long after its time the last tick came.
        self.late_seconds = 0.0
        self._seconds = seconds
        self._wake = wake
        self._loop = asyncio.get_running_loop()
        self._timer: asyncio.TimerHandle | None = None
        self._skipped = False
        self._stopped = False

    def run(self, wanted: bool) -> None:
        """Starts or stops the ticks: the only member of a cluster needs none."""
        if self._stopped or wanted == (self._timer is not None):
            return
        if wanted:
            self._arm()
        else:
            self.stop_timer()

    def _arm(self) -> None:
        self._timer = self._loop.call_at(self._loop.time() + self._seconds, self._fire)

    def _fire(self) -> None:
        assert self._timer is not None
        self.late_seconds = self._loop.time() - self._timer.when()
        self._skipped = self.late_seconds > self._seconds and not self._skipped
        if not self._skipped:
            self.due = True
            self._wake()
        self._arm()

    def stop_timer(self) -> None:
        """Stops the ticks until `run`."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def stop(self) -> None:
        """Stops the ticks for good."""
        self._stopped = True
        self.stop_timer()


class MemberRemoved(OrchestraError):
    """The member was removed from the cluster."""


class DriverEvents(Protocol):
    """What the driver calls, synchronously."""

    def updated(self) -> None:
        """Role, term, leader or configuration may have changed, or whether the log can be written."""
        ...

    def applied(self, entries: Sequence[Entry]) -> None:
        """The machine has applied these entries."""
        ...

    def written(self) -> None:
        """More of the log may be durable."""
        ...

    def ticked(self) -> None:
        """A tick has passed. The only member of a cluster has no ticks."""
        ...

    def installed(self, mark: SnapshotMark) -> None:
        """A snapshot from the leader has replaced the machine."""
        ...

    def asked(self, ask: Ask) -> None:
        """Another member sends a request to the leader."""
        ...


class Driver:
    """Runs `run` in one task. All other methods may be called at any time."""

    def __init__(
        self,
        directory: DataDirectory,
        core: RaftCore,
        applier: Applier,
        requests: ReplicatedLog,
        links: Links,
        settings: MemberSettings,
        log_io: IoThread,
        events: DriverEvents,
        watch: Callable[[asyncio.Task[None]], None],
    ) -> None:
        """Creates the driver. `watch` is given its further tasks, to notice if one fails."""
        self._watch = watch
        self._interim: asyncio.Task[None] | None = None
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
            core, directory.journal, log_io, self._proposals, settings.retry_full_ms, events.updated
        )
        self._forwarding = Forwarding(core, self._proposals, links.send, lambda: applier.term)
        self._incoming = IncomingSnapshot(directory, log_io)
        self.leadership = Leadership(core, links, self.writer)
        self._trimming = Trimming(applier.machine.applied_index, settings)
        self._ticking = Ticking(settings.tick_ms / 1000, self._wakeup.wake)
        self._inbox: list[PeerMessage] = []
        self._calls: list[Callable[[], None]] = []
        # All other messages are Raft's own.
        self._handlers: Mapping[type, Callable[[Any], None]] = {
            Propose: self._forwarding.take,
            ProposeRefused: lambda refused: self._proposals.busy(refused.sequences, self._loop.time()),
            Ask: events.asked,
            Busy: lambda busy: core.report_busy(busy.frm, busy.term),
            Answer: lambda message: requests.leader.answered(message.answer),
        }
        self._stopping = False
        # Whether the log has had a configuration with this member: a new one may not have received it yet.
        self._belonged = directory.mark.index > 0 and core.node in directory.mark.configuration.all_members

    async def run(self) -> None:
        """Until `stop`. Raises: StorageError, MemberRemoved."""
        core = self.core
        links = self._links
        restored = False
        self._take_in()
        while not self._stopping:
            while (ready := core.ready()) is not None:
                links.send(ready.send_now)
                if not (ready.entries or ready.hard_state or ready.chunks):
                    await self._finish(ready)
                elif await self._persist(ready):
                    await self._finish(core.current_ready)
                    self._events.written()
                if self._stopping:
                    break
                self._take_in()
            else:
                if not restored:
                    # All committed entries are applied, which works on a full disk too.
                    restored = True
                    if core.configuration.all_voters == {core.node}:
                        core.campaign()
                        continue
                await self._wakeup.wait()
                self._take_in()

    def stop(self) -> None:
        """Ends `run` soon."""
        self._stopping = True
        self.writer.stop()
        self._requests.batching.end()
        self._ticking.stop()
        self._wakeup.wake()

    def abort(self) -> None:
        """Removes a half received snapshot. Blocks; call it after `run` has returned."""
        self._incoming.abort()

    # Messages, ticks and calls.

    def receive(self, messages: Sequence[PeerMessage]) -> None:
        """Takes messages from the transport. Bound: INBOX_MAX; more are dropped, and Raft sends
        them again.
        """
        for message in messages:
            # Probes measure the network. In the inbox they would wait for the disk.
            if type(message) is Probe:
                self.leadership.probed(message)
            elif type(message) is Echo:
                self.leadership.echoed(message)
            elif len(self._inbox) < INBOX_MAX:
                self._inbox.append(message)
        self._wakeup.wake()

    def lost(self, peer: int) -> None:
        """The link to or from a peer has closed."""
        self._calls.append(partial(self._lost, peer))
        self._wakeup.wake()

    def _lost(self, peer: int) -> None:
        self.core.report_disconnected(peer)
        self.core.report_unreachable(peer)

    def restored(self, peer: int) -> None:
        """The link is open again: sends again what may have been lost with it."""
        self._calls.append(partial(self._restored, peer))
        self._wakeup.wake()

    def _restored(self, peer: int) -> None:
        self.core.report_reachable(peer)
        if peer == self.core.leader:
            self._forwarding.resend(self._loop.time())
            self._requests.leader.leader_is(peer)

    async def request(self, do: Callable[[RaftCore], T]) -> T:
        """Calls a function with the core, between two steps of the loop. Raises: whatever it raises."""
        done: asyncio.Future[T] = self._loop.create_future()

        def call() -> None:
            if done.done():
                return
            try:
                done.set_result(do(self.core))
            except OrchestraError as error:
                done.set_exception(error)

        self._calls.append(call)
        self._wakeup.wake()
        return await done

    def _take_in(self) -> None:
        # Messages before the tick: after a pause, the leader's heartbeat may be among them.
        inbox, self._inbox = self._inbox, []
        handlers = self._handlers
        step = self.core.step
        for message in inbox:
            handlers.get(type(message), step)(message)
        if self._ticking.due:
            self._ticking.due = False
            self._tick()
        if self._calls:
            calls, self._calls = self._calls, []
            for call in calls:
                call()
        core = self.core
        self._links.follow(core.configuration)
        self._events.updated()
        self._ticking.run(
            not (core.role is RaftRole.LEADER and core.configuration.all_members == {core.node})
        )
        if self._proposals.unsent:
            self._send_proposals()
        if self._reads.to_ask:
            self._reads.ask(core)

    def _tick(self) -> None:
        self.core.set_stalled(self.writer.is_stalled)
        self.core.tick()
        self._links.tick()
        self._reads.ask_again(self.core)
        self._forwarding.resend(self._loop.time() - self._resend_seconds)
        self.leadership.tick(self._ticking.late_seconds)
        self._events.ticked()

    def _send_proposals(self) -> None:
        proposals = self._proposals
        batching = self._requests.batching
        if self.core.role is not RaftRole.LEADER:
            # The leader batches them.
            batching.end()
        elif batching.should_wait(proposals.unsent, len(proposals), proposals.waiting_bytes):
            return
        self._forwarding.send()

    # The steps.

    async def _persist(self, ready: Ready) -> bool:
        """Makes a Ready durable. False: its entries were refused because the disk is full, or this stops."""
        timer = self._loop.call_later(INTERIM_SECONDS, self._begin_interim)
        try:
            if ready.chunks:
                ready = await self._take_snapshot(ready)
            if ready.entries or (ready.install is None and ready.hard_state is not None):
                return await self.writer.write(ready)
            return True
        finally:
            timer.cancel()
            interim, self._interim = self._interim, None
            if interim is not None:
                self._wakeup.wake()
                await interim

    def _begin_interim(self) -> None:
        if self.core.allows_interim_ready:
            self._interim = self._loop.create_task(self._run_interim())
            self._watch(self._interim)

    async def _run_interim(self) -> None:
        """Does what needs no disk, until the write has ended."""
        while self._interim is not None and not self._stopping:
            self._take_in()
            if (ready := self.core.interim_ready()) is None:
                await self._wakeup.wait()
            else:
                self._links.send(ready.send_now)
                await self._finish(ready)

    async def _finish(self, ready: Ready) -> None:
        """Does the rest of a Ready that is durable."""
        self._links.send(ready.send_after_sync)
        self._requests.batching.seen(len(self._proposals))
        await self._apply(ready)
        self.core.advance(ready)
        self._follow_up(ready)

    async def _take_snapshot(self, ready: Ready) -> Ready:
        """Writes chunks of the leader's snapshot, and installs it once complete. Returns the Ready to go on
        with.
        """
        try:
            await self._incoming.take(ready.chunks)
            if ready.install is None:
                return ready
            machine = await self._incoming.install(ready.install, ready.hard_state, self._applier.machine)
        except DiskFull as error:
            log.warning("the disk is too full for the leader's snapshot: it will be sent again", why=error)
            await self._incoming.discard()
            return self.core.abandon_incoming_snapshot()
        old = self._applier.machine
        self._applier.replace(machine, ready.install)
        self._trimming.jumped(ready.install.index)
        self._belonged = self._belonged or self.core.node in ready.install.configuration.all_members
        self._reads.applied(ready.install.index)
        self._events.installed(ready.install)
        for _ in old.dismantle():
            await yield_if_due()
        return ready

    async def _apply(self, ready: Ready) -> None:
        entries = ready.committed
        if not entries:
            return
        machine = self._applier.machine
        at = 0
        while at < len(entries):
            if at:
                await asyncio.sleep(0)
            self._applier.apply(entries[at : at + SLICE_ENTRIES])
            self._reads.applied(machine.applied_index)
            at = machine.applied_index + 1 - entries[0].index
        self._trimming.applied(entries)
        self._events.applied(entries)
        if entries[-1].index < self.core.commit:
            # The next Ready follows at once, as after a start or a long absence.
            await asyncio.sleep(0)

    def _follow_up(self, ready: Ready) -> None:
        """Answers reads, sends snapshots, and trims the log."""
        if ready.reads:
            self._reads.answered(ready.reads, self._applier.machine.applied_index)
        for node in ready.snapshots_wanted:
            mark, machine = self.state()
            self.core.offer_snapshot(node, mark, snapshot(machine))
        if ready.committed:
            for entry in ready.committed:
                if entry.kind is EntryKind.CONFIGURATION:
                    self._check_membership(self.core.configuration_at(entry.index))
            trim_to = self._trimming.due(self._needed(), self._catching_up)
            if trim_to:
                self.core.compact(trim_to)

    def _needed(self) -> int | None:
        """The last entry that all followers have; None without followers."""
        core = self.core
        if core.configuration.all_members == {core.node}:
            return None
        return min((each.match for each in core.progress()), default=core.applied)

    def _catching_up(self) -> tuple[int, int]:
        """The last entry that all working followers have, and the size of a snapshot."""
        matches = [each.match for each in self.core.progress() if each.is_healthy]
        return min(matches, default=self.core.applied), self._directory.snapshot_bytes

    def _check_membership(self, configuration: Configuration) -> None:
        if self.core.node in configuration.all_members:
            self._belonged = True
        elif self._belonged:
            raise MemberRemoved(
                f"member {self._directory.identity.name!r} has been removed from the cluster. To add it "
                f"again, move {self._directory.path} away and add it as a new member"
            )

    def state(self) -> tuple[SnapshotMark, Machine]:
        """The machine, and the mark of what it has applied."""
        machine = self._applier.machine
        index = machine.applied_index
        return SnapshotMark(index, self._applier.term, self.core.configuration_at(index)), machine
