"""Reads a machine's keys at older revisions, by an index of the events since the last compaction.

Each write and each compaction updates the index. So a page of a list costs only its own keys, however
long the history is and however many lists are being read.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator
from heapq import merge
from operator import attrgetter

from orchestra.store.mvcc.keyindex import KeyIndex
from orchestra.store.mvcc.model import Event, KeyValue

_BLOCK = 512

_mod_revision = attrgetter("kv.mod_revision")
_key = attrgetter("key")


class _KeyLog:
    """Keys in the order of revisions, which it counts by range. Each whole block is also kept sorted."""

    __slots__ = ("_blocks", "_keys", "_revisions")

    def __init__(self) -> None:
        self._keys: list[bytes] = []
        self._revisions: list[int] = []
        self._blocks: list[list[bytes]] = []

    def add(self, kv: KeyValue) -> None:
        self._keys.append(kv.key)
        self._revisions.append(kv.mod_revision)
        if not len(self._keys) % _BLOCK:
            self._blocks.append(sorted(self._keys[-_BLOCK:]))

    def count(self, after: int, key: bytes, range_end: bytes) -> int:
        """Counts the keys of a range that were added after a revision."""
        at = bisect_right(self._revisions, after)
        first = -(-at // _BLOCK)
        loose = self._keys[at : first * _BLOCK] + self._keys[max(first, len(self._blocks)) * _BLOCK :]
        blocks = self._blocks[first:]
        if range_end == b"\0":
            found = sum([len(block) - bisect_left(block, key) for block in blocks])
            return found + len([each for each in loose if each >= key])
        found = sum([max(bisect_left(block, range_end) - bisect_left(block, key), 0) for block in blocks])
        return found + len([each for each in loose if key <= each < range_end])

    def drop(self, revision: int) -> None:
        """Drops the whole blocks up to a revision."""
        whole = bisect_right(self._revisions, revision) // _BLOCK
        del self._keys[: whole * _BLOCK], self._revisions[: whole * _BLOCK], self._blocks[:whole]


class Past:
    """What it takes to undo the events after any revision from the last compaction on."""

    __slots__ = ("_by_key", "_created", "_deleted", "_tombstones")

    def __init__(self) -> None:
        self._by_key: dict[bytes, list[Event]] = {}
        # The keys whose newest event is a deletion.
        self._tombstones: KeyIndex[KeyValue] = KeyIndex()
        self._created = _KeyLog()
        self._deleted = _KeyLog()

    def add(self, event: Event) -> None:
        """Adds the next event."""
        kv = event.kv
        changes = self._by_key.get(kv.key)
        if changes is None:
            self._by_key[kv.key] = [event]
        else:
            changes.append(event)
        if kv.version == 1:
            self._created.add(kv)
            if changes is not None:
                self._tombstones.pop(kv.key)
        elif not kv.version:
            self._deleted.add(kv)
            self._tombstones.put(kv.key, kv)

    def drop(self, events: Iterable[Event], revision: int) -> None:
        """Forgets the oldest events, which are all those up to a revision."""
        by_key = self._by_key
        for key in {event.kv.key for event in events}:
            changes = by_key[key]
            newest = changes[-1].kv
            if newest.mod_revision > revision:
                del changes[: bisect_right(changes, revision, key=_mod_revision)]
                continue
            del by_key[key]
            if not newest.version:
                self._tombstones.pop(key)
        self._created.drop(revision)
        self._deleted.drop(revision)

    def at(self, key: bytes, revision: int, current: KeyValue | None) -> KeyValue | None:
        """Returns a key at a revision. `current` is its state now."""
        changes = self._by_key.get(key, ())
        at = bisect_right(changes, revision, key=_mod_revision)
        return changes[at].prev_kv if at < len(changes) else current

    def growth(self, revision: int, key: bytes, range_end: bytes) -> int:
        """Returns how many more keys a range has now than at a revision."""
        return self._created.count(revision, key, range_end) - self._deleted.count(revision, key, range_end)

    def undone(
        self, revision: int, key: bytes, range_end: bytes, current: Iterable[KeyValue]
    ) -> Iterator[KeyValue]:
        """Yields a range at a revision, ascending. `current` has the range's keys now."""
        if self._tombstones.count(key, range_end):
            current = merge(current, self._tombstones.scan(key, range_end), key=_key)
        for kv in current:
            if kv.mod_revision > revision:
                if (old := self.at(kv.key, revision, None)) is not None:
                    yield old
            elif kv.version:
                yield kv
