"""The journal: Raft's log on disk, as records in a write-ahead log (`Wal`) that is split into segment files.

A record is a log entry, a hard state, or the metadata of an installed snapshot. Records are only appended.
When a new leader overwrites uncommitted entries, the old records stay, and the later record for an index
wins. These invariants hold after every record, and so after any crash:

- The hard state's term is at least the term of every entry written so far.
- The hard state's commit index is that of an entry already written, or of an installed snapshot.
- The entries have no gaps, and no committed entry is replaced.

Opening a journal that violates them raises `Damaged`. If a file is intact, but belongs to another Raft member
or has the format of another version of Orchestra, the error is `WrongIdentity` instead.

All functions block: call them on an I/O thread.
"""

from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple

from google.protobuf.message import DecodeError

from orchestra.base.log import get_logger
from orchestra.pb import PARSE_ERRORS
from orchestra.pb import raft_v1_pb2 as pb
from orchestra.store.persistence.disk import Disk
from orchestra.store.persistence.errors import Damaged, StorageError, WrongIdentity
from orchestra.store.persistence.identity import MemberIdentity
from orchestra.store.persistence.records import FileRecord
from orchestra.store.persistence.wal import REMEDY, SEGMENT_BYTES, Wal
from orchestra.store.raft.encoding import (
    decode_entry,
    decode_hard_state,
    decode_snapshot_metadata,
    encode_entry,
    encode_hard_state,
    encode_snapshot_metadata,
    snapshot_metadata_from_wire,
    snapshot_metadata_to_wire,
)
from orchestra.store.raft.model import Configuration, Entry, HardState, SnapshotMetadata

# The types of the journal's records, as they are stored. An INSTALLED record holds the metadata of a snapshot
# that the leader has sent.
ENTRY = 2
HARD_STATE = 3
INSTALLED = 4

log = get_logger("cluster.journal")


class SegmentHead(NamedTuple):
    """The first record of a segment: the state at that point, so that earlier segments can be removed."""

    hard_state: HardState
    # The last snapshot that was received from the leader, or else the one that was given to `create`.
    snapshot_metadata: SnapshotMetadata
    # The index of the last entry before this segment.
    last_index: int


def encode_segment_head(hard_state: HardState, metadata: SnapshotMetadata, last_index: int) -> bytes:
    return pb.SegmentHead(
        hard_state=pb.HardState.FromString(encode_hard_state(hard_state)),
        mark=snapshot_metadata_to_wire(metadata),
        last_index=last_index,
    ).SerializeToString()


def decode_segment_head(payload: bytes) -> SegmentHead:
    """Decodes the first record of a segment. Raises: DecodeError."""
    head = pb.SegmentHead.FromString(payload)
    hard_state = decode_hard_state(head.hard_state.SerializeToString())
    return SegmentHead(hard_state, snapshot_metadata_from_wire(head.mark), head.last_index)


def encode_snapshot_header(metadata: SnapshotMetadata) -> bytes:
    return pb.SnapshotHeader(mark=snapshot_metadata_to_wire(metadata)).SerializeToString()


def decode_snapshot_header(chunk: bytes) -> SnapshotMetadata:
    """Decodes the header of a snapshot file into the snapshot's metadata. Raises: DecodeError."""
    return snapshot_metadata_from_wire(pb.SnapshotHeader.FromString(chunk).mark)


