"""The first tier runs in virtual time, and refuses whatever would let the machine decide a test."""

import asyncio
import os
import random
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from pathlib import Path

import grpc.aio
import pytest
import uvloop

from orchestra.base.clock import SystemClock
from orchestra.base.units import NS_PER_SECOND
from tests.first_tier import guarded
from tests.virtual_loop import WALL_START_NS, VirtualLoop


def bind(folder: Path) -> None:
    with socket.socket(socket.AF_UNIX) as own:
        own.bind(str(folder / "socket"))


def connect(folder: Path) -> None:
    with socket.socket(socket.AF_UNIX) as own:
        own.connect(str(folder / "socket"))


async def start_process() -> None:
    await asyncio.create_subprocess_exec(sys.executable, "-c", "")


@pytest.mark.parametrize(
    ("act", "deed"),
    [
        (bind, "binds a socket"),
        (connect, "connects a socket"),
        (lambda _: socket.getaddrinfo("127.0.0.1", 0, flags=socket.AI_NUMERICHOST), "asks the resolver"),
        (lambda _: subprocess.run([sys.executable, "-c", ""], check=True), "starts a process"),
        (lambda _: os.posix_spawn(sys.executable, [sys.executable, "-c", ""], {}), "starts a process"),
        (lambda _: asyncio.run(start_process()), "starts a process"),
        (lambda _: grpc.aio.server(), "binds a socket"),
        (lambda _: threading.Thread().start(), "starts a thread"),
        (lambda _: time.sleep(0.001), "sleeps on the system's clock"),
        (lambda _: uvloop.new_event_loop(), "runs a loop on the system's clock"),
    ],
)
def test_a_refusal_says_where_the_test_belongs(
    act: Callable[[Path], object], deed: str, tmp_path: Path
) -> None:
    with pytest.raises(pytest.fail.Exception, match=f"This test {deed}, .* tests/integration"), guarded():
        act(tmp_path)


def test_a_refusal_that_is_caught_still_fails_the_test(tmp_path: Path) -> None:
    async def main() -> None:
        await asyncio.gather(asyncio.to_thread(bind, tmp_path), return_exceptions=True)

    with pytest.raises(pytest.fail.Exception, match="binds a socket"), guarded():
        asyncio.run(main())
    assert not (tmp_path / "socket").exists()


async def test_the_clocks_of_an_async_test_follow_its_virtual_loop() -> None:
    assert isinstance(asyncio.get_running_loop(), VirtualLoop)
    await asyncio.sleep(3600)
    assert (time.monotonic(), time.time()) == (3600, WALL_START_NS // NS_PER_SECOND + 3600)
    assert SystemClock().monotonic_ns() == SystemClock().wall_ns() - WALL_START_NS == 3600 * NS_PER_SECOND


def test_a_loop_that_the_code_under_test_makes_is_virtual_too() -> None:
    asyncio.run(asyncio.sleep(60))
    assert time.monotonic() == 60


def test_every_test_draws_the_same_numbers_and_its_generators_differ() -> None:
    def draw() -> list[float]:
        with guarded():
            return [random.random(), random.Random().random(), random.Random().random()]

    assert draw() == draw()
    assert len(set(draw())) == 3
