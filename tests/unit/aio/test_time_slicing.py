import asyncio

from orchestra.aio.time_slicing import BEHIND_ITERATIONS, SLICE_STEPS, iterate_time_sliced, yield_if_due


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
    async for _ in iterate_time_sliced(range(steps)):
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


async def test_few_tasks_are_woken_in_vain_when_each_uses_a_whole_turn(monkeypatch):
    loop, waits = asyncio.get_running_loop(), []
    monkeypatch.setattr(loop, "create_future", lambda: waits.append(1) or asyncio.Future())
    turns = await steps_by_turn(lambda step: [count(step, at, 10 * SLICE_STEPS) for at in range(50)])
    assert len(turns) == 500
    assert len(waits) < 3 * len(turns)


async def test_cancelled_tasks_hold_up_no_other():
    tasks = [asyncio.ensure_future(yield_if_due()) for _ in range(5 * SLICE_STEPS)]
    await asyncio.sleep(0)
    for task in tasks[:-1]:
        task.cancel()
    await asyncio.wait(tasks)
    assert not tasks[-1].cancelled()


async def test_a_cache_keeps_up_with_writers_whose_steps_cost_it_more():
    lags, unseen, has_work = [], 0, asyncio.Event()

    async def write():
        nonlocal unseen
        async for _ in iterate_time_sliced(range(200)):
            unseen += 3
            lags.append(unseen)
            has_work.set()

    async def follow():
        nonlocal unseen
        while await has_work.wait():
            has_work.clear()
            while unseen:
                await yield_if_due(for_cache=True)
                unseen -= 1

    following = asyncio.ensure_future(follow())
    await asyncio.gather(*(write() for _ in range(100)))
    following.cancel()
    assert max(lags) <= 3 * SLICE_STEPS * (BEHIND_ITERATIONS + 3)


async def test_bulk_work_goes_on_beside_a_cache_that_is_behind_and_is_as_before_afterwards():
    async def fill(step):
        for _ in range(2 * BEHIND_ITERATIONS * SLICE_STEPS):
            await yield_if_due(for_cache=True)
            step("cache")

    turns = await steps_by_turn(lambda step: [fill(step), count(step, "bulk", 100 * SLICE_STEPS)])
    counts = [turn.count("bulk") for turn in turns]
    assert (counts[BEHIND_ITERATIONS + 5], counts[-2]) == (1, SLICE_STEPS)


async def test_tasks_are_still_woken_after_a_woken_task_has_resumed_late():
    async def spend_the_budget():
        for _ in range(SLICE_STEPS):
            await yield_if_due()

    async def let_iterations_pass():
        for _ in range(5):
            await asyncio.sleep(0)

    # It is driven by hand, as flow control does with a request.
    delayed = yield_if_due()
    await spend_the_budget()
    wakeup = delayed.send(None)
    await let_iterations_pass()
    assert wakeup.done()

    await spend_the_budget()
    wakeup = delayed.send(None)
    await let_iterations_pass()
    assert wakeup.done()
    delayed.close()
