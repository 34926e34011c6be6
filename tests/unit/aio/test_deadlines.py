"""Time limits that share a timer."""

import asyncio

import pytest

from orchestra.aio.deadlines import SharedTimeout


async def _wait(deadlines: SharedTimeout, pause: float, seconds: float) -> tuple[str, float]:
    """How a limited wait after a pause ends, and when."""
    await asyncio.sleep(pause)
    try:
        with deadlines.start():
            await asyncio.sleep(seconds)
        outcome = "done"
    except TimeoutError:
        outcome = "late"
    assert not asyncio.current_task().cancelling()
    return outcome, asyncio.get_running_loop().time()


async def test_each_block_has_its_own_end() -> None:
    deadlines, start = SharedTimeout(10), asyncio.get_running_loop().time()
    waits = [(0, 1), (2, 99), (3, 9), (4, 99), (50, 99)]
    ends = await asyncio.gather(*(_wait(deadlines, *each) for each in waits))
    expected = [("done", 1), ("late", 12), ("done", 12), ("late", 14), ("late", 60)]
    assert [(outcome, round(at - start)) for outcome, at in ends] == expected


async def test_a_cancellation_at_the_deadline_stays_one() -> None:
    async def stubborn() -> None:
        with SharedTimeout(1).start():
            try:
                await asyncio.sleep(9)
            finally:
                await asyncio.sleep(9)

    task = asyncio.create_task(stubborn())
    await asyncio.sleep(2)
    task.cancel()
    with pytest.raises(asyncio.CancelledError):
        await task
