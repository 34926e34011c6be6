"""`RouteMonitor`: takes the records of the ingress proxy's requests, and answers questions about them."""

import heapq
import random
from bisect import bisect_right
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator, Mapping, Set
from datetime import UTC, datetime
from itertools import accumulate, islice
from typing import TYPE_CHECKING, Final

from orchestra.base.clock import Clock
from orchestra.base.units import NS_PER_SECOND
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import routes_v1_pb2 as routes
from orchestra_agent.features.ingress.haproxy.request_log import records
from orchestra_agent.features.ingress.haproxy.request_log.labels import (
    Label,
    is_logged,
    leads_to_service,
    parse_label,
    target_suffix,
)
from orchestra_agent.features.ingress.haproxy.request_log.records import Requests
from orchestra_agent.features.ingress.monitoring.counters import LATENCY_BOUNDS_MS, RouteCounters
from orchestra_agent.features.ingress.monitoring.recent_lines import RecentLines

if TYPE_CHECKING:
    from orchestra.aio.prometheus import Metrics

# The most pairs of a route and a Service in a scrape, and in a report of rates.
EXPOSED_LABELS_MAX: Final = 1000
_REPORTED_LABELS_MAX: Final = 2000
# The limit on the total length of the names in a scrape. Each pair has 21 series, and the whole scrape has to
# fit into a message of 4 MiB to the masters.
_NAME_CHARS_MAX: Final = 60_000
_NO_ROUTE: Final = Label("", "")
# From this many successful requests per second on, a route has about 300 samples per minute.
BUSY_RATE: Final = 500
# HAProxy compares each response with all busy routes in turn.
_BUSY_ROUTES_MAX: Final = 16
# A route stays busy for this long. Otherwise sampling would be off again at the start of each burst.
_HOLD_SECONDS: Final = 5
_SUCCESS: Final = 2


class RouteMonitor:
    """The counters and the recent log lines of this node's routes."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._counters = RouteCounters(self._now())
        self._busy_routes = BusyRoutes(self._now())
        self._lines = RecentLines()
        # The labels of the proxy's configuration, each with its route's switch for the access log. It is None
        # until a restarted agent has learned them.
        self._labels: dict[Label, bool | None] | None = None
        # The routes whose successful requests are logged too.
        self._logged_routes: set[str] = set()
        self._is_counting = True
        self._uncounted = 0

    def _now(self) -> float:
        return self._clock.monotonic_ns() / NS_PER_SECOND

    def expect(self, labels: Mapping[Label, bool | None], settings: routes.AccessLog) -> None:
        """Takes the labels of a new configuration, with their log switches, and forgets all others."""
        self._labels = {**labels, _NO_ROUTE: None}
        self._logged_routes = {label.route for label, switch in labels.items() if is_logged(switch, settings)}
        self._is_counting = not settings.no_metrics
        self._counters.keep_only(self._labels if self._is_counting else ())
        self._lines.keep_only({label.route for label in labels})

    def consume(self, messages: bytes) -> None:
        """Takes messages from HAProxy's ring buffer. Those of a route that has been removed are dropped."""
        messages, dropped = records.without_notices(messages)
        self._uncounted += dropped
        if self._is_counting:
            batch = [each for each in records.requests_in(messages) if self._is_expected(each.label)]
            for requests in batch:
                self._busy_routes.add(requests)
            self._counters.add((each for each in batch if not each.is_sample), self._now())
        now_ns = self._clock.wall_ns()
        for label, text in records.logged_lines(
            messages, datetime.fromtimestamp(now_ns / NS_PER_SECOND, UTC)
        ):
            if label.route and self._is_expected(label):
                self._lines.add(label.route, text, now_ns)

    def busy_suffixes(self) -> Set[str]:
        """Returns the routes that HAProxy should sample from now on. A route with an access log never is."""
        switches = self._labels or {}

        def may_sample(text: str) -> bool:
            label = parse_label(text)
            return leads_to_service(text) and label in switches and label.route not in self._logged_routes

        busy = self._busy_routes.choose(self._now(), may_sample)
        return {target_suffix(text, switches[parse_label(text)]) for text in busy}

    def consume_counts(self, counts: Mapping[str, int]) -> None:
        """Takes the numbers of successful requests that HAProxy has only counted, by their label's text."""
        for text, number in counts.items():
            if number and self._is_counting and self._is_expected(parse_label(text)):
                self._counters.add(self._busy_routes.estimate(text, number), self._now())

    def _is_expected(self, label: Label) -> bool:
        return self._labels is None or label in self._labels

    def report(self, query: wire.RouteQuery) -> wire.RouteReport:
        """Answers a master's query."""
        if not query.log_of:
            routed = (each for each in self._counters.rates(self._now()) if each.route)
            rates = heapq.nlargest(_REPORTED_LABELS_MAX, routed, key=lambda each: sum(each.by_status_class))
            return wire.RouteReport(
                rates=rates, latency_bounds_ms=LATENCY_BOUNDS_MS, no_metrics=not self._is_counting
            )
        lines = self._lines.after(query.log_of, query.after_ns)
        if query.HasField("tail_lines"):
            lines = lines[max(len(lines) - query.tail_lines, 0) :]
        return wire.RouteReport(
            lines=(wire.RouteLogLine(time_ns=line.time_ns, text=line.text) for line in lines),
            newest_ns=self._lines.newest_ns,
            is_logged=query.log_of in self._logged_routes,
        )

    def add_metrics(self, metrics: "Metrics") -> None:
        """Adds the totals to a scrape."""
        totals = self._counters.totals
        bounds = [bound / 1000 for bound in LATENCY_BOUNDS_MS]
        sizes = accumulate(len(label.route) + len(label.backend) for label in totals)
        exposed = min(bisect_right(list(sizes), _NAME_CHARS_MAX), EXPOSED_LABELS_MAX)
        for label, counts in islice(totals.items(), exposed):
            kind, namespace, name = label.route.split("/") if label.route else ("", "", "")
            labels = {"kind": kind, "namespace": namespace, "route": name, "backend": label.backend}
            # A class is there with 0 before its first request, which `rate` would otherwise miss.
            for status_class, count in enumerate(counts.by_status_class, 1):
                metrics.counter(
                    "orchestra_route_requests_total",
                    "Requests that have ended, by the class of their status, such as 2xx.",
                    count,
                    status=f"{status_class}xx",
                    **labels,
                )
            metrics.histogram(
                "orchestra_route_latency_seconds",
                "Time from the first byte of a request to the headers of its response.",
                bounds,
                counts.by_latency,
                counts.latency_ms / 1000,
                **labels,
            )
        if totals:
            metrics.counter(
                "orchestra_route_requests_uncounted_total",
                "Requests that are missing from the metrics, because the agent was too busy.",
                self._uncounted,
            )
            metrics.gauge(
                "orchestra_routes_omitted",
                f"Pairs of a route and a backend that are left out. The limit is {EXPOSED_LABELS_MAX}.",
                len(totals) - exposed,
            )


