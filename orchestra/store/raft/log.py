"""The log in memory, and up to which entry it is durable, committed and applied."""

from collections.abc import Sequence

from orchestra.store.raft.encoding import decode_configuration
from orchestra.store.raft.model import Configuration, Entry, EntryKind, HardState, SnapshotMark

# The overhead of an entry, in every bound in bytes.
ENTRY_OVERHEAD_BYTES = 24


def size_of(entries: Sequence[Entry]) -> int:
    """The size of entries, for bounds in bytes."""
    return sum([len(entry.data) for entry in entries]) + ENTRY_OVERHEAD_BYTES * len(entries)


class RaftLog:
    """The entries from `first_index` to `last_index`; earlier ones were dropped.

    durable, commit, applied: the last entry that is on disk, committed, applied.
    """

    __slots__ = (
        "_before",
        "_configurations",
        "_entries",
        "_handed",
        "_start",
        "_undo",
        "applied",
        "commit",
        "durable",
    )

    def __init__(
        self, hard_state: HardState, mark: SnapshotMark, entries: Sequence[Entry], applied: int
    ) -> None:
        """From the state on disk. Raises: ValueError if the log has a gap."""
        # Index and term of the entry before the first one.
        self._start = (mark.index, mark.term)
        self._entries: list[Entry] = []
        # Each configuration with its first index, ascending. The first one is the mark's, or older.
        self._configurations: list[tuple[int, Configuration]] = [(mark.index, mark.configuration)]
        self.durable = mark.index
        self.commit = mark.index
        self.applied = applied
        # The last entry of the current Ready that was not replaced since.
        self._handed = 0
        # What is applied, while a newer snapshot is being installed.
        self._before: SnapshotMark | None = None
        # The replaced log, to restore it if the snapshot cannot be installed.
        self._undo: tuple[tuple[int, int], list[Entry], list[tuple[int, Configuration]], int, int] | None = (
            None
        )
        if not mark.index <= applied <= mark.index + len(entries):
            raise ValueError(f"applied {applied} is not within the log that begins after {mark.index}")
        for offset, entry in enumerate(entries, 1):
            if entry.index != mark.index + offset:
                raise ValueError(f"the log has entry {entry.index} where {mark.index + offset} belongs")
        self.extend(entries)
        self.durable = self.last_index
        # The commit index on disk may be ahead of the log: a crash lost the entries.
        self.commit = max(mark.index, applied, min(hard_state.commit, self.last_index))

    @property
    def first_index(self) -> int:
        """The index of the first entry in memory, or of the next one if there is none."""
        return self._start[0] + 1

    @property
    def last_index(self) -> int:
        """The index of the last entry."""
        return self._start[0] + len(self._entries)

    @property
    def last_term(self) -> int:
        """The term of the last entry."""
        return self._entries[-1].term if self._entries else self._start[1]

    @property
    def configuration(self) -> Configuration:
        """The newest configuration, committed or not (paper §6)."""
        return self._configurations[-1][1]

    @property
    def configuration_index(self) -> int:
        """The index of its entry."""
        return self._configurations[-1][0]

    def configuration_at(self, index: int) -> Configuration:
        """The configuration at an index, or the oldest known if that is later."""
        if self._before is not None and index <= self._before.index:
            return self._before.configuration
        for since, configuration in reversed(self._configurations):
            if since <= index:
                return configuration
        return self._configurations[0][1]

    def configurations_from(self, index: int) -> list[Configuration]:
        """The configuration at an index, and all later ones."""
        return [self.configuration_at(index), *(c for since, c in self._configurations if since > index)]

    def term_at(self, index: int) -> int | None:
        """The term of an entry, None if it is not in memory."""
        position = index - self._start[0]
        if position == 0:
            return self._start[1]
        if 0 < position <= len(self._entries):
            return self._entries[position - 1].term
        if self._before is not None and index == self._before.index:
            return self._before.term
        return None

    def newest_not_above(self, index: int, term: int) -> tuple[int, int]:
        """The last entry up to `index` whose term is at most `term`: the last one that two logs may share.

        Returns: its index and term; term 0 if it was dropped. Source: paper §5.3, the end.
        """
        index = min(index, self.last_index)
        while index > self._start[0]:
            own = self._entries[index - self._start[0] - 1].term
            if own <= term:
                return index, own
            index -= 1
        if index == self._start[0] and self._start[1] <= term:
            return self._start
        return index, 0

    def extend(self, entries: Sequence[Entry]) -> None:
        """Appends entries."""
        self._entries.extend(entries)
        for entry in entries:
            if entry.kind is EntryKind.CONFIGURATION:
                self._configurations.append((entry.index, decode_configuration(entry.data)))

    def extend_normal(self, entries: list[Entry]) -> None:
        """As `extend`, for entries without a configuration."""
        self._entries.extend(entries)

    def truncate(self, index: int) -> None:
        """Removes the entries from `index` on, and their configurations (paper §6).

        Raises: AssertionError if one is committed: another member has lost entries.
        """
        if index <= self.commit:
            raise AssertionError(
                f"a leader replaces entry {index}, but this log is committed up to {self.commit}: "
                "a member has lost entries that it had acknowledged"
            )
        del self._entries[index - self._start[0] - 1 :]
        while len(self._configurations) > 1 and self._configurations[-1][0] >= index:
            self._configurations.pop()
        self.durable = min(self.durable, index - 1)
        self._handed = min(self._handed, index - 1)

    def commit_to(self, index: int) -> bool:
        """Raises the commit index; whether it changed. Raises: AssertionError beyond the log."""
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
        """Entries from `index` to `last`, up to a size, but at least one if there is any."""
        start = index - self._start[0] - 1
        end = len(self._entries) if last is None else last - self._start[0]
        taken = self._entries[start:end] if end - start < 256 else self._entries[start : start + 256]
        more = start + 256
        while True:
            room = bytes_max
            for count, entry in enumerate(taken):
                room -= len(entry.data) + ENTRY_OVERHEAD_BYTES
                if room < 0 and count:
                    return taken[:count]
            if more >= end:
                return taken
            taken += self._entries[more : min(end, more + len(taken))]
            more = start + len(taken)

    # Durability.

    def hand_out(self) -> list[Entry]:
        """The entries that are not durable, for the next Ready."""
        entries = self._entries[self.durable - self._start[0] :]
        self._handed = self.last_index if entries else 0
        return entries

    def made_durable(self) -> None:
        """The entries of the last `hand_out` are on disk."""
        if self._handed > self.durable:
            self.durable = self._handed
        self._handed = 0

    def take_back(self) -> list[Entry]:
        """Removes and returns the entries that are not durable. For the only member of a cluster."""
        lost = self._entries[self.durable - self._start[0] :]
        self.commit = min(self.commit, self.durable)
        self._handed = 0
        if lost:
            self.truncate(self.durable + 1)
        return lost

    # Snapshots.

    def install(self, mark: SnapshotMark) -> None:
        """Replaces the log with a snapshot (paper §7). Ends with `installed` or `not_installed`."""
        term = self.term_at(self.applied)
        assert term is not None
        self._before = SnapshotMark(self.applied, term, self.configuration_at(self.applied))
        self._undo = self._start, self._entries, self._configurations, self.durable, self.commit
        self._start = (mark.index, mark.term)
        self._entries = []
        self._configurations = [(mark.index, mark.configuration)]
        self.durable = self.commit = mark.index
        self._handed = 0

    def installed(self) -> None:
        """The snapshot is installed, and so applied."""
        self.applied = self._start[0]
        self._before = self._undo = None

    def not_installed(self) -> None:
        """The snapshot could not be stored: restores the log as it was before `install`."""
        assert self._undo is not None
        self._start, self._entries, self._configurations, self.durable, self.commit = self._undo
        self._handed = 0
        self._before = self._undo = None

    def compact(self, index: int) -> None:
        """Drops applied entries up to `index`, as far as they are durable. Raises: ValueError."""
        if index > max(self.applied, self._start[0]):
            raise ValueError(f"cannot drop entry {index}: only {self.applied} is applied")
        index = min(index, self.durable)
        if index <= self._start[0]:
            return
        term = self.term_at(index)
        assert term is not None
        del self._entries[: index - self._start[0]]
        self._start = (index, term)
        configuration = self.configuration_at(index)
        newer = [each for each in self._configurations if each[0] > index]
        since = max(since for since, _ in self._configurations if since <= index)
        self._configurations = [(since, configuration), *newer]
