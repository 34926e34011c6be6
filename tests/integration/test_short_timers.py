"""For a delay below a millisecond, uvloop returns a Handle without the method `when`."""

import uvloop

from orchestra.aio.workqueue import WorkQueue


def test_a_key_may_be_delayed_twice_by_less_than_a_millisecond():
    async def delay_twice() -> str:
        queue: WorkQueue[str] = WorkQueue()
        queue.add_after("key", 1e-5)
        queue.add_after("key", 1e-5)
        return await queue.get()

    assert uvloop.run(delay_twice()) == "key"
