"""The thread for blocking disk operations."""

import asyncio
import threading

import pytest

from orchestra.store.replication.storage.io_thread import SystemIoThread
from tests.waiting import DEADLINE_SECONDS


async def test_operations_run_in_order_on_the_thread() -> None:
    io = SystemIoThread("io")
    order: list[int] = []
    threads: set[str] = set()

    def operation(number: int) -> int:
        order.append(number)
        threads.add(threading.current_thread().name)
        return number

    waits = [asyncio.ensure_future(io.run(lambda each=each: operation(each))) for each in range(50)]  # type: ignore[misc]
    assert await asyncio.gather(*waits) == list(range(50)) == order
    assert threads == {"io"}
    io.close()


async def test_an_error_is_raised_in_the_caller() -> None:
    io = SystemIoThread("io")

    def fail() -> None:
        raise OSError("no disk")

    with pytest.raises(OSError, match="no disk"):
        await io.run(fail)
    assert await io.run(lambda: 1) == 1
    io.close()


async def test_an_operation_completes_after_its_caller_was_cancelled() -> None:
    io = SystemIoThread("io")
    begun, go_on, ended = threading.Event(), threading.Event(), threading.Event()

    def slow() -> None:
        begun.set()
        assert go_on.wait(DEADLINE_SECONDS)
        ended.set()

    waiting = asyncio.ensure_future(io.run(slow))
    assert await asyncio.to_thread(begun.wait, DEADLINE_SECONDS)
    waiting.cancel()
    with pytest.raises(asyncio.CancelledError):
        await waiting
    go_on.set()
    io.close()
    assert ended.is_set()
    await asyncio.sleep(0)


async def test_a_closed_thread_refuses_operations() -> None:
    io = SystemIoThread("io")
    io.close()
    io.close()
    with pytest.raises(RuntimeError, match="closed"):
        await io.run(lambda: None)
