"""What an agent reports about a followed pod, and when, for loads of known shapes."""

import random
from collections.abc import Callable
from typing import NamedTuple

import pytest

from orchestra.base.units import NS_PER_MS
from orchestra.pb.agent_v1_pb2 import LoadQuery, LoadReport
from orchestra_agent.server.autoscaling.load_watch import ContainerSample, LoadWatch

MIB = 1 << 20
# A function of the time in milliseconds.
Shape = Callable[[int], int]


class Told(NamedTuple):
    at_ms: int
    window_ms: int
    containers: dict[str, tuple[int, int]]
    has_risen: bool

    @property
    def cpu(self) -> int:
        return self.containers["main"][0]


class Pod:
    """A followed pod whose container "main" has a load, in steps of 10 ms. It is asked every 15 s."""

    def __init__(self, cpu: Shape, memory: Shape = lambda ms: 50 * MIB, *, age_ms: int = 60_000) -> None:
        self.watch = LoadWatch()
        self.watch.follow(0, ["p"])
        self.cpu, self.memory = cpu, memory
        self.now_ms, self.started_ms, self.run, self.cpu_ns = 0, -age_ms, 1, 0
        self.others: dict[str, ContainerSample] = {}
        self.is_running = True

    def restart(self) -> None:
        self.started_ms, self.run, self.cpu_ns = self.now_ms, self.run + 1, 0

    def until(self, end_ms: int) -> list[Told]:
        told = []
        while self.now_ms < end_ms:
            self.cpu_ns += sum(self.cpu(ms) * 10_000 for ms in range(self.now_ms, self.now_ms + 500, 10))
            self.now_ms += 500
            age_ns = (self.now_ms - self.started_ms) * NS_PER_MS
            main = ContainerSample(self.run, age_ns, self.cpu_ns, self.memory(self.now_ms))
            samples = {"p": {"main": main, **self.others}} if self.is_running else {}
            told += self._told(self.watch.step(self.now_ms * NS_PER_MS, samples))
            if self.now_ms % 15_000 == 500:
                told += self.ask()
        return told

    def ask(self, window_ms: int = 0) -> list[Told]:
        return self._told(self.watch.answer(self.now_ms * NS_PER_MS, LoadQuery(window_ms=window_ms)))

    def _told(self, report: LoadReport) -> list[Told]:
        told = []
        for pod in report.pods:
            used = {c.name: (c.usage.cpu_millis, c.usage.memory_bytes) for c in pod.containers}
            told.append(Told(self.now_ms, pod.window_ms, used, "p" in report.risen))
        return told


def rises(told: list[Told]) -> list[Told]:
    return [each for each in told if each.has_risen]


def test_a_steady_load_is_reported_in_windows_without_gaps() -> None:
    told = Pod(lambda ms: 200).until(61_000)
    assert [(each.at_ms, each.window_ms) for each in told] == [
        (5500, 5000),
        (15_500, 10_000),
        (30_500, 15_000),
        (45_500, 15_000),
        (60_500, 15_000),
    ]
    assert all(each.containers == {"main": (200, 50 * MIB)} and not each.has_risen for each in told)


@pytest.mark.parametrize(("before", "after"), [(0, 1000), (0, 50), (400, 600)])
@pytest.mark.parametrize("step_ms", [4200, 20_000, 20_490, 29_300, 30_600])
def test_a_step_is_reported_once_within_two_seconds_at_its_full_height(before, after, step_ms) -> None:
    told = Pod(lambda ms: after if ms >= step_ms else before).until(70_000)
    (rise,) = rises(told)
    assert rise.cpu == after
    assert rise.at_ms - step_ms <= 2500 if before else rise.at_ms - step_ms <= 2100
    assert {each.cpu for each in told if each.at_ms > rise.at_ms} == {after}


