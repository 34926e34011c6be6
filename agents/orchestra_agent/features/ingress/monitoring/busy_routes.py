"""Finds the routes whose requests are worth sampling, and estimates the latencies of their requests.

`../haproxy/request_log/sampling.py` explains the sampling. A "label text" names a route and a Service's port,
as HAProxy logs it. Times are in seconds, from a monotonic clock.
"""

import random
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator
from typing import Final

from orchestra_agent.features.ingress.haproxy.request_log.labels import parse_label
from orchestra_agent.features.ingress.haproxy.request_log.records import Requests

# From this many successful requests per second on, a route has about 300 samples per minute.
BUSY_RATE: Final = 500
# HAProxy compares each response with all busy routes in turn.
_BUSY_ROUTES_MAX: Final = 16
# A route stays busy for this long. Otherwise sampling would be off again at the start of each burst.
_HOLD_SECONDS: Final = 5
_SUCCESS: Final = 2


class BusyRoutes:
    """The successful requests since the busy routes were last chosen. All keys are label texts."""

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
