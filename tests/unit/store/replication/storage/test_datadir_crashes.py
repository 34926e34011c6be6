"""Power failures at any disk operation, repeated on one data directory.

The member follows a cluster whose committed log is `truth`. It receives entries of it, entries that are
replaced later, hard states, and snapshots. After each failure the directory must open with the state before
or after the interrupted operation, and its machine must match `truth`.
"""

import random
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from orchestra.store.mvcc.commands import encode
from orchestra.store.mvcc.machine import KvStateMachine
from orchestra.store.mvcc.model import DeleteRange, Put, Txn
from orchestra.store.mvcc.snapshot import snapshot
from orchestra.store.raft.model import Configuration, Entry, EntryKind, HardState, SnapshotMetadata
from orchestra.store.replication.storage.bootstrap import Bootstrap
from orchestra.store.replication.storage.datadir import DataDirectory
from tests.store_hashes import state_hash
from tests.unit.store.persistence.crashing import Crash, CrashingDisk
from tests.variants import exhaustive_except

DIRECTORY = Path("/data")
LIVES = 12
CONFIGURATION = Configuration(frozenset((1, 2, 3)), context=b"names")
BOOTSTRAP = Bootstrap("ab" * 16, 1, "m1", CONFIGURATION)

Log = tuple[Entry, ...]


def some_command(rng: random.Random) -> bytes:
    if rng.random() < 0.1:
        return b""
    key = b"%d" % rng.randrange(30)
    value = rng.randbytes(rng.choice((0, 5, 200, 3000)))
    op = DeleteRange(key) if rng.random() < 0.2 else Put(key, value + bytes(rng.choice((0, 0, 600))))
    return encode(Txn((), (op,)))


def applied(machine: KvStateMachine, entries: Log) -> KvStateMachine:
    for entry in entries:
        if entry.data:
            machine.apply(entry.index, entry.data)
        else:
            machine.skip(entry.index)
    return machine


