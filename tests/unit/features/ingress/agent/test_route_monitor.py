"""What the agent makes of HAProxy's records of requests."""

import tracemalloc

import pytest

from orchestra.aio.prometheus import Metrics
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import routes_v1_pb2 as routes
from orchestra_agent.features.ingress.haproxy.request_log.labels import Label
from orchestra_agent.features.ingress.monitoring.monitor import EXPOSED_LABELS_MAX, RouteMonitor
from orchestra_agent.features.ingress.monitoring.recent_lines import (
    ROUTE_BYTES_MAX,
    TOTAL_BYTES_MAX,
    RecentLines,
)
from tests.manual_clock import ManualClock

WEB = "Ingress/default/web"
BUCKET = (
    'orchestra_route_latency_seconds_bucket{backend="default/web",kind="Ingress",le="%s",namespace="default",'
    'route="web"}'
)


def message(route=WEB, status=200, ms=3, *, state="--", body_ms=0, backend=">default/web/80", line=None):
    """A message of the ring buffer. With a `line`, it is that of a route with an access log."""
    record = f"{status} {state} ms={ms} body_ms={body_ms} route={route}{backend}"
    if line is None:
        return f'\n<6>{record} client=10.0.0.1 "a.org" "/"'.encode()
    return f"\n<5>1 2026-01-01T00:00:00.000000+00:00 - haproxy 7 - {record} {line}".encode()


def samples(monitor):
    metrics = Metrics()
    monitor.add_metrics(metrics)
    lines = (line.rpartition(" ") for line in metrics.text().splitlines() if not line.startswith("#"))
    return {series: float(value) for series, _, value in lines}


def lines_of(monitor, route=WEB, **query):
    return [line.text for line in monitor.report(wire.RouteQuery(log_of=route, **query)).lines]


def test_a_proxy_without_requests_adds_no_metrics():
    assert samples(RouteMonitor(ManualClock())) == {}


def test_latency_ends_with_the_headers_and_a_client_that_leaves_is_no_server_error():
    monitor = RouteMonitor(ManualClock())
    monitor.consume(message(ms=5) * 2 + message(status=101, ms=900_006, body_ms=900_000))
    monitor.consume(message(status=503, state="CC", ms=40_000, body_ms=-1) + message(status=-1, ms=-1))
    monitor.consume(message(status=999) + b"\n<5>10 events dropped\n<4>Proxy f stopped")
    monitor.consume(message(line="2 events dropped\0"))
    labels = 'backend="default/web",kind="Ingress",namespace="default",route="web"'
    found = samples(monitor)
    by_class = [found[f'orchestra_route_requests_total{{{labels},status="{n}xx"}}'] for n in range(1, 6)]
    assert by_class == [1, 2, 0, 2, 1]
    assert [found[BUCKET % bound] for bound in ("0.001", "0.005", "0.01", "30.0", "+Inf")] == [1, 4, 5, 5, 6]
    assert found[f"orchestra_route_latency_seconds_sum{{{labels}}}"] == 40.019
    assert found["orchestra_route_requests_uncounted_total"] == 12


def test_rates_cover_the_last_minute_and_totals_stay():
    clock = ManualClock()
    monitor = RouteMonitor(clock)

    def rates():
        return [each.by_status_class[1] for each in monitor.report(wire.RouteQuery()).rates]

    for second in range(1, 121):
        clock.advance(1)
        monitor.consume(message() * 10 + message("-", 404, backend=""))
        if second in (3, 120):
            assert rates() == [pytest.approx(10, rel=0.02)]
    clock.advance(61)
    assert rates() == []
    assert 1200 in samples(monitor).values()


def test_a_busy_route_is_counted_exactly_and_gets_the_latencies_of_its_samples():
    clock = ManualClock()
    monitor = RouteMonitor(clock)
    switches = {"web": False, "calm": None, "logged": True}
    labels = {Label(f"Ingress/default/{name}", "default/web"): each for name, each in switches.items()}
    monitor.expect(labels, routes.AccessLog())
    monitor.consume(
        (message(ms=1) + message("Ingress/default/logged")) * 600 + message("Ingress/default/calm")
    )
    clock.advance(1)
    text = f"{WEB}>default/web/80"
    assert monitor.busy_suffixes() == {f":{text}:quiet"}
    monitor.consume(message(ms=5, state="--1") * 3 + message(ms=50, state="--1"))
    monitor.consume_counts({text: 800, "Ingress/default/removed>default/web/80": 5})
    clock.advance(1)
    assert monitor.busy_suffixes() == {f":{text}:quiet"}
    # Without a new sample, the latest latency stands in.
    monitor.consume_counts({text: 7})
    clock.advance(1)
    assert monitor.busy_suffixes() == {f":{text}:quiet"}
    clock.advance(4)
    assert monitor.busy_suffixes() == set()
    found = samples(monitor)
    assert [found[BUCKET % bound] for bound in ("0.001", "0.025", "+Inf")] == [600, 1200, 1407]
    assert not any("removed" in name for name in found)


def test_a_removed_route_leaves_nothing_behind():
    monitor = RouteMonitor(ManualClock())
    monitor.consume(message(line="one"))
    monitor.expect({Label("Ingress/default/other", ""): None}, routes.AccessLog())
    monitor.consume(message(line="late"))
    assert (samples(monitor), lines_of(monitor), monitor.report(wire.RouteQuery()).rates) == ({}, [], [])


def test_a_scrape_is_bounded():
    monitor = RouteMonitor(ManualClock())
    monitor.consume(b"".join(message(f"{WEB}{number}") for number in range(EXPOSED_LABELS_MAX + 3)))
    found = samples(monitor)
    assert sum("_count{" in name for name in found) == EXPOSED_LABELS_MAX
    assert found["orchestra_routes_omitted"] == 3
    monitor = RouteMonitor(ManualClock())
    monitor.consume(b"".join(message(f"{WEB}{number:0200}") for number in range(EXPOSED_LABELS_MAX)))
    assert sum(map(len, samples(monitor))) < 3 << 20


def test_text_that_looks_like_a_record_stays_in_its_own_route():
    monitor = RouteMonitor(ManualClock())
    forged = message("Ingress/victim/web", 500, line="forged").decode().strip()
    monitor.consume(message(line=forged))
    assert (lines_of(monitor), lines_of(monitor, "Ingress/victim/web")) == ([forged.encode()], [])
    assert not any("victim" in name for name in samples(monitor))


def test_busy_routes_do_not_displace_the_lines_of_a_quiet_one():
    monitor = RouteMonitor(ManualClock())
    monitor.consume(message(line="one") + message(line="two") + message(line="three"))
    busy = [f"{WEB}{number}" for number in range(20)]
    for route in busy:
        monitor.consume(message(route, line="x" * 3900) * 80)
    sizes = [sum(map(len, lines_of(monitor, route))) for route in busy]
    assert 0 < min(sizes) <= max(sizes) <= ROUTE_BYTES_MAX
    assert sum(sizes) <= TOTAL_BYTES_MAX
    first, *_ = monitor.report(wire.RouteQuery(log_of=WEB)).lines
    assert lines_of(monitor, after_ns=first.time_ns) == [b"two", b"three"]
    assert [lines_of(monitor, tail_lines=count) for count in (0, 1)] == [[], [b"three"]]


def test_the_lines_of_many_routes_stay_within_the_limit_on_memory():
    routes = [f"{WEB}{number}" for number in range(10_000)]
    lines = RecentLines()
    tracemalloc.start()
    try:
        for route in routes:
            lines.add(route, b"x" * 200, 0)
        size, _ = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert size < TOTAL_BYTES_MAX
