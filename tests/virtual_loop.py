"""An event loop on virtual time: when nothing is ready its clock jumps to the next timer.

It has no sockets, no threads and no real time. The same program with the same seed runs the same way every
time, in every process: callbacks run in the order in which they were put in line, and tasks hash by their
number, so that a set of them has one order.
"""

import asyncio
import contextvars
import itertools
import random
import traceback
from collections.abc import Callable, Coroutine
from typing import Any, TypeVar

from orchestra.base.clock import Clock
from orchestra.base.units import NS_PER_MS, NS_PER_SECOND

T = TypeVar("T")

WALL_START_NS = 1_700_000_000 * NS_PER_SECOND
# This many event loop iterations without a step of the clock mean a busy loop.
TURNS_AT_ONE_TIME_MAX = 200_000
_RESOLUTION_SECONDS = 1e-9


class Deadlock(AssertionError):
    """Nothing is ready and no timer is set: a task that still waits would wait forever."""


class Livelock(AssertionError):
    """Time stands still though work goes on."""


class UnsteadyClock:
    """A clock on virtual time that also advances between two readings within one step, as a real one does.

    It is up to a millisecond behind or ahead of the loop. So a timer may fire before its time, as in uvloop,
    and that time may then pass between any two readings. The seed decides when.
    """

    def __init__(self, steady: Clock, seed: int = 0) -> None:
        self._steady = steady
        self._rng = random.Random(seed)
        self._last_ns = 0

    def monotonic_ns(self) -> int:
        now_ns = self._steady.monotonic_ns()
        step_ns = self._rng.randrange(NS_PER_MS // 2)
        self._last_ns = min(max(self._last_ns, now_ns - NS_PER_MS) + step_ns, now_ns + NS_PER_MS)
        return self._last_ns

    def wall_ns(self) -> int:
        return self._steady.wall_ns() + self.monotonic_ns() - self._steady.monotonic_ns()


def carry_out(job: Callable[[], T], done: asyncio.Future[T]) -> None:
    """Runs a job as a thread would: its outcome goes to `done`, unless nobody waits for that any more."""
    try:
        result = job()
    except BaseException as error:  # noqa: BLE001 - it is raised where the job is awaited
        if not done.cancelled():
            done.set_exception(error)
    else:
        if not done.cancelled():
            done.set_result(result)


class _Task(asyncio.Task[Any]):
    """A task that hashes by its number."""

    def __init__(self, number: int, coro: Coroutine[Any, Any, Any], **options: Any) -> None:
        self.number = number
        super().__init__(coro, **options)

    def __hash__(self) -> int:
        return self.number


class _Selector:
    """Where a real loop would wait for sockets: here time passes."""

    def __init__(self, loop: "VirtualLoop") -> None:
        self._loop = loop

    def select(self, timeout: float | None) -> list[Any]:
        self._loop.pass_time(timeout)
        return []

    def close(self) -> None: ...


class VirtualLoop(asyncio.BaseEventLoop):
    """`time()` is seconds since the start of the world."""

    def __init__(self) -> None:
        super().__init__()
        self._now = 0.0
        self._turns = 0
        self._numbers = itertools.count(1)
        self._selector = _Selector(self)
        self._clock_resolution = _RESOLUTION_SECONDS
        self.set_task_factory(self._make_task)

    def _make_task(
        self,
        loop: asyncio.AbstractEventLoop,
        coro: Any,
        context: contextvars.Context | None = None,
        **more: Any,
    ) -> _Task:
        return _Task(next(self._numbers), coro, loop=loop, context=context, **more)

    def time(self) -> float:
        return self._now

    def compute(self, seconds: float) -> None:
        """Lets time pass within one step, as for a task that holds the loop."""
        self._now += seconds
        self._turns = 0

    def add_reader(self, fd: Any, callback: Any, *args: Any) -> None:
        """Fails, because nothing real can be waited for in virtual time.

        It must not raise NotImplementedError: grpc.aio would take that for a sign to poll in a thread of its
        own, in every later loop of the process too.
        """
        raise AssertionError("a simulated program opens a real connection")

    def add_signal_handler(self, sig: int, callback: Any, *args: Any) -> None:
        """Does nothing, because no signal arrives in virtual time."""

    def remove_signal_handler(self, sig: int) -> bool:
        return False

    def run_in_executor(self, executor: Any, func: Callable[..., T], *args: Any) -> asyncio.Future[T]:  # type: ignore[override]
        """Runs the job in the loop's next turn instead of a thread, even if its caller is cancelled before."""
        done: asyncio.Future[T] = self.create_future()
        self.call_soon(carry_out, lambda: func(*args), done)
        return done

    def pass_time(self, timeout: float | None) -> None:
        """Jumps to the next timer, unless something is ready now. Raises: Deadlock, Livelock."""
        if timeout is None:
            raise Deadlock(f"nothing will ever happen again at {self._now:.3f} s\n{self.waiting()}")
        if timeout > 0:
            self._now = max(self._now, self._scheduled[0].when())  # type: ignore[attr-defined]
            self._turns = 0
            return
        self._turns += 1
        if self._turns > TURNS_AT_ONE_TIME_MAX:
            raise Livelock(f"time stands still at {self._now:.6f} s\n{self.waiting()}")

    def waiting(self, limit: int = 60) -> str:
        """Every task and the line it waits at, for a person to read."""
        tasks = sorted(asyncio.all_tasks(self), key=hash)
        lines = []
        for task in tasks[:limit]:
            frames = task.get_stack(limit=1)
            place = traceback.extract_stack(frames[0], limit=1)[0] if frames else None
            at = f"{place.filename.rpartition('/')[2]}:{place.lineno} {place.line}" if place else "nowhere"
            lines.append(f"  {task.get_name()}: {at}")
        if len(tasks) > limit:
            lines.append(f"  … and {len(tasks) - limit} more")
        return "\n".join(lines)

    def _process_events(self, event_list: list[Any]) -> None: ...

    def _write_to_self(self) -> None: ...


def run(main: Callable[[], Coroutine[Any, Any, T]]) -> T:
    """Runs main() on a new virtual loop to its end."""
    with asyncio.Runner(loop_factory=VirtualLoop) as runner:
        return runner.run(main())
