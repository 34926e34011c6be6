"""Memoization caches. They are subclasses of `dict`, so a hit costs no more than a dictionary lookup.

`Memo` is bounded by bytes, and `RecursiveMemo` holds values that refer to each other.
"""

from collections.abc import Callable
from threading import RLock
from typing import TypeVar

K = TypeVar("K")
V = TypeVar("V")

# The estimated overhead of an entry in a `BoundedCache`, beyond the size of its key and value.
_ITEM_BYTES = 200


class BoundedCache(dict[K, V]):
    """A cache that is cleared when it is full."""

    def __init__(self, bytes_max: int) -> None:
        super().__init__()
        self._bytes_max = bytes_max
        self._bytes = 0

    def put(self, key: K, value: V, size: int) -> None:
        """`size` is that of the key and the value together, in bytes."""
        size += _ITEM_BYTES
        if size <= self._bytes_max:
            if self._bytes + size > self._bytes_max:
                self.clear()
                self._bytes = 0
            self._bytes += size
            self[key] = value


class Memo(BoundedCache[K, V]):
    """Caches the results of a pure function: `memo[argument]`.

    make: takes the argument, and returns the result and the combined size of argument and result in bytes.
    """

    def __init__(self, make: Callable[[K], tuple[V, int]], bytes_max: int) -> None:
        super().__init__(bytes_max)
        self._make = make

    def __missing__(self, key: K) -> V:
        value, size = self._make(key)
        self.put(key, value, size)
        return value


class RecursiveMemo(dict[K, V]):
    """Caches values whose references may form cycles, such as the schema of a recursive message type.

    `new` returns an empty value for a key. `fill` completes that value, and may look up any key meanwhile.
    Several threads may share the cache. While one fills a value, others that look it up wait for a lock, and
    so never see it unfinished.
    """

    def __init__(self, new: Callable[[K], V], fill: Callable[[K, V], None]) -> None:
        super().__init__()
        self._new = new
        self._fill = fill
        self._lock = RLock()
        # The values that the current outermost lookup has created. They may refer to each other, so they are
        # added to the dictionary together, once all are filled.
        self._unfinished: dict[K, V] = {}

    def __missing__(self, key: K) -> V:
        with self._lock:
            for values in (self, self._unfinished):
                if key in values:
                    return values[key]
            is_outermost = not self._unfinished
            value = self._unfinished[key] = self._new(key)
            try:
                self._fill(key, value)
                if is_outermost:
                    self.update(self._unfinished)
            finally:
                if is_outermost:
                    self._unfinished.clear()
            return value