class Journal:
    """One Raft member's journal. Call `create` for a new one, or `open` for an existing one. Not
    thread-safe.
    """

    def __init__(
        self, disk: Disk, directory: Path, identity: MemberIdentity, *, segment_bytes: int = SEGMENT_BYTES
    ) -> None:
        self._directory = directory
        self._wal = Wal(disk, directory, identity, self._encode_segment_head, segment_bytes=segment_bytes)
        # The hard state that is on disk.
        self._hard_state = HardState()
        # A newer hard state that waits for the next write, or None. It differs from `_hard_state` only in the
        # commit index, which Raft can afford to lose in a crash.
        self._unwritten_hard_state: HardState | None = None
        # The index of the last entry, or that of `_snapshot_metadata` if no entry follows it.
        self._last_index = 0
        # The last snapshot that was received from the leader, or else the metadata that was given to
        # `create`. Snapshots that this member takes of its own data are not recorded in the journal.
        self._snapshot_metadata = SnapshotMetadata(index=0, term=0, configuration=Configuration(frozenset()))
        # For each segment, oldest first, its "end": the segment has no valid entry with a higher index.
        # (Overwritten entries are not valid.) It can be removed once a snapshot includes that index.
        self._segment_ends: list[int] = []

    @property
    def appended_bytes(self) -> int:
        """How many bytes were appended since `open`."""
        return self._wal.appended_bytes

    @property
    def hard_state(self) -> HardState:
        """The newest hard state, even if its commit index is not written yet."""
        return self._unwritten_hard_state or self._hard_state

    @property
    def last_index(self) -> int:
        """The index of the last entry, whether it is in the log or in the snapshot that the log follows."""
        return self._last_index

    def _encode_segment_head(self) -> bytes:
        return encode_segment_head(self._hard_state, self._snapshot_metadata, self._last_index)

    # Opening.

    def create(self, metadata: SnapshotMetadata) -> None:
        """Creates an empty log that begins after `metadata.index`. Raises: StorageError, OSError."""
        self._snapshot_metadata = metadata
        self._last_index = metadata.index
        self._hard_state = HardState(term=metadata.term, vote=0, commit=metadata.index)
        self._wal.create()
        self._segment_ends = [0]

    def open(self, snapshot: SnapshotMetadata) -> list[Entry]:
        """Reads the log, and returns the entries after `snapshot`, the snapshot that the caller has loaded.

        If the log does not reach that snapshot or conflicts with it, the process stopped while it was
        installing the snapshot from the leader. The snapshot then replaces the log.

        Raises: StorageError, OSError.
        """
        heads = self._read_segment_heads()
        # Replay starts at the last segment that begins at or before the snapshot's last entry.
        start = max((at for at, head in enumerate(heads) if head.last_index < snapshot.index), default=0)
        # The segments before `start` are not read, so the end of each is the `last_index` in the next one's
        # head. The other ends are 0 for now: `_Replay` sets them as it reads the entries.
        self._segment_ends = [head.last_index for head in heads[1:]] + [0]
        self._segment_ends[start:] = [0] * (len(heads) - start)
        replay = _Replay(self._wal, heads[start], self._segment_ends)
        for position, record in self._wal.replay(start):
            replay.apply_record(position, record)
        self._hard_state = replay.hard_state
        self._snapshot_metadata = replay.snapshot_metadata
        self._last_index = replay.last_index
        self._check_no_gap(snapshot, replay.first_index)
        # The position of the snapshot's last entry in `replay.entries`; negative if these begin after it.
        offset = snapshot.index - replay.first_index
        matches_snapshot = offset < 0 or (
            offset < len(replay.entries) and replay.entries[offset].term == snapshot.term
        )
        if self._last_index < snapshot.index or not matches_snapshot:
            if self._hard_state.commit >= snapshot.index:
                raise self._damaged(
                    f"entry {snapshot.index} is of another term than its snapshot, and both are committed"
                )
            log.warning("a snapshot replaces the log", last=self._last_index, snapshot=snapshot.index)
            self.record_snapshot(snapshot, hard_state=None)
            return []
        if self._hard_state.commit < snapshot.index:
            self._unwritten_hard_state = replace(self._hard_state, commit=snapshot.index)
        return replay.entries[max(offset + 1, 0) :]

    def _read_segment_heads(self) -> list[SegmentHead]:
        try:
            first_records = self._wal.open()
            return [decode_segment_head(record) for record in first_records]
        except PARSE_ERRORS as error:
            raise self._damaged(f"the first record of a file cannot be read ({error})") from error

    def _check_no_gap(self, snapshot: SnapshotMetadata, first: int) -> None:
        """Raises Damaged if entries are missing between `snapshot` and `first`, the log's first index."""
        metadata = self._snapshot_metadata
        if metadata.index > snapshot.index or (
            metadata.index == snapshot.index and metadata.term != snapshot.term
        ):
            raise self._damaged(
                f"the log begins after a snapshot at entry {metadata.index} of term {metadata.term}, "
                f"and the newest that can be used is at {snapshot.index} of term {snapshot.term}"
            )
        if first > snapshot.index + 1:
            raise self._damaged(
                f"the log begins at entry {first}, and what came after {snapshot.index} is missing"
            )

    def _damaged(self, problem: str) -> Damaged:
        return Damaged(self._directory, offset=0, problem=problem, remedy=REMEDY)

    # Writing.

    def append(self, hard_state: HardState | None, entries: Sequence[Entry], sync: bool = True) -> None:
        """Makes a hard state and entries durable, with one write and one sync.

        The entries replace the log from the index of the first one on. A `hard_state` of None means that it
        has not changed. `sync=False` matters only if there are no entries and only the commit index has
        changed: nothing is then written until the next write or `close`.

        Raises: DiskFull, and then nothing was written; DiskFailed, and then the journal is unusable;
        ValueError if the arguments would violate the journal's invariants.
        """
        new = hard_state or self.hard_state
        on_disk = self._hard_state
        self._check_order(new, entries)
        if not entries and not sync and (new.term, new.vote) == (on_disk.term, on_disk.vote):
            self._unwritten_hard_state = new
            return
        prev_index = entries[0].index - 1 if entries else self._last_index
        last = entries[-1].index if entries else self._last_index
        # A new term has to be written before the entries, but a commit index that points to one of these
        # entries only after them. So the hard state may be written twice.
        before_entries = HardState(new.term, new.vote, min(new.commit, prev_index))
        records = [] if before_entries == on_disk else [(HARD_STATE, encode_hard_state(before_entries))]
        records += [(ENTRY, encode_entry(entry)) for entry in entries]
        if new != before_entries:
            records.append((HARD_STATE, encode_hard_state(new)))
        if records:
            self._wal.append(records)
        self._hard_state = new
        self._unwritten_hard_state = None
        self._last_index = last
        if entries:
            _truncate_segment_ends(self._segment_ends, self._wal.segment_count, prev_index)
            self._segment_ends[-1] = last

    def _check_order(self, new: HardState, entries: Sequence[Entry]) -> None:
        """Raises ValueError if appending this hard state and these entries would violate an invariant."""
        current = self.hard_state
        last = self._last_index
        if entries:
            first = entries[0].index
            last = entries[-1].index
            if not current.commit < first <= self._last_index + 1 or last - first + 1 != len(entries):
                raise ValueError(
                    f"entries {first} to {last} cannot follow {self._last_index}, committed {current.commit}"
                )
            if entries[-1].term > new.term:
                raise ValueError(f"an entry of term {entries[-1].term} in term {new.term}")
        if new.term < current.term or not current.commit <= new.commit <= last:
            raise ValueError(f"{new} cannot follow {current} with a log up to {last}")

    def record_snapshot(self, metadata: SnapshotMetadata, hard_state: HardState | None) -> None:
        """Records that a snapshot from the leader has replaced the log. Its file must already be durable.

        Raises: DiskFull, and then nothing was written; DiskFailed; ValueError if the snapshot is older than
        the commit index.
        """
        on_disk = self._hard_state
        new = hard_state or self.hard_state
        if metadata.index < self.hard_state.commit or new.term < on_disk.term:
            raise ValueError(f"a snapshot at entry {metadata.index} in {new} cannot follow {self.hard_state}")
        if new.term < metadata.term:
            new = HardState(metadata.term)
        new = replace(new, commit=metadata.index)
        # A new term is written first. The INSTALLED record itself raises the commit index.
        before_snapshot = replace(new, commit=on_disk.commit)
        records = [] if before_snapshot == on_disk else [(HARD_STATE, encode_hard_state(before_snapshot))]
        records.append((INSTALLED, encode_snapshot_metadata(metadata)))
        self._wal.append(records)
        self._hard_state = new
        self._unwritten_hard_state = None
        self._snapshot_metadata = metadata
        self._last_index = metadata.index
        _truncate_segment_ends(self._segment_ends, self._wal.segment_count, last=0)

    # Removing old segments.

    def end_segment(self) -> None:
        """Makes the next record begin a new segment, so that the current one can be removed later."""
        self._wal.end_segment()

    def drop_through(self, index: int) -> int:
        """Removes the oldest segments that have no entries after `index`, and returns how many.

        A snapshot at or after `index` must exist. The newest segment always stays. Raises: DiskFailed.
        """
        segment_count = self._wal.segment_count
        _truncate_segment_ends(self._segment_ends, segment_count, self._last_index)
        unneeded = 0
        while unneeded < segment_count - 1 and self._segment_ends[unneeded] <= index:
            unneeded += 1
        try:
            self._wal.drop(unneeded)
        finally:
            removed = segment_count - self._wal.segment_count
            del self._segment_ends[:removed]
        return removed

    def close(self) -> None:
        """Writes the newest commit index if necessary, and closes the files."""
        try:
            if self._unwritten_hard_state is not None:
                self.append(self._unwritten_hard_state, ())
        except StorageError as error:
            log.info("could not write the commit index", why=error)
        finally:
            self._wal.close()


