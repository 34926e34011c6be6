"""The rule of the first tier: the code alone decides a test, however busy the machine is.

The folders of the first tier import the two fixtures below in their conftest.py. While one of their tests
runs,

- every new event loop is a `VirtualLoop`, that of pytest-asyncio as well as that of `asyncio.run`;
- `time.time` and `time.monotonic`, and with them `SystemClock`, show the time of the loop that was made last;
- `random` starts from one seed, and so does each `random.Random()` that is given none;
- whatever would let the machine decide fails the test: a socket, a process, a thread or a real sleep.
"""

import asyncio
import random
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, NoReturn

import grpc.aio
import pytest
import uvloop

from orchestra.base.units import NS_PER_SECOND
from tests.virtual_loop import WALL_START_NS, VirtualLoop

# The keys are Python's audit events: https://docs.python.org/3/library/audit_events.html
_DEEDS = {
    "socket.bind": "binds a socket",
    "socket.connect": "connects a socket",
    "socket.sendto": "sends a datagram",
    "socket.getaddrinfo": "asks the resolver",
    "socket.gethostbyname": "asks the resolver",
    "socket.gethostbyaddr": "asks the resolver",
    "subprocess.Popen": "starts a process",
    "os.fork": "starts a process",
    "os.forkpty": "starts a process",
    "os.posix_spawn": "starts a process",
    "os.system": "starts a process",
}
# These raise no audit event, so the guard replaces them.
_UNAUDITED = (
    (time, "sleep", "sleeps on the system's clock"),
    (uvloop, "Loop", "runs a loop on the system's clock"),
    (threading.Thread, "start", "starts a thread"),
    (grpc.aio, "server", "binds a socket"),
    (grpc.aio, "insecure_channel", "connects a socket"),
    (grpc.aio, "secure_channel", "connects a socket"),
    (VirtualLoop, "sock_connect", "connects a socket"),
    (VirtualLoop, "subprocess_exec", "starts a process"),
    (VirtualLoop, "subprocess_shell", "starts a process"),
    (VirtualLoop, "add_reader", "waits for a descriptor"),
    (VirtualLoop, "add_writer", "waits for a descriptor"),
)
# Each open `guarded` block has a list of what it has refused. The innermost block is the last.
_refused: list[list[str]] = []


def _refuse(deed: str) -> NoReturn:
    __tracebackhide__ = True
    message = (
        f"This test {deed}, which the first tier forbids. "
        "Let it do without, or move it to the second tier, below tests/integration."
    )
    _refused[-1].append(message)
    pytest.fail(message)


def _audit(event: str, arguments: tuple[Any, ...]) -> None:
    __tracebackhide__ = True
    if event in _DEEDS and _refused:
        _refuse(_DEEDS[event])


sys.addaudithook(_audit)


class _VirtualTime:
    """Makes virtual loops, and tells the time of the newest. Before the first loop, time stands still."""

    def __init__(self) -> None:
        self._loop: VirtualLoop | None = None

    def new_loop(self) -> VirtualLoop:
        self._loop = VirtualLoop()
        return self._loop

    def monotonic(self) -> float:
        return 0.0 if self._loop is None else self._loop.time()

    def monotonic_ns(self) -> int:
        return round(self.monotonic() * NS_PER_SECOND)

    def time_ns(self) -> int:
        return WALL_START_NS + self.monotonic_ns()

    def time(self) -> float:
        return self.time_ns() / NS_PER_SECOND


class _SeededRandom(random.Random):
    """A generator that takes its seed from the module `random` instead of the system, unless it is given one."""

    def __init__(self, seed: Any = None) -> None:
        super().__init__(random.getrandbits(64) if seed is None else seed)


@contextmanager
def guarded() -> Iterator[None]:
    """Holds the rule within the block. A refusal that was caught, or lost in a task, fails at its end."""
    virtual = _VirtualTime()
    with pytest.MonkeyPatch.context() as patch:
        for module in (asyncio, asyncio.events):
            patch.setattr(module, "new_event_loop", virtual.new_loop)
        for name in ("monotonic", "monotonic_ns", "time", "time_ns"):
            patch.setattr(time, name, getattr(virtual, name))
        for owner, name, deed in _UNAUDITED:
            patch.setattr(owner, name, lambda *_, deed=deed, **__: _refuse(deed))
        patch.setattr(random, "Random", _SeededRandom)
        random.seed(0)
        _refused.append([])
        try:
            yield
        finally:
            refused = _refused.pop()
            random.seed()
    if refused:
        pytest.fail(refused[0], pytrace=False)


@pytest.fixture(scope="module", autouse=True)
def guarded_file() -> Iterator[None]:
    """Holds the rule for the fixtures that the tests of a file share."""
    with guarded():
        yield


@pytest.fixture(autouse=True)
def guarded_test() -> Iterator[None]:
    """Holds the rule for one test, whose clocks start again."""
    with guarded():
        yield
