"""Counts the ingress proxy's requests for each route and Service: in total, and in the last minute.

The totals are for Prometheus, and the rates for the dashboard and `orchestra top`.
"""

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Container, Iterable, Iterator
from typing import Final

from orchestra.pb import agent_v1_pb2 as wire
from orchestra_agent.features.ingress.haproxy.request_log.labels import Label
from orchestra_agent.features.ingress.haproxy.request_log.records import Requests

# The upper bounds of the latency histogram's buckets. HAProxy measures whole milliseconds.
LATENCY_BOUNDS_MS: Final = (1, 5, 10, 25, 50, 100, 250, 500, 1000, 2500, 5000, 10_000, 30_000)
# The rates cover this many periods, of which the last has not ended yet. Each takes about 400 bytes for each
# label that has had a request in it.
_PERIODS: Final = 6
_PERIOD_SECONDS: Final = 10


class Counts:
    """The requests with one label."""

    __slots__ = ("by_latency", "by_status_class", "latency_ms")

    def __init__(self) -> None:
        # Index 0 is for the statuses 1xx.
        self.by_status_class = [0] * 5
        # Not cumulative. The last item is for the latencies above all bounds.
        self.by_latency = [0] * (len(LATENCY_BOUNDS_MS) + 1)
        # The sum of the latencies.
        self.latency_ms = 0

    def add(self, requests: Requests) -> None:
        self.by_status_class[requests.status_class - 1] += requests.number
        self.by_latency[bisect_left(LATENCY_BOUNDS_MS, requests.latency_ms)] += requests.number
        self.latency_ms += requests.latency_ms * requests.number


class RouteCounters:
    """The counts of all labels that have had a request. Times are in seconds, from a monotonic clock."""

    def __init__(self, now: float) -> None:
        # In the order of the labels' first requests.
        self.totals: defaultdict[Label, Counts] = defaultdict(Counts)
        # By the period's number, the oldest first.
        self._recent: dict[int, defaultdict[Label, Counts]] = {}
        self._began = now

    def add(self, batch: Iterable[Requests], now: float) -> None:
        """Counts requests that have just ended."""
        self._forget_old_periods(now)
        current = self._recent.setdefault(int(now // _PERIOD_SECONDS), defaultdict(Counts))
        for requests in batch:
            self.totals[requests.label].add(requests)
            current[requests.label].add(requests)

    def keep_only(self, labels: Container[Label]) -> None:
        """Forgets all other labels."""
        for counts in (self.totals, *self._recent.values()):
            for label in [label for label in counts if label not in labels]:
                del counts[label]

    def rates(self, now: float) -> Iterator[wire.RouteRates]:
        """Yields the requests per second in about the last minute, for each label that has had any."""
        window_start = self._forget_old_periods(now)
        seconds = max(now - max(window_start, self._began), 1.0)
        periods: defaultdict[Label, list[Counts]] = defaultdict(list)
        for period in self._recent.values():
            for label, counts in period.items():
                periods[label].append(counts)
        for label, parts in periods.items():
            yield wire.RouteRates(
                route=label.route,
                backend=label.backend,
                by_status_class=_per_second((each.by_status_class for each in parts), seconds),
                by_latency=_per_second((each.by_latency for each in parts), seconds),
            )

    def _forget_old_periods(self, now: float) -> float:
        """Returns the time at which the oldest remaining period begins."""
        first = int(now // _PERIOD_SECONDS) - _PERIODS + 1
        for number in [number for number in self._recent if number < first]:
            del self._recent[number]
        return first * _PERIOD_SECONDS


def _per_second(rows: Iterable[list[int]], seconds: float) -> list[float]:
    return [sum(column) / seconds for column in zip(*rows, strict=True)]
