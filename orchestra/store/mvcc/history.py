"""The key-value store's history: every change ("event") since the last compaction, in order.

Watches read it. As in etcd, an event has the key's new state (`kv`) and its previous state (`prev_kv`), so an
old revision can be read by undoing the events after it. Keys that do not change take no space here.

    revision 5: put a=1      events [5 put a=1 (previous: none)]
    revision 6: delete a     events [5 put a=1, 6 delete a (previous: a=1)]
    read a at 5              the next event of a is the delete at 6, whose previous state a=1 is the answer
    compact 6                events [6 delete a (previous: dropped)]; revision 5 can no longer be read
"""

from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Sequence

from orchestra.store.mvcc.model import Event

# One call of `since` scans at most this many batches of about `limit` events, even if few events match.
_SCANS_MAX = 16


class EventHistory:
    """Events in the order of their revisions. It grows until it is compacted."""

    __slots__ = ("_events", "_revisions", "value_bytes")

    def __init__(self) -> None:
        self._events: list[Event] = []
        # Parallel to `_events`, for binary search. Several events may have the same revision.
        self._revisions: list[int] = []
        # The total size of the events' new values.
        self.value_bytes = 0

    def __len__(self) -> int:
        return len(self._events)

    @property
    def newest_revision(self) -> int:
        """The revision of the newest event; 0 without events."""
        return self._revisions[-1] if self._revisions else 0

    def append(self, revision: int, event: Event) -> None:
        self._revisions.append(revision)
        self._events.append(event)
        self.value_bytes += len(event.kv.value)

    def extend(self, revision: int, events: Sequence[Event]) -> None:
        """Adds the events of one revision."""
        self._revisions += [revision] * len(events)
        self._events += events
        self.value_bytes += sum([len(event.kv.value) for event in events])

    def since(
        self, revision: int, key: bytes, range_end: bytes, limit: int
    ) -> tuple[list[Event], int | None]:
        """Returns a key range's events from `revision` on, and the revision to continue at.

        That revision is None if the end of the history was reached. Unless `limit` is 0, the search stops
        after about `limit` matching events or `_SCANS_MAX` batches, but never in the middle of a revision.
        """
        events = self._events
        revisions = self._revisions
        index = bisect_left(revisions, revision)
        if index == len(events):
            return [], None
        if not limit:
            return self._matching(index, len(events), key, range_end), None
        matches: list[Event] = []
        for _ in range(_SCANS_MAX):
            # Scan the next `limit` events, and the rest of the last one's revision.
            end = bisect_right(revisions, revisions[min(index + limit, len(events)) - 1], index)
            matches += self._matching(index, end, key, range_end)
            index = end
            if len(matches) >= limit or index == len(events):
                break
        return matches, revisions[index] if index < len(events) else None

    def _matching(self, start: int, end: int, key: bytes, range_end: bytes) -> list[Event]:
        events = self._events[start:end]
        if not range_end:
            return [event for event in events if event.kv.key == key]
        # etcd's notation for "all keys from `key` on".
        if range_end == b"\0":
            return [event for event in events if event.kv.key >= key]
        return [event for event in events if key <= event.kv.key < range_end]

    def after(self, revision: int, until: int | None = None) -> list[Event]:
        """All events after a revision, or those up to and including the revision `until`."""
        end = None if until is None else bisect_right(self._revisions, until)
        return self._events[bisect_right(self._revisions, revision) : end]

    def revision_of(self, position: int) -> int:
        """Returns the revision of the event at a list index, or the newest if the index is past the end."""
        return self._revisions[position] if position < len(self._revisions) else self.newest_revision

    def revision_within(self, bytes_max: int, dropped_max: int | None = None) -> int:
        """Returns the oldest revision to compact to so that the remaining values fit into `bytes_max`.

        `dropped_max` limits the work of one compaction to about that many events. If dropping them is not
        enough, the result is the revision after the last of them, and the values may not fit.
        """
        revision = self.revision_of(0)
        remaining_bytes = self.value_bytes
        for event in self._events[:dropped_max]:
            if remaining_bytes <= bytes_max:
                break
            revision = event.kv.mod_revision + 1
            remaining_bytes -= len(event.kv.value)
        return revision

    def compact(self, revision: int) -> None:
        """Drops the events before `revision`, and the `prev_kv` of the events at `revision`."""
        cut = bisect_left(self._revisions, revision)
        self.value_bytes -= sum([len(event.kv.value) for event in self._events[:cut]])
        del self._events[:cut]
        del self._revisions[:cut]
        for index in range(bisect_right(self._revisions, revision)):
            event = self._events[index]
            self._events[index] = Event(event.type, event.kv)

    def copy(self) -> list[Event]:
        """A copy of the events, to read while the history changes."""
        return self._events[:]

    def __iter__(self) -> Iterator[Event]:
        return iter(self._events)
