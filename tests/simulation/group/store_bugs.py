"""Bugs in what stands on consensus: durability, exactly once, leases, watches and history."""

from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import Any

from orchestra.store.kv.lessor import Lessor
from orchestra.store.kv.watch_hub import HistoryWatch, WatchHub
from orchestra.store.mvcc.history import EventHistory
from orchestra.store.mvcc.machine import KvStateMachine
from orchestra.store.persistence.wal import Wal
from orchestra.store.replication.leader.housekeeping import Housekeeping, RoleTracker
from orchestra.store.replication.leader.service import LeaderService
from orchestra.store.replication.requests import proposals
from orchestra.store.replication.storage import datadir, recovery
from orchestra.store.replication.storage.journal import _Replay
from tests.simulation.group.planting import Patches, mutant

# Durability.


@mutant("etcd #13766: the applied index saved apart from the data it covers")
def saves_the_applied_index_apart(patches: Patches) -> None:
    open_ = datadir.DataDirectory.__dict__["open"].__func__
    make = recovery.restore_core

    def opened(cls: Any, *arguments: Any, **more: Any) -> Any:
        directory = open_(cls, *arguments, **more)
        directory.machine.applied_index = max(directory.machine.applied_index, directory.hard_state.commit)
        return directory

    def made(directory: Any, settings: Any, rng: Any) -> Any:
        made = make(directory, settings, rng)
        made._state.log.applied = directory.machine.applied_index
        return made

    patches.attribute(datadir.DataDirectory, "open", classmethod(opened))
    patches.function(make, made)


@mutant(
    "PostgreSQL's fsyncgate, 2018: a sync that failed was taken for done when tried again",
    ("fail sync", "kill"),
)
def takes_a_failed_sync_for_done(patches: Patches) -> None:
    append = Wal.append

    def hopeful(self: Wal, records: Sequence[Any]) -> None:
        sync = self._file.sync if self._file is not None else None
        if sync is None:
            append(self, records)
            return

        class Hopeful:
            def __getattr__(self, name: str) -> Any:
                return getattr(file, name)

            def sync(self) -> None:
                try:
                    file.sync()
                except OSError:
                    return

        file, self._file = self._file, Hopeful()  # type: ignore[assignment]
        try:
            append(self, records)
        finally:
            if isinstance(self._file, Hopeful):
                self._file = file

    patches.attribute(Wal, "append", hopeful)


@mutant(
    "paper §5.3: of two entries of one index the later one counts, after a restart too",
    ("depose", "flap", "kill all"),
)
def replays_the_entry_that_was_replaced(patches: Patches) -> None:
    take = _Replay._apply_entry

    def first_wins(self: _Replay, position: int, entry: Any) -> str:
        return "" if entry.index <= self.last_index else take(self, position, entry)

    patches.attribute(_Replay, "_apply_entry", first_wins)


# Exactly once.


@mutant("a proposal sent again is one proposal", ("weather", "flap"))
def takes_a_proposal_twice(patches: Patches) -> None:
    patches.attribute(
        proposals.ProposalDeduplicator,
        "new_positions",
        lambda self, propose: list(range(len(propose.sequences))),
    )


@mutant("a new leader may have what the one before was given")
def proposes_again_without_knowing(patches: Patches) -> None:
    update = RoleTracker.update

    def impatient(self: RoleTracker) -> bool:
        before = self._last_state
        changed = update(self)
        if before is not None and before[0] != self._core.term:
            self._requests.proposals.on_term_applied(self._core.term)
        return changed

    patches.attribute(RoleTracker, "update", impatient)


# Leases.


@mutant(
    "etcd #15247: a deposed leader, unaware of it, keeps leases alive", ("depose", "split"), theme="leases"
)
def keeps_leases_alive_after_its_time(patches: Patches) -> None:
    async def unaware(self: LeaderService, lease: int) -> int:
        return await self._require_housekeeping().lessor.keep_alive(lease)

    patches.attribute(LeaderService, "keep_alive", unaware)