class World:
    """possible: the states that the disk may be in, as (hard state, whole log from entry 1 on)."""

    def __init__(self, seed: int) -> None:
        self.rng = random.Random(seed)
        self.disk = CrashingDisk(self.rng)
        self.truth: Log = ()
        self.hard_state = HardState()
        self.log: Log = ()
        self.possible: list[tuple[HardState, Log]] = [(self.hard_state, self.log)]
        self.commit = 0
        self.installs = self.replaced = 0

    def grown(self, size: int) -> None:
        """Extends the committed log to an index."""
        while len(self.truth) < size:
            term = self.truth[-1].term + (self.rng.random() < 0.1) if self.truth else 1
            entry = Entry(term, len(self.truth) + 1, EntryKind.NORMAL, some_command(self.rng))
            self.truth = (*self.truth, entry)

    def open(self) -> DataDirectory:
        """Opens the directory and checks it."""
        directory = DataDirectory.open(self.disk, DIRECTORY, "m1", 8000, BOOTSTRAP)
        metadata, found = directory.snapshot_metadata, directory.hard_state
        assert metadata.configuration == CONFIGURATION
        assert metadata.term == (self.truth[metadata.index - 1].term if metadata.index else 0)
        expected = applied(KvStateMachine(), self.truth[: metadata.index])
        assert state_hash(directory.machine) == state_hash(expected)
        log = (*self.truth[: metadata.index], *directory.entries)
        assert any(
            log == each and found == replace(hard_state, commit=max(hard_state.commit, metadata.index))
            for hard_state, each in self.possible
        )
        assert log[: found.commit] == self.truth[: found.commit]
        assert all(entry.term <= found.term for entry in log)
        assert self.commit <= len(log)
        assert log[: self.commit] == self.truth[: self.commit]
        self.commit = found.commit
        self.known(found, log)
        applied(directory.machine, log[metadata.index : self.commit])
        return directory

    def known(self, hard_state: HardState, log: Log) -> None:
        self.hard_state, self.log = hard_state, log
        self.possible = [(hard_state, log)]

    def write(self, directory: DataDirectory) -> None:
        """Appends entries of the committed log, or of a leader that is deposed later."""
        rng = self.rng
        lasts = rng.random() < 0.7
        agreed = self.commit
        while agreed < min(len(self.log), len(self.truth)) and self.log[agreed] == self.truth[agreed]:
            agreed += 1
        first = agreed + 1 if lasts else rng.randint(self.commit + 1, len(self.log) + 1)
        size = rng.randint(1, 5)
        self.grown(first + size)
        term = self.hard_state.term + (rng.random() < 0.3 or not lasts)
        if lasts:
            entries = self.truth[first - 1 : first - 1 + size]
            term = max(term, entries[-1].term)
        else:
            entries = tuple(
                Entry(term, index, EntryKind.NORMAL, b"never committed %d" % index)
                for index in range(first, first + size)
            )
        log = (*self.log[: first - 1], *entries)
        commit = rng.randint(self.commit, first - 1 + size) if lasts else self.commit
        vote = rng.randint(0, 3) if term > self.hard_state.term else self.hard_state.vote
        wanted = HardState(term, vote, commit)
        early = replace(wanted, commit=min(commit, first - 1))
        self.replaced += first <= len(self.log)
        self.possible += [(early, self.log)]
        self.possible += [(early, (*self.log[: first - 1], *entries[:n])) for n in range(1, size + 1)]
        self.possible += [(wanted, log)]
        directory.journal.append(wanted, entries, True)
        self.known(wanted, log)
        applied(directory.machine, log[self.commit : commit])
        self.commit = commit

    def vote(self, directory: DataDirectory) -> None:
        wanted = HardState(self.hard_state.term + 1, self.rng.randint(0, 3), self.commit)
        self.possible += [(wanted, self.log)]
        directory.journal.append(wanted, (), True)
        self.known(wanted, self.log)

    def hear_of_commit(self, directory: DataDirectory) -> None:
        """Writes a new commit index, which a crash may lose."""
        agreed = self.commit
        while agreed < min(len(self.log), len(self.truth)) and self.log[agreed] == self.truth[agreed]:
            agreed += 1
        wanted = replace(self.hard_state, commit=self.rng.randint(self.commit, agreed))
        directory.journal.append(wanted, (), False)
        applied(directory.machine, self.log[self.commit : wanted.commit])
        self.commit, self.hard_state = wanted.commit, wanted
        self.possible += [(wanted, self.log)]

    def snapshot_metadata(self, index: int) -> SnapshotMetadata:
        return SnapshotMetadata(index, self.truth[index - 1].term, CONFIGURATION)

    def take_snapshot(self, directory: DataDirectory) -> None:
        index = directory.machine.applied_index
        if index == 0:
            return
        self.fill(directory, index, iter(snapshot(directory.machine)))

    def fill(self, directory: DataDirectory, index: int, chunks: Iterator[bytes]) -> None:
        writer = directory.begin_snapshot(self.snapshot_metadata(index))
        for chunk in chunks:
            writer.write(chunk)
        directory.commit_snapshot(writer, self.snapshot_metadata(index))

    def install(self, directory: DataDirectory) -> None:
        """Installs a snapshot from the leader."""
        rng = self.rng
        index = self.commit + rng.randint(1, 30)
        self.grown(index)
        metadata = self.snapshot_metadata(index)
        machine = applied(KvStateMachine(), self.truth[:index])
        wanted = HardState(max(self.hard_state.term, metadata.term), self.hard_state.vote, index)
        if wanted.term > self.hard_state.term:
            wanted = replace(wanted, vote=0)
        early = replace(wanted, commit=self.hard_state.commit)
        follows = len(self.log) >= index and self.log[index - 1].term == metadata.term
        kept = self.log if follows else self.truth[:index]
        for hard_state, _ in [*self.possible, (early, ())]:
            in_term = hard_state if hard_state.term >= metadata.term else HardState(metadata.term)
            self.possible += [(hard_state, self.log), (in_term, kept)]
            self.possible += [(replace(each, commit=index), kept) for each in (in_term, wanted)]
        self.possible += [(wanted, self.truth[:index])]
        writer = directory.begin_snapshot(metadata)
        for chunk in snapshot(machine):
            writer.write(chunk)
        directory.machine = directory.install(writer, metadata, wanted)
        assert state_hash(directory.machine) == state_hash(machine)
        self.known(wanted, self.truth[:index])
        self.commit = index
        self.installs += 1

    def live(self) -> None:
        """Opens the directory and works on it until the next power failure."""
        self.disk.operations_left = self.rng.randrange(90)
        directory = self.open()
        actions = (self.take_snapshot, self.install, self.vote, self.hear_of_commit, self.write)
        while True:
            self.rng.choices(actions, (10, 5, 10, 15, 60))[0](directory)


@pytest.mark.parametrize("seed", exhaustive_except(range(15), range(40)))
def test_synced_data_survives_a_power_failure(seed: int) -> None:
    world = World(seed)
    for _ in range(LIVES):
        with pytest.raises(Crash):
            world.live()
        world.disk.crash()
    world.open()
    assert world.commit > 0
    assert world.installs + world.replaced > 0
