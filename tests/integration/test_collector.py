"""The collector of a master, in a process of its own: it changes the whole interpreter."""

import subprocess
import sys

import pytest

PROGRAM = """
import asyncio, gc, sys
from orchestra.aio.collector import CycleCollector

def cycle():
    made = []
    made.append(made)
    return made

async def main():
    visited = []
    gc.callbacks.append(lambda phase, info: phase == "start" and visited.append(len(gc.get_objects())))
    with CycleCollector() as collector:
        kept = []
        collector.count_records = lambda: len(kept)
        for round_ in range(40):
            kept += [[number] for number in range(10_000)]
            collector.step()
        # Objects that replace others do not count for Python's threshold.
        for round_ in range(20):
            for at in range(round_ * 10_000, (round_ + 1) * 10_000):
                kept[at] = [at]
            collector.step()
        assert max(visited) < 40_000, max(visited)
        assert collector.full_passes == 0

        kept.clear()
        highest = 0
        for round_ in range(160):
            old = [cycle() for _ in range(20_000)]
            collector.step()
            highest = max(highest, sys.getallocatedblocks())
        # Without a full pass there would be over six million.
        assert collector.full_passes and highest < 3_500_000, highest

        passes, end = collector.full_passes, asyncio.Event()

        async def session():
            state = [[number] for number in range(40)]
            await end.wait()

        sessions = [asyncio.create_task(session()) for _ in range(15_000)]
        await asyncio.sleep(0)
        for round_ in range(40):
            collector.step()
        assert collector.full_passes == passes

asyncio.run(main())
"""


def test_pauses_do_not_grow_with_the_heap_and_old_cycles_are_freed() -> None:
    subprocess.run([sys.executable, "-c", PROGRAM], check=True)


# Another thread may run between any two instructions. If the collector then refers to a tuple that this thread
# is still building, `tuple(generator)` fails there with a SystemError.
HOLDING = """
import asyncio, gc, sys
from orchestra.aio.collector import CycleCollector

async def main():
    with CycleCollector() as collector:
        old, counts = [], set()
        gc.collect()

        def trace(frame, event, argument):
            frame.f_trace_opcodes = True
            counts.add(sys.getrefcount(old))
            return trace

        sys._getframe().f_trace_opcodes = True
        sys.settrace(trace)
        collector.step()
        sys.settrace(None)
        assert len(counts) == 1, counts

asyncio.run(main())
"""


def test_no_other_thread_can_find_its_objects_held_by_the_collector():
    ended = subprocess.run([sys.executable, "-c", HOLDING], capture_output=True, text=True, check=False)
    assert ended.returncode == 0, ended.stderr


# Every tenth buffer stays, so that glibc cannot return the others by shrinking its heap.
BUSY = """
import asyncio, resource, time
from orchestra.aio.collector import CycleCollector

def resident_bytes():
    with open("/proc/self/statm") as file:
        return int(file.read().split()[1]) * resource.getpagesize()

async def main():
    with CycleCollector():
        buffers = [bytes([number % 256]) * 50_000 for number in range(2000)]
        buffers = buffers[::-10]
        before = resident_bytes()
        while resident_bytes() > before - 50_000_000:
            assert time.process_time() < 20
            await asyncio.sleep(0)

asyncio.run(main())
"""


@pytest.mark.exhaustive
def test_a_process_that_is_never_idle_returns_its_free_memory():
    subprocess.run([sys.executable, "-c", BUSY], check=True)