@pytest.mark.parametrize("length_ms", [100, 1000])
@pytest.mark.parametrize("start_ms", [20_000, 20_250, 20_450])
def test_a_blip_is_no_rise_and_counts_in_the_mean(start_ms: int, length_ms: int) -> None:
    told = Pod(lambda ms: 3000 if start_ms <= ms < start_ms + length_ms else 0).until(46_000)
    assert not rises(told)
    assert [each.cpu for each in told] == [0, 0, length_ms // 5, 0]


@pytest.mark.parametrize(("period_ms", "busy_ms"), [(1000, 100), (5000, 2500), (7500, 3000), (60_000, 4000)])
def test_a_periodic_load_is_no_rise_from_its_second_period_on(period_ms: int, busy_ms: int) -> None:
    pod = Pod(lambda ms: 1000 if ms % period_ms >= period_ms - busy_ms else 0)
    pod.until(75_500)
    told = pod.until(315_500)
    assert not rises(told)
    assert sum(each.cpu for each in told) / len(told) == pytest.approx(1000 * busy_ms / period_ms, abs=1)


def test_a_lasting_rise_is_found_among_bursts_of_the_same_height() -> None:
    pod = Pod(lambda ms: 1000 if ms >= 65_000 or ms % 10_000 < 2000 else 0)
    pod.until(65_000)
    assert [(each.at_ms, each.cpu) for each in rises(pod.until(90_000))] == [(71_000, 1000)]


def test_requests_at_random_times_are_no_rise() -> None:
    rng = random.Random(1)
    # Five requests a second of 20 ms each, for an hour.
    pod = Pod(lambda ms: 2000 if rng.random() < 0.05 else 0)
    assert not rises(pod.until(3_600_000))


def test_a_rise_of_memory_keeps_the_long_window_of_the_cpu() -> None:
    pod = Pod(lambda ms: 1000 if ms % 5000 < 500 else 0, lambda ms: (200 if ms > 23_500 else 50) * MIB)
    (rise,) = rises(pod.until(60_000))
    assert rise == Told(25_500, 10_000, {"main": (100, 200 * MIB)}, True)


def test_memory_that_a_collector_frees_again_and_again_is_no_rise() -> None:
    pod = Pod(lambda ms: 10, lambda ms: (50 + ms % 20_000 // 100) * MIB)
    pod.until(20_000)
    assert not rises(pod.until(200_000))


def test_the_work_of_starting_is_no_load() -> None:
    told = Pod(lambda ms: 1000 if ms < 4000 else 20, age_ms=0).until(31_000)
    assert [(each.at_ms, each.cpu) for each in told] == [(10_000, 20), (15_500, 20), (30_500, 20)]


def test_a_restart_withdraws_the_whole_pod_until_the_new_run_is_measured() -> None:
    pod = Pod(lambda ms: 300)
    pod.others["side"] = ContainerSample(1, 60_000 * NS_PER_MS, 5, MIB)
    pod.until(18_000)
    pod.restart()
    whole = {"main": (300, 50 * MIB), "side": (0, MIB)}
    assert [(each.at_ms, each.containers) for each in pod.until(30_000)] == [(18_500, {}), (28_000, whole)]


def test_a_pod_that_runs_nothing_is_withdrawn_once_and_never_reported_as_zero() -> None:
    pod = Pod(lambda ms: 300)
    pod.until(18_000)
    pod.is_running = False
    assert pod.until(90_000) == [Told(18_500, 0, {}, False)]


def test_a_new_leader_gets_a_whole_window_at_once() -> None:
    pod = Pod(lambda ms: 1000 if ms % 4000 < 1000 else 0)
    pod.until(29_000)
    pod.watch.follow(pod.now_ms * NS_PER_MS, [])
    assert pod.until(31_000) == []
    pod.watch.follow(pod.now_ms * NS_PER_MS, ["p"])
    assert pod.until(32_000) == [Told(31_500, 16_000, {"main": (250, 50 * MIB)}, False)]


def test_the_sampling_of_a_pod_that_nobody_follows_ends() -> None:
    pod = Pod(lambda ms: 0)
    pod.watch.follow(0, [])
    assert pod.until(30_000) == []
    assert pod.watch.uids == []


def test_a_query_with_a_window_shows_that_the_load_has_gone() -> None:
    pod = Pod(lambda ms: 0 if ms >= 20_000 else 800)
    pod.until(21_500)
    assert [(each.window_ms, each.cpu) for each in (*pod.ask(1020), *pod.ask(4990))] == [
        (1000, 0),
        (5000, 560),
    ]


def test_old_samples_answer_no_query() -> None:
    pod = Pod(lambda ms: 800)
    pod.until(20_000)
    pod.now_ms += 6000
    assert pod.ask() == []
