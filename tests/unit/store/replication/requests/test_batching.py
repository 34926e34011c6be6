"""When a batch of writes waits for more, and for how long."""

import asyncio

from orchestra.store.replication.requests.replicated_log import ProposalBatcher


class Woken:
    """Counts calls of `wake`."""

    def __init__(self) -> None:
        self.times = 0
        self._event = asyncio.Event()

    def __call__(self) -> None:
        self.times += 1
        self._event.set()

    async def again(self) -> None:
        """Waits for the next call."""
        async with asyncio.timeout(30):
            await self._event.wait()
        self._event.clear()


async def test_a_few_callers_never_wait() -> None:
    batching = ProposalBatcher(Woken())
    for callers in (1, 2, 3):
        batching.record_callers(callers)
        assert not batching.should_wait(1, 1, 100)
        assert batching.target_size == 0


async def test_a_batch_waits_for_most_callers_seen_at_once() -> None:
    woken = Woken()
    batching = ProposalBatcher(woken)
    batching.record_callers(10)
    assert batching.should_wait(1, 1, 100)
    # Callers before the ninth need not wake the driver.
    assert batching.target_size == 9
    assert not batching.should_wait(9, 9, 900)
    assert batching.target_size == 0
    await asyncio.sleep(0.01)
    assert woken.times == 0


async def test_with_many_callers_a_batch_waits_for_half() -> None:
    batching = ProposalBatcher(Woken())
    batching.record_callers(64)
    assert batching.should_wait(1, 33, 3300)
    assert batching.target_size == 32
    assert not batching.should_wait(32, 64, 6400)


async def test_a_pause_ends_the_wait_and_lowers_the_expectation() -> None:
    woken = Woken()
    batching = ProposalBatcher(woken)
    batching.record_callers(20)
    assert batching.should_wait(5, 5, 500)
    await woken.again()
    # The next caller wakes the driver.
    assert batching.target_size == 0
    assert not batching.should_wait(5, 5, 500)
    assert batching.should_wait(3, 3, 300)
    assert batching.target_size == 4
    assert not batching.should_wait(4, 4, 400)


async def test_a_batch_waits_no_longer_than_its_limit() -> None:
    woken = Woken()
    batching = ProposalBatcher(woken)
    batching.record_callers(10_000)
    came = 1
    while batching.should_wait(came, came, 100):
        await woken.again()
        came += 1
    assert 1 < came < 10


async def test_a_large_batch_does_not_wait() -> None:
    batching = ProposalBatcher(Woken())
    batching.record_callers(20)
    assert batching.should_wait(1, 1, 1000)
    assert not batching.should_wait(2, 2, 1_000_000)


async def test_cancelled_callers_do_not_delay_the_next_batch() -> None:
    woken = Woken()
    batching = ProposalBatcher(woken)
    batching.record_callers(20)
    assert batching.should_wait(5, 5, 500)
    await woken.again()
    # All callers were cancelled. The next one wakes the driver.
    assert batching.target_size == 0
    assert not batching.should_wait(1, 1, 100)


async def test_end_cancels_the_timer() -> None:
    woken = Woken()
    batching = ProposalBatcher(woken)
    batching.record_callers(20)
    assert batching.should_wait(5, 5, 500)
    batching.end_wait()
    await asyncio.sleep(0.01)
    assert woken.times == 0
