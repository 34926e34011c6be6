"""A cache that is bounded by the size of what it holds, and whose hits cost a dict's look-up."""

from collections.abc import Callable
from typing import TypeVar

K = TypeVar("K")
V = TypeVar("V")

# What an item costs beside the size that it states.
_ITEM_BYTES = 200


class Memo(dict[K, V]):
    """Remembers the results of a pure function: `memo[argument]`. It starts anew when it is full.

    make: returns the result, and how many bytes it and its argument take.
    """

    def __init__(self, make: Callable[[K], tuple[V, int]], bytes_max: int) -> None:
        super().__init__()
        self._make = make
        self._bytes_max = bytes_max
        self._bytes = 0

    def __missing__(self, key: K) -> V:
        value, size = self._make(key)
        size += _ITEM_BYTES
        if size <= self._bytes_max:
            if self._bytes + size > self._bytes_max:
                self.clear()
                self._bytes = 0
            self._bytes += size
            self[key] = value
        return value
