import asyncio

from orchestra.aio.slices import SLICE_STEPS, give_way, sliced


async def steps_by_turn(work):
    """Runs the coroutines that `work(step)` returns. Returns the labels of the steps that each turn has seen."""
    loop, turns = asyncio.get_running_loop(), [[]]

    def step(label):
        turns[-1].append(label)

    all_done = asyncio.gather(*work(step))

    def next_turn():
        turns.append([])
        if not all_done.done():
            loop.call_soon(next_turn)

    loop.call_soon(next_turn)
    await all_done
    return [turn for turn in turns if turn]


async def count(step, label, steps):
    async for _ in sliced(range(steps)):
        step(label)


async def test_little_work_is_done_without_a_pause():
    assert await steps_by_turn(lambda step: [count(step, "a", SLICE_STEPS)]) == [["a"] * SLICE_STEPS]


async def test_many_tasks_share_the_allowance_of_a_turn():
    turns = await steps_by_turn(lambda step: [count(step, at, 3) for at in range(1000)])
    assert sum(map(len, turns)) == 3000
    assert max(map(len, turns)) <= SLICE_STEPS


async def test_a_long_task_does_not_starve_another():
    turns = await steps_by_turn(lambda step: [count(step, "long", 5000), count(step, "short", 1)])
    assert any("short" in turn for turn in turns[:4])


async def test_cancelled_tasks_hold_up_no_other():
    tasks = [asyncio.ensure_future(give_way()) for _ in range(5 * SLICE_STEPS)]
    await asyncio.sleep(0)
    for task in tasks[:-1]:
        task.cancel()
    await asyncio.wait(tasks)
    assert not tasks[-1].cancelled()
