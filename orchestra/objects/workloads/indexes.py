"""Sets of completion indexes of an Indexed Job, written as in `status.completedIndexes`: `1,3-5,7`.

A range such as `0-99999` is never expanded in memory.
"""

import re
from bisect import bisect_right
from collections.abc import Iterable, Iterator

_RANGE = re.compile(r"(\d{1,10})(?:-(\d{1,10}))?", re.ASCII)


class Indexes:
    """An immutable set of numbers, stored as sorted ranges."""

    def __init__(self, ranges: Iterable[range] = ()) -> None:
        # The ranges are not empty, are in ascending order, and neither overlap nor touch.
        self._ranges: list[range] = []
        for each in sorted(filter(None, ranges), key=lambda each: each.start):
            if self._ranges and each.start <= self._ranges[-1].stop:
                last = self._ranges.pop()
                each = range(last.start, max(last.stop, each.stop))
            self._ranges.append(each)

    @classmethod
    def of(cls, indexes: Iterable[int]) -> "Indexes":
        return cls(range(index, index + 1) for index in indexes)

    @classmethod
    def parse(cls, text: str) -> "Indexes":
        """Parses a text such as `1,3-5,7`. Raises: ValueError with a message for the user."""
        if not text:
            return cls()
        ranges: list[range] = []
        for part in text.split(","):
            found = _RANGE.fullmatch(part)
            each = range(int(found[1]), int(found[2] or found[1]) + 1) if found else range(0)
            # The range is empty if the part is malformed, or runs backwards like `5-3`.
            if not each or (ranges and each.start < ranges[-1].stop):
                raise ValueError("must be numbers and ranges in rising order, such as 1,3-5,7")
            ranges.append(each)
        return cls(ranges)

    def __str__(self) -> str:
        # Only three or more consecutive numbers are written as a range: `1,2` but `1-3`.
        return ",".join(f"{r[0]}-{r[-1]}" if len(r) > 2 else ",".join(map(str, r)) for r in self._ranges)

    def __len__(self) -> int:
        return sum(map(len, self._ranges))

    def __contains__(self, index: int) -> bool:
        at = bisect_right(self._ranges, index, key=lambda each: each.start)
        return at > 0 and index in self._ranges[at - 1]

    def __or__(self, other: "Indexes") -> "Indexes":
        return Indexes(self._ranges + other._ranges)

    def overlap_count(self, other: "Indexes") -> int:
        return len(self) + len(other) - len(self | other)

    def below(self, limit: int) -> "Indexes":
        """Returns the subset of the numbers that are less than `limit`."""
        return Indexes(range(each.start, min(each.stop, limit)) for each in self._ranges)

    def missing(self, limit: int) -> Iterator[int]:
        """Yields, in rising order, the numbers from 0 to `limit` - 1 that are not in the set."""
        start = 0
        for each in self._ranges:
            yield from range(start, min(each.start, limit))
            start = each.stop
        yield from range(start, limit)
