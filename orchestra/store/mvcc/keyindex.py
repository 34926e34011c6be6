"""A sorted map for the key-value store's keys, and helpers for etcd's key ranges.

The map is a list of short sorted lists ("leaves"), like a B-tree with two levels. An insertion is always
quick, because it shifts the keys of only one leaf. A large dict, in contrast, would stall the event loop each
time it is resized. Copies share leaves until these change (copy-on-write), so taking a snapshot is fast.

A range is [key, range_end). As in etcd, an empty `range_end` means the single key, and a `range_end` of one
zero byte means all keys from `key` on.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Iterator
from itertools import chain
from typing import Generic, TypeVar

V = TypeVar("V")

# A leaf is split in two when it has more than twice this many keys.
_LEAF_KEYS = 256


class KeyIndex(Generic[V]):
    """A map from keys to values, sorted by key. `count` and `scan` need a non-empty `range_end`."""

    __slots__ = ("_bounds", "_is_shared", "_keys", "_size", "_values")

    def __init__(self) -> None:
        # Four parallel lists with one element for each leaf: a lower bound of its keys, the keys, their
        # values, and whether a copy of the map shares the leaf. Only the first leaf may be empty.
        self._bounds = [b""]
        self._keys: list[list[bytes]] = [[]]
        self._values: list[list[V]] = [[]]
        self._is_shared = [False]
        self._size = 0

    def __len__(self) -> int:
        return self._size

    def get(self, key: bytes) -> V | None:
        leaf = bisect_right(self._bounds, key) - 1
        keys = self._keys[leaf]
        offset = bisect_right(keys, key) - 1
        return self._values[leaf][offset] if offset >= 0 and keys[offset] == key else None

    def put(self, key: bytes, value: V) -> None:
        leaf = bisect_right(self._bounds, key) - 1
        if self._is_shared[leaf]:
            self._unshare(leaf)
        keys = self._keys[leaf]
        values = self._values[leaf]
        offset = bisect_right(keys, key)
        if offset and keys[offset - 1] == key:
            values[offset - 1] = value
            return
        keys.insert(offset, key)
        values.insert(offset, value)
        self._size += 1
        if len(keys) > 2 * _LEAF_KEYS:
            self._bounds.insert(leaf + 1, keys[_LEAF_KEYS])
            self._keys[leaf : leaf + 1] = keys[:_LEAF_KEYS], keys[_LEAF_KEYS:]
            self._values[leaf : leaf + 1] = values[:_LEAF_KEYS], values[_LEAF_KEYS:]
            self._is_shared.insert(leaf, False)

    def pop(self, key: bytes) -> V | None:
        """Removes a key and returns its value, or None if there is no such key."""
        leaf, offset = self._position(key)
        if offset == len(self._keys[leaf]) or self._keys[leaf][offset] != key:
            return None
        if self._is_shared[leaf]:
            self._unshare(leaf)
        del self._keys[leaf][offset]
        value = self._values[leaf].pop(offset)
        self._size -= 1
        if leaf and not self._keys[leaf]:
            del self._bounds[leaf], self._keys[leaf], self._values[leaf], self._is_shared[leaf]
        return value

    def _unshare(self, leaf: int) -> None:
        self._keys[leaf] = self._keys[leaf][:]
        self._values[leaf] = self._values[leaf][:]
        self._is_shared[leaf] = False

    def _position(self, key: bytes) -> tuple[int, int]:
        """Returns the leaf for `key`, and the offset at which `key` is in it or would be inserted."""
        leaf = bisect_right(self._bounds, key) - 1
        return leaf, bisect_left(self._keys[leaf], key)

    def _span(self, key: bytes, range_end: bytes) -> tuple[tuple[int, int], tuple[int, int]]:
        """Returns the positions, as in `_position`, of a range's start and its exclusive end."""
        start = self._position(key)
        if range_end == b"\0":
            return start, (len(self._keys) - 1, len(self._keys[-1]))
        return start, max(start, self._position(range_end))

    def count(self, key: bytes, range_end: bytes) -> int:
        """Returns the number of keys in a range."""
        (first_leaf, start), (last_leaf, end) = self._span(key, range_end)
        return sum(map(len, self._keys[first_leaf:last_leaf])) - start + end

    def scan(self, key: bytes, range_end: bytes) -> Iterator[V]:
        """Returns the values of a range, ascending by key. The map must not change while they are read."""
        (first_leaf, start), (last_leaf, end) = self._span(key, range_end)
        values = self._values
        if first_leaf == last_leaf:
            return iter(values[first_leaf][start:end])
        whole_leaves = values[first_leaf + 1 : last_leaf]
        return chain.from_iterable((values[first_leaf][start:], *whole_leaves, values[last_leaf][:end]))

    def copy(self) -> "KeyIndex[V]":
        """Returns a copy. Another thread may read it while this map is being changed."""
        self._is_shared = [True] * len(self._keys)
        copy: KeyIndex[V] = KeyIndex()
        copy._bounds = self._bounds[:]
        copy._keys = self._keys[:]
        copy._values = self._values[:]
        copy._is_shared = self._is_shared[:]
        copy._size = self._size
        return copy

    def drain(self) -> Iterator[list[V]]:
        """Yields the values leaf by leaf, in key order, and frees each leaf. The map is then unusable."""
        self._keys.reverse()
        self._values.reverse()
        while self._values:
            del self._keys[-1]
            yield self._values.pop()


def in_range(candidate: bytes, key: bytes, range_end: bytes) -> bool:
    """Whether a key is in a range."""
    if not range_end:
        return candidate == key
    return candidate >= key and (range_end == b"\0" or candidate < range_end)


def prefix_end(prefix: bytes) -> bytes:
    """The range_end for all keys with a prefix."""
    stripped = prefix.rstrip(b"\xff")
    return stripped[:-1] + bytes([stripped[-1] + 1]) if stripped else b"\0"
