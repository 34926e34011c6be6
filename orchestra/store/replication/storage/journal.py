"""Raft's log on disk: hard state, entries and installed snapshots as records of a write-ahead log.

Records are only appended: an entry that replaces a part of Raft's log is written after that part. These hold
after every record, and so after a crash at any byte:

    the hard state's term is not lower than that of any entry before it
    the hard state's commit is the index of an entry before it, or of an installed snapshot
    entries have no gaps, and no committed entry is replaced

A log that violates them is damaged, and is refused.

All functions block: call them on an I/O thread.
"""

from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple

from google.protobuf.message import DecodeError

from orchestra.base.log import get_logger
from orchestra.pb import raft_v1_pb2 as pb
from orchestra.store.persistence.disk import Disk
from orchestra.store.persistence.errors import Damaged, StorageError, WrongIdentity
from orchestra.store.persistence.identity import Identity
from orchestra.store.persistence.records import Record
from orchestra.store.persistence.wal import REMEDY, SEGMENT_BYTES, Wal
from orchestra.store.raft.encoding import (
    decode_entry,
    decode_hard_state,
    decode_mark,
    encode_entry,
    encode_hard_state,
    encode_mark,
    mark_from_wire,
    mark_to_wire,
)
from orchestra.store.raft.model import Configuration, Entry, HardState, SnapshotMark

# The types of the journal's records, as they are stored.
ENTRY = 2
HARD_STATE = 3
INSTALLED = 4

log = get_logger("cluster.journal")


class Head(NamedTuple):
    """The state at the beginning of a segment, so that earlier ones can be dropped."""

    hard_state: HardState
    mark: SnapshotMark
    last_index: int


def encode_head(hard_state: HardState, mark: SnapshotMark, last_index: int) -> bytes:
    """Encodes the first record of a segment."""
    return pb.SegmentHead(
        hard_state=pb.HardState.FromString(encode_hard_state(hard_state)),
        mark=mark_to_wire(mark),
        last_index=last_index,
    ).SerializeToString()


def decode_head(payload: bytes) -> Head:
    """Decodes the record at the head of a log segment. Raises: DecodeError."""
    head = pb.SegmentHead.FromString(payload)
    hard_state = decode_hard_state(head.hard_state.SerializeToString())
    return Head(hard_state, mark_from_wire(head.mark), head.last_index)


def encode_header(mark: SnapshotMark) -> bytes:
    """Encodes the first chunk of a snapshot file."""
    return pb.SnapshotHeader(mark=mark_to_wire(mark)).SerializeToString()


def decode_header(chunk: bytes) -> SnapshotMark:
    """Decodes the header of a snapshot file into the snapshot's mark. Raises: DecodeError."""
    return mark_from_wire(pb.SnapshotHeader.FromString(chunk).mark)


