"""Decides how many applied entries stay in memory: enough that members slightly behind need no snapshot."""

from collections import deque
from collections.abc import Sequence

from orchestra.store.raft.model import Entry
from orchestra.store.replication.settings import MemberSettings

# The log is trimmed in steps of this fraction.
_STEPS = 8
_ENTRY_BYTES = 200


class Trimming:
    """Finds the index to trim the log to. Bound: one mark for each step that is kept."""

    def __init__(self, applied: int, settings: MemberSettings) -> None:
        self._kept_entries = settings.snapshot_catch_up_entries
        self._kept_bytes = settings.snapshot_catch_up_bytes
        self._kept_bytes_max = settings.snapshot_catch_up_bytes_max
        self._step_entries = max(self._kept_entries // _STEPS, 1)
        self._step_bytes = self._kept_bytes // _STEPS
        self._applied = applied
        self._bytes = 0
        # Ascending pairs: an index, and the bytes of all entries up to it.
        self._marks: deque[tuple[int, int]] = deque()
        self._last = (applied, 0)

    def applied(self, entries: Sequence[Entry]) -> None:
        """Entries were applied."""
        self._bytes += sum([len(entry.data) for entry in entries]) + _ENTRY_BYTES * len(entries)
        self._applied = entries[-1].index
        index, size = self._last
        if self._applied - index >= self._step_entries or self._bytes - size >= self._step_bytes:
            self._last = (self._applied, self._bytes)
            self._marks.append(self._last)

    def jumped(self, index: int) -> None:
        """A snapshot was installed: the log is empty."""
        self._marks.clear()
        self._applied = index
        self._last = (index, self._bytes)

    def due(self, needed: int | None) -> int:
        """The index up to which the log can be trimmed now, 0 for none.

        needed: the last entry that all followers have; None without followers.
        """
        index = 0
        while self._marks:
            at, size = self._marks[0]
            kept = self._bytes - size
            if needed is not None and kept < self._kept_bytes_max:
                little = self._applied - at < self._kept_entries and kept < self._kept_bytes
                if little or at > needed:
                    break
            index = at
            self._marks.popleft()
        return index
