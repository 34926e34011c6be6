"""The cooldown of controllers during a burst of pods."""

import asyncio

import pytest

from orchestra.base.clock import ManualClock
from orchestra.control.controllers.bursts import COOLDOWN_NS_MAX, PodBursts
from orchestra.control.controllers.contract import DONE, Outcome
from orchestra.control.controllers.runner import Controller
from tests.unit.control.controllers.test_runner import Scripted


def change(bursts, count):
    for _ in range(count):
        bursts.pod_changed(None, None)


def test_only_a_burst_has_a_cooldown_and_that_ends_within_seconds():
    bursts = PodBursts(clock := ManualClock())
    # A hundred pods start at once, and then twenty a second for a minute.
    for count in (400, *[80] * 60):
        change(bursts, count)
        assert bursts.cooldown_ns() == 0
        clock.advance(1)
    change(bursts, 4000)
    assert bursts.cooldown_ns() == COOLDOWN_NS_MAX
    clock.advance(4)
    assert bursts.cooldown_ns() == 0


@pytest.mark.parametrize(("outcome", "seconds"), [(DONE, 0.5), (Outcome(0), 0)])
async def test_a_key_waits_for_the_cooldown_unless_it_has_work_left(outcome, seconds):
    reconciler, loop = Scripted(outcome), asyncio.get_running_loop()
    task = asyncio.create_task(Controller("test", reconciler, 1, lambda: COOLDOWN_NS_MAX).run())
    await reconciler.begun.wait()
    began = loop.time()
    reconciler.queue.add("a")
    await reconciler.finished.wait()
    task.cancel()
    await asyncio.wait([task])
    assert loop.time() - began == pytest.approx(seconds, abs=0.01)
