"""Samples are kept small, for a day, and within their bounds."""

import math

import pytest
from hypothesis import given
from hypothesis import strategies as st

from orchestra.features.diagnosis.control.history import series, timeline
from orchestra.features.diagnosis.control.history.series import (
    CLUSTER,
    SeriesStore,
    UsageSample,
    UsageSeries,
    pack,
    unpack,
)
from orchestra.features.diagnosis.control.history.timeline import Timeline
from orchestra.pb import insight_v1_pb2 as pb

START = 1_800_000_000
DAY = 24 * 3600


def filled(seconds, step, sample=lambda time: UsageSample(time, 1.0, 1 << 30, 0, 0, 1)):
    made = UsageSeries()
    for time in range(START, START + seconds, step):
        made.add(pack(sample(time)))
    return made


@given(st.floats(0.001, 1000), st.integers(4 << 20, 1 << 45), st.floats(64, 1e10))
def test_a_sample_is_exact_to_a_thousandth(cores, memory, rate):
    (back,) = unpack(pack(UsageSample(START, cores, memory, rate, rate, 3)))
    assert back == pytest.approx((START, cores, memory, rate, rate, 3), rel=1e-3)


@given(st.floats(), st.integers(0, 1 << 40), st.binary(max_size=60))
def test_whatever_an_agent_or_a_master_sends_can_be_kept(value, restarts, junk):
    made = UsageSeries()
    made.add(pack(UsageSample(START, value, value, value, value, restarts)) + junk)
    assert list(unpack(made.between(0)))


def test_what_was_not_measured_is_never_taken_for_zero():
    total = UsageSample(START, memory_bytes=5).plus(UsageSample(START, cores=2.0, memory_bytes=1, restarts=1))
    assert (total.cores, total.memory_bytes, total.restarts) == (2.0, 6, 1)
    assert math.isnan(total.sent_per_second)


def test_an_hour_stays_fine_and_a_day_takes_six_kilobytes():
    made = filled(2 * DAY, 30)
    times = [each.time for each in unpack(made.between(0))]
    assert DAY - 300 <= times[-1] - times[0] <= DAY
    assert times[-120:] == list(range(times[-1] - 119 * 30, times[-1] + 1, 30))
    assert len(made.between(0)) < 6000


def test_merging_keeps_the_mean_cpu_the_peak_of_memory_and_every_restart():
    def sample(time):
        is_spike = time == START + 60
        return UsageSample(time, 11.0 if is_spike else 1.0, (8 if is_spike else 1) << 30, 0, 0, 1)

    samples = list(unpack(filled(3 * 3600, 30, sample).between(0)))
    assert samples[0] == (START + 270, 2.0, 8 << 30, 0, 0, 10)
    assert sum(each.restarts for each in samples) == 360


def test_short_intervals_do_not_make_a_series_longer():
    assert len(filled(7200, 1)) <= 24 + series.FINE_MAX + series.STEP_SECONDS


def test_a_copy_that_overlaps_gives_the_same_series():
    original, copy = filled(5 * 3600, 30), UsageSeries()
    copy.add(original.between(0, START + 9000))
    copy.add(original.between(START + 8000))
    assert copy.between(0) == original.between(0)


def test_a_full_shelf_replaces_only_series_that_have_ended(monkeypatch):
    monkeypatch.setattr(series, "POD_SERIES_MAX", 2)
    shelf = SeriesStore()

    def add(name, time):
        shelf.add(("Pod", "default", name), pack(UsageSample(START + time)))
        return [subject[2] for subject in shelf.subjects(with_pods=True) if subject != CLUSTER]

    add("a", 0), add("b", 0)
    assert add("c", 30) == ["a", "b"]
    add("a", 1000)
    assert add("c", 1000) == ["a", "c"]
    shelf.expire(START + 1001 + DAY)
    assert shelf.subjects(with_pods=True) == []


def entry(id_, time, type_=pb.Mark.EVENT, **fields):
    return pb.Mark(id=str(id_), time=time, type=type_, **fields)


def ids(encoded):
    return [pb.Mark.FromString(each).id for each in encoded]


def test_floods_of_events_and_of_a_programs_changes_leave_the_other_entries():
    entries = Timeline()
    entries.add(entry("ada", 1, pb.Mark.CHANGE, user="ada"))
    entries.add(entry("leader", 2, pb.Mark.FAILOVER))
    for number in range(10_000):
        entries.add(entry(number, 3, warning=True, text="x" * 200))
        entries.add(entry(number, 3, pb.Mark.CHANGE, user="system:serviceaccount:default:operator"))
        entries.add(entry(number, 3, pb.Mark.FAILOVER, subject=pb.Ref(kind="Node", name="n1")))
    assert ids(entries.between(0, 2)) == ["leader", "ada"]
    assert sum(map(len, entries.after(0))) < 3 * timeline.RING_BYTES


def test_an_event_that_repeats_replaces_its_entry_and_a_copy_of_an_older_one_does_not():
    entries = Timeline()
    entries.add(entry("e", 1, count=1))
    seen = entries.serial
    entries.add(entry("e", 5, count=2))
    entries.add(entry("e", 1, count=1))
    assert [pb.Mark.FromString(each).count for each in entries.after(seen)] == [2]
    entries.expire(6 + DAY)
    assert entries.after(0) == []


def test_a_merged_sample_that_may_hold_an_earlier_time_is_passed_over():
    series = UsageSeries()
    for time in range(3000, 3600, 30):
        series.add(pack(UsageSample(time, cores=1)))
    assert series.first_after(3100) == 3101
    series.add(pack(UsageSample(9000, cores=1)))
    assert series.first_after(3100) == 3300
