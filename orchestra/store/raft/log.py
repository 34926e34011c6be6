"""Raft's log in memory, with the indexes up to which it is durable, committed and applied.

This is etcd's `raftLog`. It does no I/O: the driver gets the new entries, and writes them to disk.
"""

from collections.abc import Sequence
from dataclasses import dataclass

from orchestra.store.raft.encoding import decode_configuration
from orchestra.store.raft.model import Configuration, Entry, EntryKind, HardState, SnapshotMetadata

# Size limits count each entry as the length of its data plus this many bytes.
ENTRY_OVERHEAD_BYTES = 24
# The `bytes_max` of a `RaftLog.slice` that is to return all entries.
UNLIMITED_BYTES = 1 << 62
# `RaftLog.slice` first copies this many entries, and doubles that until the size limit is reached. So a
# short slice does not copy the whole rest of a long log.
_FIRST_SLICE_ENTRIES = 256


def size_of(entries: Sequence[Entry]) -> int:
    """Returns the size of entries in bytes, as `RaftLog.slice` counts it against `bytes_max`."""
    return sum([len(entry.data) for entry in entries]) + ENTRY_OVERHEAD_BYTES * len(entries)


@dataclass(frozen=True, slots=True)
class _ReplacedLog:
    """The fields of a RaftLog before a snapshot replaced it, for `RaftLog.undo_install`."""

    compacted_index: int
    compacted_term: int
    entries: list[Entry]
    configurations: list[tuple[int, Configuration]]
    durable: int
    commit: int


