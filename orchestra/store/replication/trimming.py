"""Decides how many applied entries stay in memory: enough that members slightly behind need no snapshot."""

from collections import deque
from collections.abc import Callable, Sequence

from orchestra.store.raft.model import Entry
from orchestra.store.replication.settings import MemberSettings

# The log is trimmed in steps of this fraction.
_STEPS = 8
_ENTRY_BYTES = 200
# One trim frees at most so many steps, so that it takes only a few milliseconds.
_STEPS_AT_ONCE = 16
# The most that is kept for a working follower of a large store.
_CATCH_UP_BYTES_MAX = 256 * 1024 * 1024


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

    def due(self, needed: int | None, catching_up: Callable[[], tuple[int, int]] = lambda: (0, 0)) -> int:
        """The index up to which the log can be trimmed now, 0 for none.

        needed: the last entry that all followers have; None without followers. catching_up: returns the
        same for those that work, and the size of a snapshot. Up to that size the log is kept for them: else
        the writes during a long transfer would make the next snapshot necessary, without end.
        """
        index = 0
        for _ in range(min(len(self._marks), _STEPS_AT_ONCE)):
            at, size = self._marks[0]
            kept = self._bytes - size
            if needed is not None and kept < self._kept_bytes_max:
                little = self._applied - at < self._kept_entries and kept < self._kept_bytes
                if little or at > needed:
                    break
            elif needed is not None:
                reached, snapshot_bytes = catching_up()
                if at > reached and kept < min(snapshot_bytes, _CATCH_UP_BYTES_MAX):
                    break
            index = at
            self._marks.popleft()
        return index