class BusyRoutes:
    """The successful requests since the busy routes were last chosen. All keys are label texts.

    `../haproxy/request_log/sampling.py` explains the sampling. A "label text" names a route and a Service's
    port, as HAProxy logs it. Times are in seconds, from a monotonic clock.
    """

    def __init__(self, now: float) -> None:
        self._began = now
        self._successes: Counter[str] = Counter()
        # The numbers of the samples that have not been used yet, by their latency in milliseconds.
        self._samples: defaultdict[str, Counter[int]] = defaultdict(Counter)
        # The latest latency of each route that is or may become busy. It stands in for missing samples.
        self._latest_ms: dict[str, int] = {}
        self._busy: list[str] = []
        # Until when each busy route stays busy even without further requests.
        self._busy_until: dict[str, float] = {}

    def add(self, requests: Requests) -> None:
        """Notes requests that have had records of their own, or that are samples."""
        text = requests.label_text
        if requests.is_sample:
            self._samples[text][requests.latency_ms] += requests.number
        elif requests.status_class == _SUCCESS:
            self._successes[text] += requests.number
        else:
            return
        self._latest_ms[text] = requests.latency_ms

    def estimate(self, text: str, number: int) -> Iterator[Requests]:
        """Yields exactly `number` successful requests, whose latencies are distributed like the samples."""
        self._successes[text] += number
        samples = self._samples.pop(text, None) or Counter([self._latest_ms.get(text, 0)])
        total = samples.total()
        # The random start of the remainder makes the rounding fair to all latencies.
        remainder = random.randrange(total)
        for latency_ms, count in samples.items():
            share, remainder = divmod(number * count + remainder, total)
            yield Requests(parse_label(text), text, _SUCCESS, latency_ms, share)

    def choose(self, now: float, may_sample: Callable[[str], bool]) -> list[str]:
        """Returns the busiest routes of the last seconds, among the routes that `may_sample` accepts."""
        least = BUSY_RATE * max(now - self._began, 1.0)
        for text, number in self._successes.items():
            if number >= least:
                self._busy_until[text] = now + _HOLD_SECONDS
        candidates = Counter(
            {
                text: self._successes[text]
                for text, until in self._busy_until.items()
                if now < until and may_sample(text)
            }
        )
        busy = [text for text, _ in candidates.most_common(_BUSY_ROUTES_MAX)]
        self._busy_until = {text: self._busy_until[text] for text in busy}
        # The last requests of a route that has calmed down are still to be estimated.
        needed = {*busy, *self._busy}
        self._latest_ms = {text: ms for text, ms in self._latest_ms.items() if text in needed}
        for text in self._samples.keys() - needed:
            del self._samples[text]
        self._busy = busy
        self._successes.clear()
        self._began = now
        return busy
