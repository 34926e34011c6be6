"""Runs each batch of test files in a process of its own, several at a time, and brings their reports back.

The processes are forks of the one that collected the tests, so they start in milliseconds. pytest-xdist cannot
do this job: its workers outlive a file, and so cannot give each file a PID namespace. Each of them would also
collect all tests again, which takes half a minute of a core.
"""

import os
import signal
import time
from collections import deque
from collections.abc import Callable, Iterable
from contextlib import suppress
from multiprocessing.connection import Connection, Pipe, wait

import pytest

from tests.runner import costs, enclosure
from tests.runner.batches import in_first_tier
from tests.runner.pacing import LOOK_SECONDS, IdleMeter, Turn, next_turn

# How long tests may take to clean up after Ctrl-C.
_TEARDOWN_SECONDS = 30.0

# The reports of one test: those of its set-up, its call and its teardown.
Reports = list[pytest.TestReport]
Finished = Callable[[pytest.Item, Reports], None]


def file_of(item: pytest.Item) -> str:
    """Returns the path of a test's file within the checkout."""
    return item.nodeid.partition("::")[0]


class _Sender:
    """A plugin of the worker's process, which sends the reports of each test to the parent."""

    def __init__(self, items: list[pytest.Item], pipe: Connection, root_pid: int) -> None:
        self._config, self._pipe = items[0].config, pipe
        self._last_tests = set({file_of(item): item.nodeid for item in items}.values())
        self._root_pid = root_pid
        self._cpu_seconds = 0.0
        self._reports: list[dict] = []

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        self._reports.append(
            self._config.hook.pytest_report_to_serializable(config=self._config, report=report)
        )

    def pytest_runtest_logfinish(self, nodeid: str) -> None:
        if self._config.option.durations is not None and nodeid in self._last_tests:
            before, self._cpu_seconds = self._cpu_seconds, costs.cpu_seconds_of_tree(self._root_pid)
            self._reports[-1][costs.CPU_SECONDS] = self._cpu_seconds - before
        self._pipe.send(self._reports)
        self._reports = []


def _work(items: list[pytest.Item], pipe: Connection, has_namespaces: bool) -> None:
    """Runs tests in the worker's process. The parent prints their results."""
    config, session = items[0].config, items[0].session
    plugins = config.pluginmanager
    # The files that capture output are shared with the parent and with other workers until they are made again.
    capture = plugins.get_plugin("capturemanager")
    capture.stop_global_capturing()
    capture.start_global_capturing()
    capture.suspend_global_capture()
    with open(os.devnull, "w") as nowhere:
        plugins.unregister(name="terminalreporter")
        silent = pytest.TerminalReporter(config, nowhere)
        silent.pytest_sessionstart(session)
        plugins.register(silent, "terminalreporter")
        # In a PID namespace, its first process inherits the daemons.
        plugins.register(_Sender(items, pipe, root_pid=1 if has_namespaces else os.getpid()))
        try:
            for item, following in zip(items, [*items[1:], None], strict=True):
                item.ihook.pytest_runtest_protocol(item=item, nextitem=following)
        except KeyboardInterrupt:
            # This tears down the fixtures that are set up.
            plugins.get_plugin("runner").pytest_sessionfinish(session)


class _Worker:
    """The parent's end of a process that runs the tests of one batch."""

    def __init__(self, items: list[pytest.Item], turn: Turn) -> None:
        self.unfinished, self.turn = deque(items), turn
        self.pipe, far_end = Pipe(duplex=False)
        online = items[0].get_closest_marker("online") is not None
        namespaces = not online and not in_first_tier(file_of(items[0])) and enclosure.has_namespaces()
        with far_end:
            self.pid = enclosure.start(lambda: _work(items, far_end, namespaces), namespaces=namespaces)

    def receive(self) -> tuple[pytest.Item, Reports] | None:
        """Reads the reports of the next test. Returns None if the process has ended instead."""
        try:
            sent = self.pipe.recv()
        except (EOFError, OSError):
            return None
        item = self.unfinished.popleft()
        decode = item.config.hook.pytest_report_from_serializable
        return item, [decode(config=item.config, data=each) for each in sent]

    def signal(self, number: int) -> None:
        with suppress(ProcessLookupError):
            os.killpg(self.pid, number)

    def close(self) -> int:
        """Kills what is left of the process and its group, and returns its exit status."""
        self.signal(signal.SIGKILL)
        self.pipe.close()
        return os.waitstatus_to_exitcode(os.waitpid(self.pid, 0)[1])


def _crash(item: pytest.Item, status: int) -> Reports:
    why = f"the process that ran this test ended with status {status}"
    return [pytest.TestReport(item.nodeid, item.location, {}, "failed", why, "call")]


def run(files: Iterable[list[pytest.Item]], at_most: int, finished: Finished) -> None:
    """Runs each list of tests in a new process, and calls `finished` after each test.

    `pacing` decides when each starts, and whether it comes from the front or the back.
    If a process dies, its current test fails, and a new process takes the rest.
    """
    waiting = deque(files)
    running: dict[Connection, _Worker] = {}
    meter = IdleMeter()
    try:
        while waiting or running:
            while waiting and (
                turn := next_turn(
                    [each.turn for each in running.values()], len(meter.cores), at_most, meter.take()
                )
            ):
                items = waiting.popleft() if turn is Turn.REGULAR else waiting.pop()
                worker = _Worker(items, turn)
                running[worker.pipe] = worker
            for pipe in wait(running, LOOK_SECONDS):
                worker = running[pipe]
                if (result := worker.receive()) is None:
                    status = running.pop(pipe).close()
                    item = worker.unfinished.popleft()
                    result = item, _crash(item, status)
                    if worker.unfinished:
                        waiting.appendleft(list(worker.unfinished))
                elif not worker.unfinished:
                    running.pop(pipe).close()
                finished(*result)
    finally:
        _interrupt(list(running.values()))


def _interrupt(workers: list[_Worker]) -> None:
    """Lets workers remove what no namespace holds, such as files and control groups, and then kills them."""
    end = time.monotonic() + _TEARDOWN_SECONDS
    try:
        for worker in workers:
            worker.signal(signal.SIGINT)
        for worker in workers:
            while worker.pipe.poll(max(0.0, end - time.monotonic())) and worker.receive():
                pass
    finally:
        for worker in workers:
            worker.close()
