"""The cooldown of controllers during a burst of pods."""

import asyncio

import pytest

from orchestra.control.controllers.framework.contract import DONE, ReconcileResult
from orchestra.control.controllers.framework.pod_bursts import COOLDOWN_NS_MAX, PodBursts
from orchestra.control.controllers.framework.runner import Controller
from tests.manual_clock import ManualClock
from tests.unit.control.controllers.framework.test_runner import Scripted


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


@pytest.mark.parametrize("per_second", [32, 0], ids=["keeps up", "pauses"])
def test_a_master_that_cannot_keep_up_has_a_burst_at_a_low_rate(per_second):
    is_busy = True
    bursts = PodBursts(clock := ManualClock(), lambda: is_busy)

    def after(seconds, per_second=32):
        for _ in range(seconds):
            change(bursts, per_second)
            clock.advance(1)
        return bursts.is_active(), bursts.cooldown_ns() > 0

    assert after(14) == (False, False), "the start of a hundred pods is no burst"
    assert after(4) == after(60) == (True, True)
    is_busy = False
    assert after(3, per_second) == (False, False)
    after(16, per_second)
    is_busy = True
    assert after(14) == (False, False)


@pytest.mark.parametrize(("outcome", "seconds"), [(DONE, 0.5), (ReconcileResult(0), 0)])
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
