"""Lets the store read keys at older revisions, by indexing its history of events.

The store keeps only the newest record (`KeyValue`) of each key. An older record is the `prev_kv` of the key's
first event after the requested revision. Each write and each compaction updates the index. So reading one
page of a paginated list costs time only for the keys of that page, however long the history is.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator
from heapq import merge
from operator import attrgetter

from orchestra.store.mvcc.keyindex import KeyIndex
from orchestra.store.mvcc.model import Event, KeyValue

# The number of keys in a block of `_KeyLog`.
_BLOCK_KEYS = 512

_mod_revision = attrgetter("kv.mod_revision")
_key = attrgetter("key")


class _KeyLog:
    """A log of (key, revision) entries in revision order, for counting the recent ones in a key range."""

    __slots__ = ("_blocks", "_keys", "_revisions")

    def __init__(self) -> None:
        # Parallel lists.
        self._keys: list[bytes] = []
        self._revisions: list[int] = []
        # A sorted copy of each full block of `_keys`, in which a range is counted by binary search.
        self._blocks: list[list[bytes]] = []

    def add(self, kv: KeyValue) -> None:
        self._keys.append(kv.key)
        self._revisions.append(kv.mod_revision)
        if not len(self._keys) % _BLOCK_KEYS:
            self._blocks.append(sorted(self._keys[-_BLOCK_KEYS:]))

    def count(self, after: int, key: bytes, range_end: bytes) -> int:
        """Counts the entries whose revision is greater than `after`, and whose key is in a range."""
        start = bisect_right(self._revisions, after)
        # The first block that begins at or after index `start`. The division rounds up.
        first_block = -(-start // _BLOCK_KEYS)
        # The keys before that block, and those after the last full block, are checked one by one.
        tail_start = max(first_block, len(self._blocks)) * _BLOCK_KEYS
        unsorted = self._keys[start : first_block * _BLOCK_KEYS] + self._keys[tail_start:]
        blocks = self._blocks[first_block:]
        # etcd's notation for "all keys from `key` on".
        if range_end == b"\0":
            in_blocks = sum([len(block) - bisect_left(block, key) for block in blocks])
            return in_blocks + len([other for other in unsorted if other >= key])
        in_blocks = sum([max(bisect_left(block, range_end) - bisect_left(block, key), 0) for block in blocks])
        return in_blocks + len([other for other in unsorted if key <= other < range_end])

    def drop(self, revision: int) -> None:
        """Drops the full blocks in which all entries are at or before a revision."""
        count = bisect_right(self._revisions, revision) // _BLOCK_KEYS
        del self._keys[: count * _BLOCK_KEYS], self._revisions[: count * _BLOCK_KEYS], self._blocks[:count]


class RevisionIndex:
    """An index of the events since the last compaction, to reconstruct the keys at any revision since."""

    __slots__ = ("_by_key", "_created", "_deleted", "_tombstones")

    def __init__(self) -> None:
        # Each key's events, oldest first. No list is empty.
        self._by_key: dict[bytes, list[Event]] = {}
        # The keys whose newest event is a deletion.
        self._tombstones: KeyIndex[KeyValue] = KeyIndex()
        # Every creation and every deletion of a key, to count the keys at an older revision.
        self._created = _KeyLog()
        self._deleted = _KeyLog()

    def add(self, event: Event) -> None:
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
        """Removes compacted events. `events` must be all indexed events up to and including `revision`."""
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

    def version_at(self, key: bytes, revision: int, current: KeyValue | None) -> KeyValue | None:
        """Returns a key's record as it was at a revision, or None if the key did not exist then.

        `current` is the key's record now, which is returned if the key has not changed since.
        """
        changes = self._by_key.get(key, ())
        position = bisect_right(changes, revision, key=_mod_revision)
        return changes[position].prev_kv if position < len(changes) else current

    def count_added_since(self, revision: int, key: bytes, range_end: bytes) -> int:
        """Returns how many more keys a range has now than at a revision."""
        return self._created.count(revision, key, range_end) - self._deleted.count(revision, key, range_end)

    def range_at(
        self, revision: int, key: bytes, range_end: bytes, current: Iterable[KeyValue]
    ) -> Iterator[KeyValue]:
        """Yields a range's records as they were at a revision, by key. `current` has its records now."""
        # Keys that have been deleted since are missing from `current`, so merge in their deletion records.
        if self._tombstones.count(key, range_end):
            current = merge(current, self._tombstones.scan(key, range_end), key=_key)
        for kv in current:
            if kv.mod_revision > revision:
                if (old := self.version_at(kv.key, revision, current=None)) is not None:
                    yield old
            elif kv.version:
                yield kv
