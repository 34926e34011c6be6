"""Workers that are relieved while they wait."""

import asyncio
import gc
import weakref

from orchestra.apiserver import authors, worker_pool


async def test_ended_workers_are_freed_without_the_cycle_collector() -> None:
    workers, enough = [], asyncio.Event()

    async def step() -> None:
        workers.append(weakref.ref(asyncio.current_task()))
        if len(workers) == 10:
            enough.set()
            await asyncio.Event().wait()
        with authors.AUTHOR.get().waiting():
            await enough.wait()

    gc.disable()
    try:
        pool = asyncio.create_task(worker_pool.run_workers(step, 1, authors.node_author("n1")))
        await enough.wait()
        await asyncio.sleep(1)
        assert [each() for each in workers[:9]] == [None] * 9
    finally:
        gc.enable()
        pool.cancel()
        await asyncio.wait([pool])


async def test_a_context_that_outlives_its_worker_works_and_does_not_keep_the_step() -> None:
    inherited = asyncio.Queue()

    async def step() -> None:
        inherited.put_nowait(authors.AUTHOR.get())
        await asyncio.Event().wait()

    pool = asyncio.create_task(worker_pool.run_workers(step, 1, authors.node_author("n1")))
    author = await inherited.get()
    pool.cancel()
    await asyncio.wait([pool])
    remaining_step = weakref.ref(step)
    del step, pool
    with author.waiting():
        await asyncio.sleep(2 * worker_pool.REPLACE_AFTER_SECONDS)
    gc.collect()
    assert remaining_step() is None
    assert inherited.empty()
