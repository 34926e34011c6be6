"""What a link between two processes promises beyond the Store contract."""

import asyncio
import errno

import pytest

from orchestra.base.errors import InternalError, TooManyRequests
from orchestra.store.kv.contract import StoreUnavailable
from tests.unit.master.processes.linking import linked
from tests.waiting import until


class Service:
    def __init__(self):
        self.made, self.ended = 0, []

    async def fail(self, number):
        errors = TooManyRequests("slowly", retry_after_ms=7), OSError(errno.ENOSPC, "full"), KeyError("a bug")
        raise errors[number]

    async def hang(self):
        try:
            await asyncio.Event().wait()
        finally:
            self.ended.append("hang")

    async def count(self):
        try:
            while True:
                self.made += 1
                yield self.made
        finally:
            self.ended.append("count")


async def test_errors_keep_their_class_and_fields_and_a_bug_is_logged(caplog):
    async with linked(Service()) as (link, _):
        with pytest.raises(TooManyRequests, match=r"^slowly$") as refused:
            await link.call("fail", 0)
        assert refused.value.retry_after_ms == 7
        with pytest.raises(OSError, match="full") as full:
            await link.call("fail", 1)
        assert full.value.errno == errno.ENOSPC
        with pytest.raises(InternalError):
            await link.call("fail", 2)
    assert "a bug" in caplog.text


async def test_a_stream_stays_one_item_ahead_and_ends_with_its_reader():
    async with linked(service := Service()) as (link, _):
        stream = link.open_stream("count")
        assert [await anext(stream), await anext(stream)] == [1, 2]
        await asyncio.sleep(1)
        assert service.made == 3
        stream.close()
        await until(lambda: service.ended == ["count"])


async def test_a_cancelled_call_ends_its_method():
    async with linked(service := Service()) as (link, _):
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(link.call("hang"), 1)
        await until(lambda: service.ended == ["hang"])


async def test_a_lost_link_fails_calls_and_streams_and_ends_their_methods():
    async with linked(service := Service()) as (link, far):
        call, stream = asyncio.ensure_future(link.call("hang")), link.open_stream("count")
        await asyncio.sleep(1)
        far.close()
        assert await anext(stream) == 1
        for waiting in (call, anext(stream), link.call("hang"), anext(link.open_stream("count"))):
            with pytest.raises(StoreUnavailable):
                await waiting
        await until(lambda: sorted(service.ended) == ["count", "hang"])
