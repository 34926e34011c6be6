"""Measures how long the turns of an event loop take, and logs what a long one was running.

uvloop has no hook for a turn, but a timer fires at most once in each. So what passes between two firings of a
short timer is one turn, to within that timer's interval. An idle loop would pay for such a timer. It has a
slow one, and the kernel's timer of processor time (SIGPROF) says when work has begun. The same signal
interrupts a long turn, and so finds its stack.
"""

import asyncio
import os
import signal
import sys
import threading
import time
from bisect import bisect_left
from types import FrameType
from typing import TYPE_CHECKING, Final, Self

from orchestra.base.errors import UsageError
from orchestra.base.log import get_logger

if TYPE_CHECKING:
    from orchestra.aio.prometheus import Metrics

log = get_logger("loop")

THRESHOLD_VARIABLE: Final = "ORCHESTRA_LONG_TURN_MS"
BUCKET_BOUNDS_SECONDS: Final = (0.005, 0.01, 0.02, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5)
_THRESHOLD_MS: Final = 250
_BUSY_SECONDS: Final = 0.002
_IDLE_SECONDS: Final = 0.1
# The timer waits longer after an interval with almost no work. On a slow machine, firing every 2 ms costs so
# much processor time that the loop would never count as idle.
_LULL_SECONDS: Final = 0.01
_LULL_WORK_SECONDS: Final = 0.0005
# A loop is idle again once it has used less than this share of a core for so long. A short pause is not
# enough: on a crowded machine the signal comes late, and the short turns until then count as one.
_BUSY_SHARE: Final = 0.05
_CALM_SECONDS: Final = 0.5
# A place in the code is logged again after this time, or if its turn is twice as long.
_QUIET_SECONDS: Final = 60.0
_PLACES_MAX: Final = 100
_FRAMES_MAX: Final = 14
# The innermost calls of threads that wait.
_WAITING_THREADS: Final = ("threading.", "concurrent.futures.", "store.replication.")


class Durations:
    """A histogram of seconds over BUCKETS, with its maximum."""

    def __init__(self) -> None:
        # The last count is that of durations above all buckets.
        self.counts = [0] * (len(BUCKET_BOUNDS_SECONDS) + 1)
        self.total = self.longest = 0.0

    def add(self, seconds: float) -> None:
        """Counts one duration."""
        self.counts[bisect_left(BUCKET_BOUNDS_SECONDS, seconds)] += 1
        self.total += seconds
        self.longest = max(self.longest, seconds)


