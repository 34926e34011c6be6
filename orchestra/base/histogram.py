"""Counts observed values, such as durations, in buckets, for Prometheus' histograms.

During a scrape, a histogram is passed to `Metrics.histogram`:

    metrics.histogram("name_seconds", "Help.", histogram.bounds, histogram.counts, histogram.total)
"""

from bisect import bisect_left
from collections.abc import Hashable, Sequence
from typing import TypeVar

K = TypeVar("K", bound=Hashable)


def exponential_bounds(start: float, factor: float, count: int) -> tuple[float, ...]:
    """Returns `count` bucket bounds, like `ExponentialBuckets` of Prometheus' client library for Go."""
    return tuple(float(f"{start * factor**power:.10g}") for power in range(count))


class Histogram:
    """The distribution of the values that were observed so far. `bounds` are the buckets' upper bounds."""

    __slots__ = ("bounds", "counts", "total")

    def __init__(self, bounds: Sequence[float]) -> None:
        self.bounds = bounds
        # The number of values in each bucket, not cumulative. The last is for values above all bounds.
        self.counts = [0] * (len(bounds) + 1)
        # The sum of the values.
        self.total = 0.0

    def observe(self, value: float) -> None:
        self.counts[bisect_left(self.bounds, value)] += 1
        self.total += value

    def add(self, other: "Histogram") -> None:
        """Counts the values of another histogram with the same bounds."""
        self.counts = [own + added for own, added in zip(self.counts, other.counts, strict=True)]
        self.total += other.total


class Histograms(dict[K, Histogram]):
    """Histograms with the same bounds, by their labels. Each is created when its key is first used."""

    def __init__(self, bounds: Sequence[float]) -> None:
        super().__init__()
        self._bounds = bounds

    def __missing__(self, key: K) -> Histogram:
        created = self[key] = Histogram(self._bounds)
        return created