@mutant("a follower's clock says that leases are over, which it never hears to be kept alive")
def a_followers_clock_ends_leases(patches: Patches) -> None:
    applied = RoleTracker.start_housekeeping_if_due

    async def propose(self: Any, command: bytes) -> Any:
        answer = self._proposals.add(command)
        self._wake()
        return await answer

    def eager(self: Any) -> bool:
        began = applied(self)
        machine, requests = self._applier.machine, self._requests
        if getattr(self, "_own_clock", None) is None:
            self._own_clock = Housekeeping(
                0,
                machine,
                self._clock,
                requests.proposals,
                requests.wakeup.wake,
                self._tasks.watch,
                self._retention,
                self._rng,
            )
        for lease in machine.leases.values():
            lessor = self._own_clock.lessor
            if lease.lease not in lessor._deadlines.leases():
                lessor.granted(lease)
        return began

    patches.attribute(Housekeeping, "_propose", propose)
    patches.attribute(RoleTracker, "start_housekeeping_if_due", eager)


@mutant("etcd's lessor: a new leader gives every lease its whole time")
def a_new_leader_ends_leases_at_once(patches: Patches) -> None:
    begin = Lessor.__init__

    def strict(self: Lessor, machine: KvStateMachine, *more: Any) -> None:
        begin(self, machine, *more)
        for lease in machine.leases:
            self._deadlines.start(lease, 0, self._clock.monotonic_ns())

    patches.attribute(Lessor, "__init__", strict)


# Watches and history.


@mutant(
    "etcd #15220 and others: a watch behind a compaction is told, not passed over",
    ("kill", "pause"),
    theme="compactions",
)
def a_watch_loses_events_at_compaction(patches: Patches) -> None:
    take = HistoryWatch.take

    def silent(self: HistoryWatch) -> Any:
        self._next = max(self._next, self._hub.source.compact_revision)
        return take(self)

    patches.attribute(HistoryWatch, "take", silent)


@mutant("etcd #16907: a watch that was opened again is told the last event again", ("kill",))
def a_watch_repeats_after_reconnecting(patches: Patches) -> None:
    watch = WatchHub.watch

    def early(self: WatchHub, key: bytes, end: bytes, start: int, *more: Any) -> Any:
        return watch(self, key, end, start - 1 if start > 1 else start, *more)

    patches.attribute(WatchHub, "watch", early)


@mutant("etcd #15271: what happened while a slow watch caught up is not told")
def a_slow_watch_misses_what_is_new(patches: Patches) -> None:
    changed = HistoryWatch.changed

    def deaf(self: HistoryWatch, revision: int) -> None:
        if self._pending:
            self._next = max(self._next, revision)
        changed(self, revision)

    patches.attribute(HistoryWatch, "changed", deaf)


@mutant("etcd's API guarantees: a bookmark promises that nothing before it is still to come")
def a_bookmark_runs_ahead(patches: Patches) -> None:
    take = HistoryWatch.take

    def boasting(self: HistoryWatch) -> Any:
        batch = take(self)
        if batch is None:
            return None
        return type(batch)(batch.revision + 1, batch.events)

    patches.attribute(HistoryWatch, "take", boasting)


@mutant("etcd's API guarantees: a transaction is told whole")
def a_watch_tells_half_a_transaction(patches: Patches) -> None:
    def halved(self: WatchHub, start: int, key: bytes, range_end: bytes, prev_kv: bool) -> Any:
        batch, following = whole(self, start, key, range_end, prev_kv)
        first = {}
        for event in batch.events:
            first.setdefault(event.kv.mod_revision, event)
        return type(batch)(batch.revision, list(first.values())), following

    whole = WatchHub.batch
    patches.attribute(WatchHub, "batch", halved)


@mutant("etcd #17780: compaction takes what is still to be read", ("kill",), theme="compactions")
def compaction_takes_too_much(patches: Patches) -> None:
    patches.attribute(EventHistory, "compact", _compacting_one_more(EventHistory.compact))


def _compacting_one_more(compact: Callable[[EventHistory, int], None]) -> Callable[[EventHistory, int], None]:
    def greedy(self: EventHistory, revision: int) -> None:
        compact(self, revision + 1)

    return greedy


@mutant("two transactions that compare are one after the other")
def compares_with_what_is_newer(patches: Patches) -> None:
    holds = KvStateMachine._holds

    def blurred(self: KvStateMachine, compare: Any) -> bool:
        if isinstance(compare.value, int) and compare.value:
            compare = replace(compare, value=compare.value + 1)
        return holds(self, compare)

    patches.attribute(KvStateMachine, "_holds", blurred)