class LoopMonitor:
    """Watches the running loop during a `with` block. Only a process's main thread can use it."""

    def __init__(self, threshold_seconds: float | None = None) -> None:
        """Logs turns that compute for `threshold_seconds`, by default for what THRESHOLD_VARIABLE says.

        Raises: UsageError if that variable is not a positive number.
        """
        self.wall = Durations()
        self.processor = Durations()
        # The part of each turn's wall time in which any thread of this process computed. It includes the wait
        # for a thread that keeps the interpreter's lock, and leaves out the wait for a busy machine.
        self.busy = Durations()
        self._used_by_all = time.process_time()
        self._threshold = threshold_seconds or _configured_threshold()
        self._loop = asyncio.get_running_loop()
        self._timer: asyncio.Handle | None = None
        self._is_idle = False
        # The time from which the loop has certainly not been waiting, and processor time at the last firing.
        self._due = time.monotonic()
        self._used = time.thread_time()
        # Both clocks at the start of the period that shows whether the loop is idle.
        self._period = self._due, self._used
        self._stack = ""
        # The length of the turn that was last logged for each place, since `_quiet_since`.
        self._logged: dict[str, float] = {}
        self._quiet_since = self._due

    def __enter__(self) -> Self:
        signal.signal(signal.SIGPROF, self._interrupted)
        signal.siginterrupt(signal.SIGPROF, False)
        self._fire()
        return self

    def __exit__(self, *_: object) -> None:
        signal.setitimer(signal.ITIMER_PROF, 0)
        # The default action would end the process if a signal is still on its way.
        signal.signal(signal.SIGPROF, signal.SIG_IGN)
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _fire(self) -> None:
        now = time.monotonic()
        used = time.thread_time()
        computed = used - self._used
        waited = max(now - self._due, computed)
        self.wall.add(waited)
        self.processor.add(computed)
        used_by_all = time.process_time()
        busy = min(waited, used_by_all - self._used_by_all)
        self._used_by_all = used_by_all
        self.busy.add(busy)
        if computed >= self._threshold:
            self._report(now, waited, computed)
        elif busy >= self._threshold:
            self._stack = _describe_other_threads()
            self._report(now, waited, busy)
        is_idle = self._has_calmed(now, used, computed)
        is_lull = computed < _LULL_WORK_SECONDS
        delay = _IDLE_SECONDS if is_idle else _LULL_SECONDS if is_lull else _BUSY_SECONDS
        self._due = now + delay
        self._used = used
        self._stack = ""
        self._timer = self._loop.call_later(delay, self._fire)
        self._is_idle = is_idle
        signal.setitimer(signal.ITIMER_PROF, _BUSY_SHARE * _IDLE_SECONDS if is_idle else self._threshold)

    def _has_calmed(self, now: float, used: float, computed: float) -> bool:
        if self._is_idle:
            self._period = now, used
            return computed < _BUSY_SHARE * _IDLE_SECONDS
        began, used_before = self._period
        if now - began < _CALM_SECONDS:
            return False
        self._period = now, used
        return used - used_before < _BUSY_SHARE * (now - began)

    def _interrupted(self, number: int, frame: FrameType | None) -> None:
        """Runs between two instructions of the loop's thread, once the process has computed for a while."""
        if self._is_idle:
            self._is_idle = False
            self._period = time.monotonic(), time.thread_time()
            self._due = min(self._due, time.monotonic())
            self._loop.call_soon_threadsafe(self._fire_early)
        # The kernel's timer also counts other threads.
        left = self._threshold - (time.thread_time() - self._used)
        if left > _BUSY_SECONDS:
            signal.setitimer(signal.ITIMER_PROF, left - _BUSY_SECONDS / 2)
        else:
            self._stack = _describe(frame)

    def _fire_early(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._fire()

    def _report(self, now: float, waited: float, computed: float) -> None:
        if now - self._quiet_since > _QUIET_SECONDS:
            self._quiet_since = now
            self._logged.clear()
        place = self._stack.partition(" < ")[0]
        if len(self._logged) < _PLACES_MAX and computed >= 2 * self._logged.get(place, 0.0):
            self._logged[place] = computed
            log.warning(
                "one turn of the event loop took long",
                cpu_ms=round(computed * 1000),
                wall_ms=round(waited * 1000),
                stack=self._stack or "unknown",
            )

    def add_metrics(self, metrics: "Metrics") -> None:
        """Adds the histograms and their maxima to a scrape."""
        for name, clock, turns in (
            ("orchestra_loop_turn", "wall time", self.wall),
            ("orchestra_loop_turn_cpu", "processor time", self.processor),
            ("orchestra_loop_turn_busy", "processor time of all threads", self.busy),
        ):
            help_ = f"Turns of the event loop, by {clock}."
            metrics.histogram(f"{name}_seconds", help_, BUCKET_BOUNDS_SECONDS, turns.counts, turns.total)
            metrics.gauge(f"{name}_max_seconds", f"The longest turn so far, by {clock}.", turns.longest)


def _configured_threshold() -> float:
    text = os.environ.get(THRESHOLD_VARIABLE) or str(_THRESHOLD_MS)
    if not (text.isdecimal() and 0 < int(text) < 10**9):
        raise UsageError(f"{THRESHOLD_VARIABLE} must be a positive number of milliseconds, not {text!r}")
    return int(text) / 1000


def _describe_other_threads() -> str:
    """Returns the stacks of the threads that run Orchestra's computations, one of which delayed the loop."""
    frames = sys._current_frames()
    del frames[threading.get_ident()]
    stacks = (_describe(frame) for frame in frames.values())
    return " | ".join(f"thread: {stack}" for stack in stacks if not _is_waiting(stack))


def _is_waiting(stack: str) -> bool:
    return stack.startswith(_WAITING_THREADS) or "stand_in.StandIn" in stack


def _describe(frame: FrameType | None) -> str:
    """Returns the stack on one line, from the innermost call outwards."""
    calls: list[str] = []
    while frame is not None and len(calls) < _FRAMES_MAX:
        module = frame.f_globals.get("__name__", "")
        if module == "asyncio.runners":
            break
        calls.append(f"{module.removeprefix('orchestra.')}.{frame.f_code.co_qualname}:{frame.f_lineno}")
        frame = frame.f_back
    return " < ".join(calls)
