"""Measures how long event loop iterations take, and logs the stack of an iteration that blocks the loop.

The names of the metrics and of the environment variable call an iteration a "turn".

uvloop has no hook for an iteration, but a timer fires at most once in each. So the time between two firings
of a short timer is the length of one iteration, to within the timer's interval. Such a timer would waste CPU
time on an idle loop. An idle loop therefore gets a slow timer, and the kernel's CPU-time timer (SIGPROF)
signals when work has begun. The same signal interrupts a long iteration, and its handler records the stack.
Below, "the timer" is the event loop's timer, not the kernel's.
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
_DEFAULT_THRESHOLD_MS: Final = 250
# The timer's interval on a busy loop, and on an idle loop.
_BUSY_INTERVAL_SECONDS: Final = 0.002
_IDLE_INTERVAL_SECONDS: Final = 1.0
# After this much CPU time, SIGPROF makes the timer of an idle loop fire early.
_IDLE_WORK_SECONDS: Final = 0.005
# A lull is a short pause of a busy loop: it has used less than _LULL_WORK_SECONDS of CPU time since the timer
# last fired. The timer then slows to this interval. Otherwise, on a slow machine, the timer's callback alone
# could use more than _BUSY_SHARE of a core, and the loop would never count as idle.
_LULL_INTERVAL_SECONDS: Final = 0.01
_LULL_WORK_SECONDS: Final = 0.0005
# A loop becomes idle once it has used less than _BUSY_SHARE of a core for _IDLE_AFTER_SECONDS. That time is
# long because each switch from idle to busy can spoil a measurement: all iterations that run before SIGPROF
# speeds the timer up are recorded as a single long one.
_BUSY_SHARE: Final = 0.05
_IDLE_AFTER_SECONDS: Final = 0.5
# A code location (the innermost call of a stack) is logged again only after this time, or for an iteration
# twice as long as the logged one.
_LOG_AGAIN_SECONDS: Final = 60.0
_LOGGED_LOCATIONS_MAX: Final = 100
_FRAMES_MAX: Final = 14
# A thread whose innermost call is in one of these modules is waiting, and so has not delayed the loop. The
# threads of the replicated store mostly wait for the disk or for a timer.
_WAITING_MODULE_PREFIXES: Final = ("threading.", "concurrent.futures.", "store.replication.")


class Durations:
    """A histogram of durations in seconds over BUCKET_BOUNDS_SECONDS, with their sum and maximum."""

    def __init__(self) -> None:
        # The last count is that of durations above all buckets.
        self.counts = [0] * (len(BUCKET_BOUNDS_SECONDS) + 1)
        self.total = self.longest = 0.0

    def add(self, seconds: float) -> None:
        self.counts[bisect_left(BUCKET_BOUNDS_SECONDS, seconds)] += 1
        self.total += seconds
        self.longest = max(self.longest, seconds)


class LoopMonitor:
    """Monitors the running event loop during a `with` block. It needs the main thread, which gets signals."""

    def __init__(self, threshold_seconds: float | None = None) -> None:
        """Creates a monitor that logs each iteration which uses at least `threshold_seconds` of CPU time.

        The default comes from the environment variable THRESHOLD_VARIABLE.
        Raises: UsageError if that variable is not a positive number.
        """
        # Each iteration's wall time, and the CPU time of the loop's thread in it.
        self.wall = Durations()
        self.processor = Durations()
        # The CPU time of all threads of the process in each iteration, capped at its wall time. Unlike
        # `processor`, this shows a delay by another thread that holds the GIL. It is used only for metrics.
        self.busy = Durations()
        self._process_cpu_time = time.process_time()
        self._threshold = threshold_seconds or _configured_threshold()
        self._loop = asyncio.get_running_loop()
        self._timer: asyncio.Handle | None = None
        self._is_idle = False
        # The monotonic time at which the timer should fire. Its lateness is taken as an iteration's length.
        self._due = time.monotonic()
        # The CPU time of the loop's thread when the timer last fired.
        self._thread_cpu_time = time.thread_time()
        # The monotonic time and the thread's CPU time at the start of the period over which `_check_idle`
        # measures the loop's share of a core.
        self._period_start = self._due, self._thread_cpu_time
        # The stack that the SIGPROF handler has recorded in the current iteration, or "".
        self._stack = ""
        # For each code location, the length of the iteration that was last logged. Cleared every
        # _LOG_AGAIN_SECONDS.
        self._logged: dict[str, float] = {}
        self._logged_cleared_at = self._due

    def __enter__(self) -> Self:
        signal.signal(signal.SIGPROF, self._on_sigprof)
        signal.siginterrupt(signal.SIGPROF, False)
        self._on_timer()
        return self

    def __exit__(self, *_: object) -> None:
        signal.setitimer(signal.ITIMER_PROF, 0)
        # The default action would end the process if a signal is still on its way.
        signal.signal(signal.SIGPROF, signal.SIG_IGN)
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _on_timer(self) -> None:
        """Records the iteration that has just ended, and sets the loop's and the kernel's timer again."""
        now = time.monotonic()
        thread_cpu_time = time.thread_time()
        cpu_seconds = thread_cpu_time - self._thread_cpu_time
        wall_seconds = max(now - self._due, cpu_seconds)
        self.wall.add(wall_seconds)
        self.processor.add(cpu_seconds)
        process_cpu_time = time.process_time()
        all_threads_seconds = min(wall_seconds, process_cpu_time - self._process_cpu_time)
        self._process_cpu_time = process_cpu_time
        self.busy.add(all_threads_seconds)
        if cpu_seconds >= self._threshold:
            self._log_long_iteration(now, wall_seconds, cpu_seconds)
        elif all_threads_seconds >= self._threshold:
            self._stack = _describe_other_threads()
            self._log_long_iteration(now, wall_seconds, all_threads_seconds)
        is_idle = self._check_idle(now, thread_cpu_time)
        if is_idle:
            delay = _IDLE_INTERVAL_SECONDS
        elif cpu_seconds < _LULL_WORK_SECONDS:
            delay = _LULL_INTERVAL_SECONDS
        else:
            delay = _BUSY_INTERVAL_SECONDS
        self._due = now + delay
        self._thread_cpu_time = thread_cpu_time
        self._stack = ""
        self._timer = self._loop.call_later(delay, self._on_timer)
        self._is_idle = is_idle
        signal.setitimer(signal.ITIMER_PROF, _IDLE_WORK_SECONDS if is_idle else self._threshold)

    def _check_idle(self, now: float, thread_cpu_time: float) -> bool:
        """Returns whether the loop counts as idle now, and starts a new period if the current one is over."""
        began, cpu_time_before = self._period_start
        if not self._is_idle and now - began < _IDLE_AFTER_SECONDS:
            return False
        self._period_start = now, thread_cpu_time
        return thread_cpu_time - cpu_time_before < _BUSY_SHARE * (now - began)

    def _on_sigprof(self, number: int, frame: FrameType | None) -> None:
        """Handles SIGPROF, which means that an idle loop has begun to work or that an iteration is long."""
        if self._is_idle:
            self._due = min(self._due, time.monotonic())
            self._loop.call_soon_threadsafe(self._run_timer_early)
        # The kernel's timer also counts the CPU time of other threads, so it may have fired too early.
        left = self._threshold - (time.thread_time() - self._thread_cpu_time)
        if left > _BUSY_INTERVAL_SECONDS:
            # Aim slightly short of the threshold, so that the stack is recorded before it is reached.
            signal.setitimer(signal.ITIMER_PROF, left - _BUSY_INTERVAL_SECONDS / 2)
        else:
            self._stack = _format_stack(frame)

    def _run_timer_early(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._on_timer()

    def _log_long_iteration(self, now: float, wall_seconds: float, cpu_seconds: float) -> None:
        if now - self._logged_cleared_at > _LOG_AGAIN_SECONDS:
            self._logged_cleared_at = now
            self._logged.clear()
        location = self._stack.partition(" < ")[0]
        if len(self._logged) < _LOGGED_LOCATIONS_MAX and cpu_seconds >= 2 * self._logged.get(location, 0.0):
            self._logged[location] = cpu_seconds
            log.warning(
                "one iteration of the event loop took long",
                cpu_ms=round(cpu_seconds * 1000),
                wall_ms=round(wall_seconds * 1000),
                stack=self._stack or "unknown",
            )

    def add_metrics(self, metrics: "Metrics") -> None:
        """Adds the histograms and their maxima to a scrape."""
        for name, clock, durations in (
            ("orchestra_loop_turn", "wall time", self.wall),
            ("orchestra_loop_turn_cpu", "processor time", self.processor),
            ("orchestra_loop_turn_busy", "processor time of all threads", self.busy),
        ):
            help_ = f"Iterations of the event loop, by {clock}."
            metrics.histogram(
                f"{name}_seconds", help_, BUCKET_BOUNDS_SECONDS, durations.counts, durations.total
            )
            metrics.gauge(
                f"{name}_max_seconds",
                f"The longest event loop iteration so far, by {clock}.",
                durations.longest,
            )


def _configured_threshold() -> float:
    text = os.environ.get(THRESHOLD_VARIABLE) or str(_DEFAULT_THRESHOLD_MS)
    if not (text.isdecimal() and 0 < int(text) < 10**9):
        raise UsageError(f"{THRESHOLD_VARIABLE} must be a positive number of milliseconds, not {text!r}")
    return int(text) / 1000


def _describe_other_threads() -> str:
    """Returns the stacks of the other threads that are not waiting. One of them has delayed the loop."""
    # Despite its name, this function is documented. Nothing else returns the frames of other threads.
    frames = sys._current_frames()
    del frames[threading.get_ident()]
    stacks = (_format_stack(frame) for frame in frames.values())
    return " | ".join(f"thread: {stack}" for stack in stacks if not _is_waiting(stack))


def _is_waiting(stack: str) -> bool:
    # Also ignore the thread of the module `busy_notifier`. It sends Raft heartbeats while the event loop is
    # blocked, so its activity is a result of the delay and not the cause.
    return stack.startswith(_WAITING_MODULE_PREFIXES) or ".busy_notifier." in stack


def _format_stack(frame: FrameType | None) -> str:
    """Returns the stack on one line, from the innermost call outwards."""
    calls: list[str] = []
    while frame is not None and len(calls) < _FRAMES_MAX:
        module = frame.f_globals.get("__name__", "")
        if module == "asyncio.runners":
            break
        calls.append(f"{module.removeprefix('orchestra.')}.{frame.f_code.co_qualname}:{frame.f_lineno}")
        frame = frame.f_back
    return " < ".join(calls)
