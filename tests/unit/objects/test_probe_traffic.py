"""What a probe makes of its requests."""

from orchestra.objects.probe_traffic import Outage, Traffic, TrafficCounter


def counter_with(*successes: float) -> TrafficCounter:
    counter = TrafficCounter()
    for now in successes:
        counter.succeed(now)
    return counter


def test_a_short_gap_is_no_outage() -> None:
    assert counter_with(0.25, 1, 1.25).traffic(1.5) == Traffic(1.5, 3, {}, 0.75, ())


def test_gaps_count_from_the_start_and_until_the_end() -> None:
    traffic = counter_with(2, 2.5, 3.5).traffic(7)
    assert traffic.outages == (Outage(0, 2), Outage(2.5, 3.5), Outage(3.5, 7))
    assert traffic.longest_gap == 3.5


def test_reading_changes_nothing_and_failures_end_no_outage() -> None:
    counter = counter_with(0.5)
    counter.fail("timed out")
    earlier = counter.traffic(2)
    counter.fail("timed out")
    counter.succeed(3)
    assert earlier == Traffic(2, 2, {"timed out": 1}, 1.5, (Outage(0.5, 2),))
    assert counter.traffic(3) == Traffic(3, 4, {"timed out": 2}, 2.5, (Outage(0.5, 3),))


def test_memory_is_bounded_but_totals_stay_right() -> None:
    counter = counter_with(*range(1, 2000), 2010)
    for number in range(100):
        counter.fail(f"error {number}")
    traffic = counter.traffic(2010)
    assert (len(traffic.outages), traffic.longest_gap) == (1000, 11)
    assert (len(traffic.errors), traffic.errors["other errors"], traffic.failed) == (21, 80, 100)


def test_it_survives_the_wire_and_describes_itself() -> None:
    traffic = Traffic(4.5, 9, {"status 503": 1, "timed out": 2}, 1.25, (Outage(1, 2.25),))
    assert Traffic.from_message(traffic.to_message()) == traffic
    assert repr(traffic) == "<3 of 9 requests failed, longest gap 1.25 s: 2 × timed out, 1 × status 503>"
    assert repr(Traffic(0, 0, {}, 0, ())) == "<0 of 0 requests failed, longest gap 0.00 s>"
