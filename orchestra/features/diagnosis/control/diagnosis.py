"""Runs the checks, and holds the one list of problems that every command, page and message shows.

Each check has its own task. One that raises or hangs keeps its last results, and is a problem itself.
"""

import asyncio
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from functools import partial
from typing import Final

from orchestra.aio.supervisor import Supervisor
from orchestra.aio.time_slicing import yield_if_due
from orchestra.aio.waiting import wait_until_set
from orchestra.features.diagnosis.control.check import Check, CheckContext
from orchestra.features.diagnosis.control.checks import MODULES
from orchestra.features.diagnosis.control.permissions import right_to_list
from orchestra.features.diagnosis.model.guard import CheckGuard, failed_checks, log
from orchestra.objects.problems.problem import Problem, ProblemKey, Right

CHECKS: Final = [each for module in MODULES for each in vars(module).values() if isinstance(each, Check)]

_INTERVAL_SECONDS: Final = 1.0
# The longest rest of a check that has found something.
_REPAIR_SECONDS: Final = 5.0
# A viewer waits this long for a check, which is below a client's default deadline.
_WAIT_SECONDS: Final = 8.0
_RUN_SECONDS_MAX: Final = 300.0
# A viewer does not wait for a check that last took this long. It is repeated in the background instead.
_SLOW_SECONDS: Final = 2.0
# A check that has taken more CPU time than this pauses for a multiple of it, up to a limit.
_CHEAP_SECONDS: Final = 0.02
_PAUSE_FACTOR: Final = 20
_PAUSE_SECONDS_MAX: Final = 60.0


class _Runner:
    """Repeats one check. Its times are those of the event loop."""

    def __init__(self, check: Check, cluster: CheckContext, on_change: Callable[[], None]) -> None:
        self.check = check
        self.problems: Sequence[Problem] = ()
        self.guard = CheckGuard()
        self._cluster = cluster
        self._on_change = on_change
        self._is_slow = False
        self._paused_until = 0.0
        # Until when the results do for a new viewer, and for one who watches.
        self._fresh_until = 0.0
        self._resting_until = 0.0
        self._is_wanted = asyncio.Event()
        # These complete with the run that began last, and with the one after it.
        self._last_run: asyncio.Future[None] | None = None
        self._next_run: asyncio.Future[None] = asyncio.get_running_loop().create_future()

    def _has_passed(self, moment: float) -> bool:
        return asyncio.get_running_loop().time() >= max(self._paused_until, moment)

    def request(self, *, is_thorough: bool) -> "asyncio.Future[None] | None":
        """Returns the end of a run, or None if the last results have to do."""
        if not is_thorough and (self._is_slow or not self._has_passed(self._fresh_until)):
            return None
        if self._is_slow and self._last_run is not None and not self._last_run.done():
            return self._last_run
        self._is_wanted.set()
        return self._next_run

    def stop(self) -> None:
        self._next_run.cancel()

    def give_up_waiting(self) -> None:
        self._is_slow = True
        if self.check.name not in self.guard.failures:
            log.warning("a check has not finished", check=self.check.name, seconds=_WAIT_SECONDS)
        self.guard.failures[self.check.name] = f"has not finished within {_WAIT_SECONDS:g} s"
        self._on_change()

    async def run(self, is_watched: Callable[[], bool]) -> None:
        while True:
            await wait_until_set(self._is_wanted, _INTERVAL_SECONDS)
            is_due = self._has_passed(self._resting_until) and (self._is_slow or is_watched())
            if is_due or self._is_wanted.is_set():
                self._is_wanted.clear()
                self._last_run = self._next_run
                self._next_run = asyncio.get_running_loop().create_future()
                try:
                    await self._run_once()
                finally:
                    self._last_run.set_result(None)

    async def _run_once(self) -> None:
        loop = asyncio.get_running_loop()
        before = self.problems, dict(self.guard.failures)
        began = loop.time()
        cpu_time_before = time.process_time()
        async with self.guard.within(self.check.name, _RUN_SECONDS_MAX):
            found = []
            async for problem in self.check.run(self._cluster):
                await yield_if_due(for_response=True)
                found.append(replace(problem, needs=(*problem.needs, *self._needs(problem))))
            self.problems = found
        now = loop.time()
        self._is_slow = now - began >= _SLOW_SECONDS
        rest_seconds = self.check.rest_seconds
        awaits_repair = self.guard.failures or any(it.severity and not it.is_quiet for it in self.problems)
        self._fresh_until = now if awaits_repair else now + rest_seconds
        self._resting_until = now + (min(rest_seconds, _REPAIR_SECONDS) if awaits_repair else rest_seconds)
        # This includes the CPU time of other tasks meanwhile, so a busy leader pauses longer.
        cpu_seconds = min(time.process_time() - cpu_time_before, now - began)
        if cpu_seconds > _CHEAP_SECONDS:
            self._paused_until = now + min(cpu_seconds * _PAUSE_FACTOR, _PAUSE_SECONDS_MAX)
        if before != (self.problems, self.guard.failures):
            self._on_change()

    def _needs(self, problem: Problem) -> Iterator[Right]:
        for each in self.check.needs:
            yield each if isinstance(each, Right) else right_to_list(each, problem.namespace)


class Diagnosis:
    def __init__(self, cluster: CheckContext, on_change: Callable[[], None]) -> None:
        self._cluster = cluster
        self._on_change = on_change
        self._runners = [_Runner(each, cluster, self._changed) for each in CHECKS]
        self._by_key: dict[ProblemKey, Problem] = {}
        self._problems: Sequence[Problem] | None = None

    def start(self, tasks: Supervisor, is_watched: Callable[[], bool]) -> None:
        for runner in self._runners:
            tasks.start(runner.check.run.__name__.replace("_", "-"), partial(runner.run, is_watched))

    def stop(self) -> None:
        """Ends the waits of `catch_up`."""
        for runner in self._runners:
            runner.stop()

    async def catch_up(self, *, is_thorough: bool) -> None:
        """Repeats the checks, so that the problems reflect what the caller has just done.

        is_thorough: also waits for those that rest, pause or are slow.
        """
        runs = {run: each for each in self._runners if (run := each.request(is_thorough=is_thorough))}
        if runs:
            _, unfinished = await asyncio.wait(runs, timeout=_WAIT_SECONDS)
            for run in unfinished:
                runs[run].give_up_waiting()

    def _changed(self) -> None:
        self._problems = None
        self._on_change()

    @property
    def problems(self) -> Sequence[Problem]:
        """The worst first, down to the severity NONE. It stays the same object until they change."""
        if self._problems is None:
            found = [each for runner in self._runners for each in failed_checks(runner.guard.failures)]
            found += (each for runner in self._runners for each in runner.problems)
            found.sort(key=lambda each: -each.severity)
            now = self._cluster.now
            by_key: dict[ProblemKey, Problem] = {}
            for problem in found:
                # Of two equally severe ones with one key, the later knows more.
                if problem.severity >= by_key.get(problem.key, problem).severity:
                    earlier = None if problem.is_past else self._by_key.get(problem.key)
                    since = min(problem.since or now, earlier.since if earlier else now)
                    by_key[problem.key] = replace(problem, since=since)
            self._by_key = by_key
            # Injected faults come first, because they may explain all the rest.
            self._problems = sorted(by_key.values(), key=lambda each: not each.id.startswith("fault/"))
        return self._problems
