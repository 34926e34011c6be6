"""Sums the request rates that the nodes' ingress proxies report, for a route or for an application.

A route is named as KIND/NAMESPACE/NAME, and a "backend" is a Service, named as NAMESPACE/NAME. This module
does no I/O.
"""

import math
from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import NamedTuple

from orchestra.pb import agent_v1_pb2 as agent
from orchestra.pb import insight_v1_pb2 as pb


class _Share(NamedTuple):
    """One node's report about one pair of a route and a backend."""

    rates: agent.RouteRates
    # The upper bound of each item of `rates.by_latency`. The last is infinite.
    bounds_seconds: Sequence[float]


class RouteRates:
    """The rates of the whole cluster at one time. It is false if no route has had a request."""

    def __init__(self, reports: Iterable[agent.RouteReport]) -> None:
        self._by_route: dict[str, list[_Share]] = {}
        self._by_backend: dict[str, list[_Share]] = {}
        # Whether the cluster's settings turn the counting off.
        self.is_disabled = False
        for report in reports:
            self.is_disabled |= report.no_metrics
            bounds = [*(bound / 1000 for bound in report.latency_bounds_ms), math.inf]
            for rates in report.rates:
                share = _Share(rates, bounds)
                self._by_route.setdefault(rates.route, []).append(share)
                self._by_backend.setdefault(rates.backend, []).append(share)

    def __bool__(self) -> bool:
        return bool(self._by_route)

    def routes(self) -> list[str]:
        """Returns the routes that have had requests, in sorted order."""
        return sorted(self._by_route)

    def of_route(self, route: str) -> pb.Traffic | None:
        """Returns a route's traffic, or None if it has had none."""
        return _summed(self._by_route.get(route, ()))

    def of_backends(self, backends: Iterable[str], is_visible: Callable[[str], bool]) -> pb.Traffic | None:
        """Returns the traffic that some Services get through the routes which `is_visible` accepts."""
        shares = (share for backend in backends for share in self._by_backend.get(backend, ()))
        return _summed(share for share in shares if is_visible(share.rates.route))


def _summed(shares: Iterable[_Share]) -> pb.Traffic | None:
    # By the first digit of the status.
    by_status: defaultdict[int, float] = defaultdict(float)
    by_latency: defaultdict[float, float] = defaultdict(float)
    for rates, bounds_seconds in shares:
        for status_class, rate in enumerate(rates.by_status_class, 1):
            by_status[status_class] += rate
        for bound, rate in zip(bounds_seconds, rates.by_latency, strict=False):
            by_latency[bound] += rate
    total = sum(by_status.values())
    # The comparison is also false for the values NaN and infinity, which JSON cannot express.
    if not 0 < total < math.inf:
        return None
    return pb.Traffic(
        requests_per_second=total,
        client_error_share=by_status[4] / total,
        server_error_share=by_status[5] / total,
        median_seconds=_quantile(by_latency, 0.5),
        p95_seconds=_quantile(by_latency, 0.95),
    )


def _quantile(buckets: Mapping[float, float], quantile: float) -> float:
    """Estimates a quantile as Prometheus does, by linear interpolation within the bucket that has it."""
    remaining = quantile * sum(buckets.values())
    lower = 0.0
    for upper, count in sorted(buckets.items()):
        if upper == math.inf:
            break
        if 0 < remaining <= count:
            return lower + (upper - lower) * remaining / count
        remaining -= count
        lower = upper
    return lower