class Journal:
    """The log of a member. Call `create` once, then `open` before all else. Not thread-safe."""

    def __init__(
        self, disk: Disk, directory: Path, identity: Identity, *, segment_bytes: int = SEGMENT_BYTES
    ) -> None:
        self._directory = directory
        self._wal = Wal(disk, directory, identity, self._head, segment_bytes=segment_bytes)
        # The hard state on disk, and a newer one that waits for the next write: only its commit index
        # differs.
        self._hard_state = HardState()
        self._unwritten: HardState | None = None
        self._last = 0
        # The log began after it, before any files were dropped.
        self._mark = SnapshotMark(0, 0, Configuration(frozenset()))
        # For each segment: the last index of its entries that were not replaced.
        self._ends: list[int] = []

    @property
    def appended_bytes(self) -> int:
        """Bytes appended since `open`."""
        return self._wal.appended_bytes

    @property
    def hard_state(self) -> HardState:
        """The newest hard state."""
        return self._unwritten or self._hard_state

    @property
    def last_index(self) -> int:
        """The newest entry's index."""
        return self._last

    def _head(self) -> bytes:
        return encode_head(self._hard_state, self._mark, self._last)

    # Opening.

    def create(self, mark: SnapshotMark) -> None:
        """Makes a new log that begins after `mark`. Raises: StorageError, OSError."""
        self._mark = mark
        self._last = mark.index
        self._hard_state = HardState(mark.term, 0, mark.index)
        self._wal.create()
        self._ends = [0]

    def open(self, snapshot: SnapshotMark) -> list[Entry]:
        """Reads the log; returns the entries after the snapshot that the machine was restored from.

        If the log does not reach that snapshot, the process stopped while it installed one from the leader:
        the snapshot replaces the log now. Raises: StorageError, OSError.
        """
        heads = self._heads()
        start = max((at for at, head in enumerate(heads) if head.last_index < snapshot.index), default=0)
        # The head of the next segment tells the last index of one that need not be read.
        self._ends = [head.last_index for head in heads[1:]] + [0]
        self._ends[start:] = [0] * (len(heads) - start)
        replay = _Replay(self._wal, heads[start], self._ends)
        for position, record in self._wal.replay(start):
            replay.take(position, record)
        self._hard_state = replay.hard_state
        self._mark = replay.mark
        self._last = replay.last
        self._check(snapshot, replay.first)
        at = snapshot.index - replay.first
        is_known = at < 0 or (at < len(replay.entries) and replay.entries[at].term == snapshot.term)
        if self._last < snapshot.index or not is_known:
            if self._hard_state.commit >= snapshot.index:
                raise self._damaged(
                    f"entry {snapshot.index} is of another term than its snapshot, and both are committed"
                )
            log.warning("a snapshot replaces the log", last=self._last, snapshot=snapshot.index)
            self.installed(snapshot, None)
            return []
        if self._hard_state.commit < snapshot.index:
            self._unwritten = replace(self._hard_state, commit=snapshot.index)
        return replay.entries[max(at + 1, 0) :]

    def _heads(self) -> list[Head]:
        try:
            return [decode_head(head) for head in self._wal.open()]
        except DecodeError as error:
            raise self._damaged(f"the first record of a file cannot be read ({error})") from error

    def _check(self, snapshot: SnapshotMark, first: int) -> None:
        """Raises Damaged if entries are missing between the snapshot and the start of the log."""
        mark = self._mark
        if mark.index > snapshot.index or (mark.index == snapshot.index and mark.term != snapshot.term):
            raise self._damaged(
                f"the log begins after a snapshot at entry {mark.index} of term {mark.term}, and the newest "
                f"that can be used is at {snapshot.index} of term {snapshot.term}"
            )
        if first > snapshot.index + 1:
            raise self._damaged(
                f"the log begins at entry {first}, and what came after {snapshot.index} is missing"
            )

    def _damaged(self, found: str) -> Damaged:
        return Damaged(self._directory, 0, found, REMEDY)

    # Writing.

    def append(self, hard_state: HardState | None, entries: Sequence[Entry], sync: bool = True) -> None:
        """Makes them durable with one write and one sync. Entries replace the log from the first one's index
        on.

        Without `sync`, a hard state of which only the commit index is new waits for the next write. Raises:
        DiskFull: nothing is written; DiskFailed: the journal is unusable; ValueError if they contradict the
        log.
        """
        wanted = hard_state or self.hard_state
        known = self._hard_state
        self._check_order(wanted, entries)
        if not entries and not sync and (wanted.term, wanted.vote) == (known.term, known.vote):
            self._unwritten = wanted
            return
        before = entries[0].index - 1 if entries else self._last
        last = entries[-1].index if entries else self._last
        # Entries need the hard state's term before them, and its commit index needs the entries before it.
        early = HardState(wanted.term, wanted.vote, min(wanted.commit, before))
        records = [] if early == known else [(HARD_STATE, encode_hard_state(early))]
        records += [(ENTRY, encode_entry(entry)) for entry in entries]
        if wanted != early:
            records.append((HARD_STATE, encode_hard_state(wanted)))
        if records:
            self._wal.append(records)
        self._hard_state = wanted
        self._unwritten = None
        self._last = last
        if entries:
            _replaced(self._ends, self._wal.segment_count, before)
            self._ends[-1] = last

    def _check_order(self, wanted: HardState, entries: Sequence[Entry]) -> None:
        known = self.hard_state
        last = self._last
        if entries:
            first = entries[0].index
            last = entries[-1].index
            if not known.commit < first <= self._last + 1 or last - first + 1 != len(entries):
                raise ValueError(
                    f"entries {first} to {last} cannot follow {self._last}, committed {known.commit}"
                )
            if entries[-1].term > wanted.term:
                raise ValueError(f"an entry of term {entries[-1].term} in term {wanted.term}")
        if wanted.term < known.term or not known.commit <= wanted.commit <= last:
            raise ValueError(f"{wanted} cannot follow {known} with a log up to {last}")

    def installed(self, mark: SnapshotMark, hard_state: HardState | None) -> None:
        """Records that a snapshot has replaced state and log. Its file must be durable.

        Raises: DiskFull: nothing is written; DiskFailed; ValueError if it is older than the commit index.
        """
        known = self._hard_state
        wanted = hard_state or self.hard_state
        if mark.index < self.hard_state.commit or wanted.term < known.term:
            raise ValueError(f"a snapshot at entry {mark.index} in {wanted} cannot follow {self.hard_state}")
        if wanted.term < mark.term:
            wanted = HardState(mark.term)
        wanted = replace(wanted, commit=mark.index)
        early = replace(wanted, commit=known.commit)
        records = [] if early == known else [(HARD_STATE, encode_hard_state(early))]
        records.append((INSTALLED, encode_mark(mark)))
        self._wal.append(records)
        self._hard_state = wanted
        self._unwritten = None
        self._mark = mark
        self._last = mark.index
        _replaced(self._ends, self._wal.segment_count, 0)

    # Bounding.

    def end_file(self) -> None:
        """Makes the next records begin a new file, so that the present one can be dropped."""
        self._wal.end_segment()

    def drop_through(self, index: int) -> int:
        """Removes the oldest files that have no entries after `index`; returns their number.

        There must be a snapshot at or after it. Raises: DiskFailed.
        """
        before = self._wal.segment_count
        _replaced(self._ends, before, self._last)
        unneeded = 0
        while unneeded < before - 1 and self._ends[unneeded] <= index:
            unneeded += 1
        try:
            self._wal.drop(unneeded)
        finally:
            gone = before - self._wal.segment_count
            del self._ends[:gone]
        return gone

    def close(self) -> None:
        """Writes the newest commit index, and closes."""
        try:
            if self._unwritten is not None:
                self.append(self._unwritten, ())
        except StorageError as error:
            log.info("could not write the commit index", why=error)
        finally:
            self._wal.close()


