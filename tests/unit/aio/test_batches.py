"""Many items are handled over several turns."""

import asyncio

from orchestra.aio.batches import BATCH, in_batches


async def test_each_turn_takes_one_batch_of_the_items_that_were_there() -> None:
    items, seen, counts = list(range(2 * BATCH + 1)), [], []
    in_batches(items, seen.append)
    items.clear()
    for _ in range(3):
        counts.append(len(seen))
        await asyncio.sleep(0)
    assert (counts, seen) == ([BATCH, 2 * BATCH, 2 * BATCH + 1], list(range(2 * BATCH + 1)))
