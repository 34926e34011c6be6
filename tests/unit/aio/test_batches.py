"""Many items are handled over several turns."""

import asyncio

from orchestra.aio.batches import BATCH_SIZE, call_in_batches


async def test_each_turn_takes_at_most_one_batch_of_the_items_that_were_there() -> None:
    items, seen, counts = list(range(2 * BATCH_SIZE + 1)), [], set()
    call_in_batches(items, seen.append)
    items.clear()
    while len(seen) <= 2 * BATCH_SIZE:
        counts.add(len(seen))
        await asyncio.sleep(0.001)
    assert (counts, seen) == ({BATCH_SIZE, 2 * BATCH_SIZE}, list(range(2 * BATCH_SIZE + 1)))