class _Replay:
    """Replays the records, and checks them."""

    def __init__(self, wal: Wal, head: Head, ends: list[int]) -> None:
        self._wal = wal
        self._ends = ends
        self.hard_state, self.mark, self.last = head
        # The index of the first of `entries`.
        self.first = self.last + 1
        self.entries: list[Entry] = []

    def take(self, position: int, record: Record) -> None:
        """Applies the next record. Raises: Damaged, WrongIdentity."""
        try:
            if record.type == ENTRY:
                found = self._entry(position, decode_entry(record.payload))
            elif record.type == HARD_STATE:
                found = self._changed(decode_hard_state(record.payload))
            elif record.type == INSTALLED:
                found = self._installed(position, decode_mark(record.payload))
            else:
                raise WrongIdentity(
                    f"{self._wal.path(position)}: record {record.index} is of type {record.type}, which "
                    "this version does not know; start the version that wrote it"
                )
        except (ValueError, KeyError, DecodeError) as error:
            found = f"it cannot be read ({error})"
        if found:
            raise Damaged(self._wal.path(position), record.offset, f"record {record.index}: {found}", REMEDY)

    def _entry(self, position: int, entry: Entry) -> str:
        index = entry.index
        if not self.hard_state.commit < index <= self.last + 1:
            return f"entry {index} where {self.last + 1} should follow, committed {self.hard_state.commit}"
        if entry.term > self.hard_state.term:
            return f"entry {index} of term {entry.term}, but the term before it is {self.hard_state.term}"
        if index <= self.last:
            del self.entries[max(index - self.first, 0) :]
            self.first = min(self.first, index)
            _replaced(self._ends, position + 1, index - 1)
        self.entries.append(entry)
        self._ends[position] = self.last = index
        return ""

    def _changed(self, hard_state: HardState) -> str:
        if hard_state.commit > self.last:
            return f"{hard_state.commit} entries are committed, but there are {self.last}"
        if hard_state.term < self.hard_state.term or hard_state.commit < self.hard_state.commit:
            return f"{hard_state} after {self.hard_state}"
        self.hard_state = hard_state
        return ""

    def _installed(self, position: int, mark: SnapshotMark) -> str:
        if mark.term > self.hard_state.term or mark.index < self.hard_state.commit:
            return f"a snapshot at entry {mark.index} of term {mark.term} after {self.hard_state}"
        self.mark = mark
        self.last = mark.index
        self.first = mark.index + 1
        self.entries = []
        self.hard_state = replace(self.hard_state, commit=mark.index)
        _replaced(self._ends, position + 1, 0)
        return ""


def _replaced(ends: list[int], segments: int, last: int) -> None:
    """Entries after `last` were replaced. segments: how many there are."""
    ends += [0] * (segments - len(ends))
    for position, end in enumerate(ends):
        if end > last:
            ends[position] = last