class _Replay:
    """Rebuilds the log from the journal's records, and checks the journal's invariants.

    `position` is always the position of the record's segment among all segments. `record.index` numbers the
    records of all types, and is not a Raft index. Each `_apply_*` method returns a description of the damage
    that it has found, or "" if the record is valid.
    """

    def __init__(self, wal: Wal, head: SegmentHead, ends: list[int]) -> None:
        self._wal = wal
        # This is the Journal's own list, which is updated in place.
        self._segment_ends = ends
        # These three are the Journal's state after the records so far.
        self.hard_state = head.hard_state
        self.snapshot_metadata = head.snapshot_metadata
        self.last_index = head.last_index
        # `entries` holds exactly the entries from `first_index` to `last_index`.
        self.first_index = self.last_index + 1
        self.entries: list[Entry] = []

    def apply_record(self, position: int, record: FileRecord) -> None:
        """Applies the next record. Raises: Damaged; WrongIdentity for a record of a newer version."""
        try:
            if record.type == ENTRY:
                problem = self._apply_entry(position, decode_entry(record.payload))
            elif record.type == HARD_STATE:
                problem = self._apply_hard_state(decode_hard_state(record.payload))
            elif record.type == INSTALLED:
                problem = self._apply_snapshot(position, decode_snapshot_metadata(record.payload))
            else:
                raise WrongIdentity(
                    f"{self._wal.path(position)}: record {record.index} is of type {record.type}, which "
                    "this version does not know; start the version that wrote it"
                )
        except (ValueError, KeyError, DecodeError) as error:
            problem = f"it cannot be read ({error})"
        if problem:
            raise Damaged(
                self._wal.path(position), record.offset, f"record {record.index}: {problem}", REMEDY
            )

    def _apply_entry(self, position: int, entry: Entry) -> str:
        index = entry.index
        if not self.hard_state.commit < index <= self.last_index + 1:
            return (
                f"entry {index} where {self.last_index + 1} should follow, committed {self.hard_state.commit}"
            )
        if entry.term > self.hard_state.term:
            return f"entry {index} of term {entry.term}, but the term before it is {self.hard_state.term}"
        if index <= self.last_index:
            del self.entries[max(index - self.first_index, 0) :]
            self.first_index = min(self.first_index, index)
            _truncate_segment_ends(self._segment_ends, position + 1, index - 1)
        self.entries.append(entry)
        self._segment_ends[position] = self.last_index = index
        return ""

    def _apply_hard_state(self, hard_state: HardState) -> str:
        if hard_state.commit > self.last_index:
            return f"{hard_state.commit} entries are committed, but there are {self.last_index}"
        if hard_state.term < self.hard_state.term or hard_state.commit < self.hard_state.commit:
            return f"{hard_state} after {self.hard_state}"
        self.hard_state = hard_state
        return ""

    def _apply_snapshot(self, position: int, metadata: SnapshotMetadata) -> str:
        if metadata.term > self.hard_state.term or metadata.index < self.hard_state.commit:
            return f"a snapshot at entry {metadata.index} of term {metadata.term} after {self.hard_state}"
        self.snapshot_metadata = metadata
        self.last_index = metadata.index
        self.first_index = metadata.index + 1
        self.entries = []
        self.hard_state = replace(self.hard_state, commit=metadata.index)
        _truncate_segment_ends(self._segment_ends, position + 1, last=0)
        return ""


def _truncate_segment_ends(ends: list[int], segments: int, last: int) -> None:
    """Lowers each segment's end to at most `last`, because the entries after `last` are being replaced.

    It first extends `ends` to `segments` elements, since the Wal may have started a new segment.
    """
    ends += [0] * (segments - len(ends))
    for position, end in enumerate(ends):
        if end > last:
            ends[position] = last
