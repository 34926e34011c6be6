"""The measurement of a real loop's turns, with real signals."""

import asyncio
import logging
import time

import pytest
import uvloop

from orchestra.aio.loop_monitor import THRESHOLD_VARIABLE, LoopMonitor
from orchestra.aio.prometheus import Metrics
from orchestra.base.errors import UsageError
from tests.waiting import until


def compute(seconds: float) -> None:
    end = time.thread_time() + seconds
    while time.thread_time() < end:
        pass


def test_a_long_turn_is_counted_and_logged_once_with_its_stack(caplog: pytest.LogCaptureFixture) -> None:
    async def main() -> str:
        with LoopMonitor(0.06) as turns:
            for _ in range(2):
                await asyncio.sleep(0.02)
                compute(0.15)
            # As much work in short turns is no long turn.
            for _ in range(150):
                await asyncio.sleep(0)
                compute(0.001)
        turns.add_metrics(metrics := Metrics())
        return metrics.text()

    with caplog.at_level(logging.WARNING):
        lines = uvloop.run(main()).splitlines()
    samples = {line.split()[0]: float(line.split()[1]) for line in lines if not line.startswith("#")}
    name = "orchestra_loop_turn_cpu"
    assert samples[f"{name}_seconds_count"] - samples[f'{name}_seconds_bucket{{le="0.1"}}'] == 2
    assert samples["orchestra_loop_turn_max_seconds"] >= samples[f"{name}_max_seconds"] >= 0.15
    (record,) = caplog.records
    assert ".compute:" in vars(record)["values"]["stack"].partition(" < ")[0]


def test_a_threshold_that_is_no_number_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    async def main() -> None:
        LoopMonitor()

    monkeypatch.setenv(THRESHOLD_VARIABLE, "20ms")
    with pytest.raises(UsageError, match="positive number of milliseconds, not '20ms'"):
        uvloop.run(main())


def test_the_watch_does_not_keep_a_quiet_loop_busy() -> None:
    async def firings_in_a_lull() -> int:
        with LoopMonitor() as watch:
            # This is shorter than the time after which a loop counts as idle.
            await asyncio.sleep(0.4)
            return sum(watch.processor.counts)

    # The short timer alone would fire 200 times. A busy machine only lowers the count.
    assert asyncio.run(firings_in_a_lull()) < 120


def test_an_idle_loop_is_seldom_woken_but_its_next_long_turn_is_logged(
    caplog: pytest.LogCaptureFixture,
) -> None:
    async def idle_firings() -> int:
        with LoopMonitor(0.06) as watch:
            await until(lambda: watch._is_idle)
            before = sum(watch.processor.counts)
            await asyncio.sleep(0.9)
            firings = sum(watch.processor.counts) - before
            compute(0.15)
            await until(lambda: caplog.records)
        return firings

    with caplog.at_level(logging.WARNING):
        assert uvloop.run(idle_firings()) < 4
    assert ".compute:" in vars(caplog.records[0])["values"]["stack"]
