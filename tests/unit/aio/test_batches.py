"""Many items are handled over several turns."""

import asyncio

from orchestra.aio.batches import ALIGNMENT_SECONDS, BATCH_SIZE, aligned_delay, call_in_batches


async def test_each_turn_takes_at_most_one_batch_of_the_items_that_were_there() -> None:
    items, seen, counts = list(range(2 * BATCH_SIZE + 1)), [], set()
    call_in_batches(items, seen.append)
    items.clear()
    while len(seen) <= 2 * BATCH_SIZE:
        counts.add(len(seen))
        await asyncio.sleep(0.001)
    assert (counts, seen) == ({BATCH_SIZE, 2 * BATCH_SIZE}, list(range(2 * BATCH_SIZE + 1)))


def test_aligned_timers_fire_together_and_only_a_little_late():
    starts = [1_800_000_000.0005 + ms / 1000 for ms in range(1000)]
    delays = [aligned_delay(20, now) for now in starts]
    assert 20 <= min(delays) <= max(delays) < 20 + ALIGNMENT_SECONDS
    assert len({round(now + delay, 3) for now, delay in zip(starts, delays, strict=True)}) == 5
