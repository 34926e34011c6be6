"""The virtual loop itself: time that jumps, and the two ways in which nothing goes on."""

import asyncio
import threading

import pytest

from tests import virtual_loop
from tests.virtual_loop import Deadlock, Livelock, run


def test_an_hour_takes_no_time_and_timers_fire_in_their_order() -> None:
    async def main() -> list[str]:
        fired: list[str] = []
        for seconds in (3600, 5, 60):
            asyncio.get_running_loop().call_later(seconds, fired.append, str(seconds))
        await asyncio.sleep(3601)
        assert asyncio.get_running_loop().time() == 3601
        return fired

    assert run(main) == ["5", "60", "3600"]


def test_a_deadlock_names_who_waits_and_where() -> None:
    async def forever() -> None:
        await asyncio.Event().wait()

    async def main() -> None:
        waiting = asyncio.create_task(forever(), name="the one who waits")
        await waiting

    with pytest.raises(Deadlock, match=r"the one who waits: test_virtual_loop.py:\d+ await asyncio.Event"):
        run(main)


def test_work_that_goes_round_in_circles_is_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(virtual_loop, "TURNS_AT_ONE_TIME_MAX", 1000)

    async def main() -> None:
        while True:  # noqa: ASYNC110 - the very mistake
            await asyncio.sleep(0)

    with pytest.raises(Livelock, match="time stands still"):
        run(main)


async def test_a_job_for_a_thread_runs_in_the_loop_and_hands_back_its_result_or_its_error() -> None:
    assert await asyncio.to_thread(threading.get_ident) == threading.get_ident()
    with pytest.raises(ValueError, match="invalid literal"):
        await asyncio.to_thread(int, "x")


async def test_a_job_for_a_thread_is_done_even_if_nobody_waits_for_it_any_more() -> None:
    done: list[str] = []
    asyncio.get_running_loop().run_in_executor(None, done.append, "written").cancel()
    await asyncio.sleep(0)
    assert done == ["written"]