class RaftLog:
    """The entries from `first_index` to `last_index`. Earlier entries were compacted (dropped from memory).

    Invariants:

        first_index - 1 <= applied <= commit <= last_index
        first_index - 1 <= durable <= last_index

    `commit` and `applied` may exceed `durable`, because a majority can persist an entry before this member
    does. Between `begin_install` and `finish_install`, `first_index`, `commit` and `durable` are already set
    as if the snapshot were stored. But `applied` still describes the old state machine, and is below
    `first_index - 1`.
    """

    __slots__ = (
        "_applied_before_install",
        "_compacted_index",
        "_compacted_term",
        "_configurations",
        "_entries",
        "_persisting_index",
        "_replaced_log",
        "applied",
        "commit",
        "durable",
    )

    def __init__(
        self, hard_state: HardState, metadata: SnapshotMetadata, entries: Sequence[Entry], applied: int
    ) -> None:
        """Restores the log from a snapshot's `metadata` and the `entries` that follow it on disk.

        Raises: ValueError if the entries have a gap, or `applied` is outside of them.
        """
        # The index and term of the entry before `_entries[0]`.
        self._compacted_index = metadata.index
        self._compacted_term = metadata.term
        self._entries: list[Entry] = []
        # Pairs of a log index and the configuration that takes effect there, in ascending order. The list is
        # never empty: its first element is the configuration in effect at `_compacted_index`.
        self._configurations: list[tuple[int, Configuration]] = [(metadata.index, metadata.configuration)]
        # The index of the last entry that is on this member's disk.
        self.durable = metadata.index
        # The index of the last entry that is known to be committed.
        self.commit = metadata.index
        # The index of the last entry that the driver has applied to its state machine.
        self.applied = applied
        # What `durable` becomes when the write in progress completes, or 0 without a write. It is lowered
        # if a leader replaces some of those entries meanwhile.
        self._persisting_index = 0
        # The next two are None except between `begin_install` and `finish_install` or `undo_install`.
        # The index, term and configuration at `applied`, saved because `begin_install` drops all entries.
        self._applied_before_install: SnapshotMetadata | None = None
        # The previous log, which is restored if the snapshot cannot be installed.
        self._replaced_log: _ReplacedLog | None = None
        if not metadata.index <= applied <= metadata.index + len(entries):
            raise ValueError(f"applied {applied} is not within the log that begins after {metadata.index}")
        for offset, entry in enumerate(entries, 1):
            if entry.index != metadata.index + offset:
                raise ValueError(f"the log has entry {entry.index} where {metadata.index + offset} belongs")
        self.extend(entries)
        self.durable = self.last_index
        # The saved commit index may be beyond the end of the log, if a crash came before those entries were
        # on disk.
        self.commit = max(metadata.index, applied, min(hard_state.commit, self.last_index))

    @property
    def first_index(self) -> int:
        """The index of the first entry in memory, or `last_index + 1` if there is none."""
        return self._compacted_index + 1

    @property
    def last_index(self) -> int:
        return self._compacted_index + len(self._entries)

    @property
    def last_term(self) -> int:
        return self._entries[-1].term if self._entries else self._compacted_term

    @property
    def configuration(self) -> Configuration:
        """The newest configuration, committed or not (paper §6)."""
        return self._configurations[-1][1]

    @property
    def configuration_index(self) -> int:
        """The log index at which the newest configuration took effect."""
        return self._configurations[-1][0]

    def configuration_at(self, index: int) -> Configuration:
        """Returns the configuration in effect at an index, or the oldest known one for a compacted index."""
        if self._applied_before_install is not None and index <= self._applied_before_install.index:
            return self._applied_before_install.configuration
        for since, configuration in reversed(self._configurations):
            if since <= index:
                return configuration
        return self._configurations[0][1]

    def configurations_from(self, index: int) -> list[Configuration]:
        """Returns the configuration in effect at an index, and all later ones."""
        later = (configuration for since, configuration in self._configurations if since > index)
        return [self.configuration_at(index), *later]

    def term_at(self, index: int) -> int | None:
        """Returns the term of an entry, or None if the index is compacted or beyond the end of the log."""
        position = index - self._compacted_index
        if position == 0:
            return self._compacted_term
        if 0 < position <= len(self._entries):
            return self._entries[position - 1].term
        if self._applied_before_install is not None and index == self._applied_before_install.index:
            return self._applied_before_install.term
        return None

    def find_conflict_by_term(self, index: int, term: int) -> tuple[int, int]:
        """Returns the index and term of the last entry up to `index` whose term is at most `term`.

        If another log has an entry of `term` at `index`, this is the last entry that both logs can have in
        common (paper, end of §5.3). If the search reaches compacted entries, whose terms are not known, it
        stops there and returns the term 0.
        """
        index = min(index, self.last_index)
        while index > self._compacted_index:
            own_term = self._entries[index - self._compacted_index - 1].term
            if own_term <= term:
                return index, own_term
            index -= 1
        if index == self._compacted_index and self._compacted_term <= term:
            return index, self._compacted_term
        return index, 0

    def extend(self, entries: Sequence[Entry]) -> None:
        """Appends entries. A configuration among them takes effect at once."""
        self._entries.extend(entries)
        for entry in entries:
            if entry.kind is EntryKind.CONFIGURATION:
                self._configurations.append((entry.index, decode_configuration(entry.data)))

    def extend_normal(self, entries: list[Entry]) -> None:
        """Like `extend`, but faster. The caller guarantees that no entry is a configuration."""
        self._entries.extend(entries)

    def truncate(self, index: int) -> None:
        """Removes the entries from `index` on, and their configurations (paper §6).

        Raises: AssertionError if one of them is committed, which means that another member has lost data.
        """
        if index <= self.commit:
            raise AssertionError(
                f"a leader replaces entry {index}, but this log is committed up to {self.commit}: "
                "a member has lost entries that it had acknowledged"
            )
        del self._entries[index - self._compacted_index - 1 :]
        while len(self._configurations) > 1 and self._configurations[-1][0] >= index:
            self._configurations.pop()
        self.durable = min(self.durable, index - 1)
        self._persisting_index = min(self._persisting_index, index - 1)

    def commit_to(self, index: int) -> bool:
        """Advances the commit index to `index`, and returns whether it changed. It never lowers it.

        Raises: AssertionError if `index` is beyond the end of the log.
        """
        if index <= self.commit:
            return False
        if index > self.last_index:
            raise AssertionError(
                f"entry {index} is committed, but this log ends at {self.last_index}: "
                "this member has lost entries that it had acknowledged"
            )
        self.commit = index
        return True

    def slice(self, index: int, bytes_max: int, last: int | None = None) -> list[Entry]:
        """Returns the entries from `index` to `last` inclusive, or to the end of the log.

        It returns only as many as fit into `bytes_max`, but always includes the first of them.
        """
        start = index - self._compacted_index - 1
        end = len(self._entries) if last is None else last - self._compacted_index
        copied_end = start + _FIRST_SLICE_ENTRIES
        copied = self._entries[start:end] if end < copied_end else self._entries[start:copied_end]
        while True:
            bytes_left = bytes_max
            for count, entry in enumerate(copied):
                bytes_left -= len(entry.data) + ENTRY_OVERHEAD_BYTES
                if bytes_left < 0 and count:
                    return copied[:count]
            if copied_end >= end:
                return copied
            copied += self._entries[copied_end : min(end, copied_end + len(copied))]
            copied_end = start + len(copied)

    # Durability.

    def begin_persist(self) -> list[Entry]:
        """Returns the entries that are not durable yet, for the driver to write."""
        entries = self._entries[self.durable - self._compacted_index :]
        self._persisting_index = self.last_index if entries else 0
        return entries

    def finish_persist(self) -> None:
        """Records that the entries from the last `begin_persist` are on disk."""
        if self._persisting_index > self.durable:
            self.durable = self._persisting_index
        self._persisting_index = 0

    def discard_unpersisted(self) -> None:
        """Removes the entries that are not durable, even committed ones, after the disk had no room for them.

        This is safe only in a cluster of one member, where no other member has seen them.
        """
        self.commit = min(self.commit, self.durable)
        self._persisting_index = 0
        if self.durable < self.last_index:
            self.truncate(self.durable + 1)

    # Snapshots.

    def begin_install(self, metadata: SnapshotMetadata) -> None:
        """Replaces the log with a snapshot (paper §7). Call `finish_install` or `undo_install` next."""
        term = self.term_at(self.applied)
        assert term is not None
        self._applied_before_install = SnapshotMetadata(
            self.applied, term, self.configuration_at(self.applied)
        )
        self._replaced_log = _ReplacedLog(
            compacted_index=self._compacted_index,
            compacted_term=self._compacted_term,
            entries=self._entries,
            configurations=self._configurations,
            durable=self.durable,
            commit=self.commit,
        )
        self._compacted_index = metadata.index
        self._compacted_term = metadata.term
        self._entries = []
        self._configurations = [(metadata.index, metadata.configuration)]
        self.durable = self.commit = metadata.index
        self._persisting_index = 0

    def finish_install(self) -> None:
        """Records that the driver has stored the snapshot and replaced its state machine with it."""
        self.applied = self._compacted_index
        self._applied_before_install = self._replaced_log = None

    def undo_install(self) -> None:
        """Restores the log as it was before `begin_install`, because the snapshot could not be stored."""
        replaced = self._replaced_log
        assert replaced is not None
        self._compacted_index = replaced.compacted_index
        self._compacted_term = replaced.compacted_term
        self._entries = replaced.entries
        self._configurations = replaced.configurations
        self.durable = replaced.durable
        self.commit = replaced.commit
        self._persisting_index = 0
        self._applied_before_install = self._replaced_log = None

    def compact(self, index: int) -> None:
        """Drops the entries up to `index` from memory, except those that are not durable yet.

        Raises: ValueError if they are not all applied.
        """
        if index > max(self.applied, self._compacted_index):
            raise ValueError(f"cannot drop entry {index}: only {self.applied} is applied")
        index = min(index, self.durable)
        if index <= self._compacted_index:
            return
        term = self.term_at(index)
        assert term is not None
        del self._entries[: index - self._compacted_index]
        self._compacted_index = index
        self._compacted_term = term
        in_effect = self.configuration_at(index)
        in_effect_since = max(since for since, _ in self._configurations if since <= index)
        later = [(since, configuration) for since, configuration in self._configurations if since > index]
        self._configurations = [(in_effect_since, in_effect), *later]
