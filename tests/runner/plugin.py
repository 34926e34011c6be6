"""The pytest plugin that runs the files of tests side by side, repeats failures, and closes a run with what needs saying.

The first tier is decided by the code alone, so a failure there is final. A test of the second tier has real
processes and may lose a race: with --repeat-failures it runs again alone, and the run reports it as FLAKY.
"""

import os
import signal
from collections import Counter
from collections.abc import Generator
from contextlib import ExitStack

import pytest

from scripts.harness.own_network import own_network
from tests.needs import require
from tests.runner import costs, enclosure, workers
from tests.runner.batches import batches_of, in_first_tier, queue_order
from tests.runner.installing import Installer, marked_programs, reason_of
from tests.runner.workers import Reports, file_of

REPEATS = 3
# With more failures than this, the code or the machine is at fault, and not luck.
FLAKY_MAX = 3


def pytest_addoption(parser: pytest.Parser) -> None:
    group = parser.getgroup("orchestra")
    group.addoption(
        "--files-at-once",
        type=int,
        metavar="N",
        help="the most files that run side by side while the processor has room; by default five for each core",
    )
    group.addoption(
        "--repeat-failures",
        action="store_true",
        help=f"run each failed test {REPEATS} more times, alone; if it passes each time, report it as FLAKY",
    )
    group.addoption("--exhaustive", action="store_true", help="also run the tests that are marked exhaustive")
    group.addoption(
        "--install-programs", action="store_true", help="install the programs that the selected tests need"
    )


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "online: the file fetches packages, so it keeps the machine's network")
    config.addinivalue_line(
        "markers", "exhaustive: a slow variant of another test; it runs only with --exhaustive"
    )
    config.addinivalue_line(
        "markers", "batch(name): files with the same name share a process, and their session's fixtures"
    )
    config.addinivalue_line("markers", "needs(*programs): the test runs these programs; see tests/needs.py")
    config.pluginmanager.register(_Run(config))
    # A shell starts background jobs with SIGINT ignored. Then nobody could interrupt the run, and the programs
    # that tests interrupt would inherit that.
    if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
        signal.signal(signal.SIGINT, signal.default_int_handler)


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Leaves the exhaustive tests to `./scripts/test --all`."""
    if config.option.exhaustive:
        return
    config.hook.pytest_deselected(items=[item for item in items if item.get_closest_marker("exhaustive")])
    items[:] = [item for item in items if not item.get_closest_marker("exhaustive")]


def pytest_runtest_setup(item: pytest.Item) -> None:
    require(*marked_programs(item))


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter, config: pytest.Config) -> None:
    if config.option.durations is not None:
        costs.print_costs(terminalreporter, config.option.durations)


def _has_failed(reports: Reports) -> bool:
    return any(report.failed for report in reports)


def _by_process(items: list[pytest.Item]) -> list[list[pytest.Item]]:
    """Returns the tests that each process runs, in the order in which the processes start."""
    tests: dict[str, list[pytest.Item]] = {}
    marks: dict[str, str] = {}
    for item in items:
        tests.setdefault(file_of(item), []).append(item)
        if mark := item.get_closest_marker("batch"):
            marks[file_of(item)] = mark.args[0]
    batches = queue_order(batches_of(list(tests), marks))
    return [[item for file in batch for item in tests[file]] for batch in batches]


def _most_files_at_once(session: pytest.Session) -> int:
    # Without namespaces, files of the second tier would take each other's ports.
    if enclosure.has_namespaces() or all(in_first_tier(file_of(item)) for item in session.items):
        return 5 * len(os.sched_getaffinity(0))
    return 1


class _Run:
    """The state of one run of pytest."""

    def __init__(self, config: pytest.Config) -> None:
        self._config = config
        # Failed tests whose reports wait for the verdict of their repeats.
        self._suspects: dict[pytest.Item, Reports] = {}
        self._installer = Installer(config)
        # Skipped tests that run again after an installation, each with the programs that it lacked.
        self._postponed: dict[pytest.Item, set[str]] = {}
        # The first failure of each test that passed all its repeats.
        self._flaky: dict[pytest.Item, Reports] = {}

    @property
    def _terminal(self) -> pytest.TerminalReporter:
        return self._config.pluginmanager.get_plugin("terminalreporter")

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtestloop(self, session: pytest.Session) -> bool | None:
        """Runs the collected tests. Returns None to leave the run to pytest."""
        option = self._config.option
        if session.testsfailed or option.collectonly or not session.items:
            return None
        if option.install_programs:
            self._installer.prepare(session.items)
        if option.usepdb:
            # The debugger needs this process's terminal, so the tests run here, in one network of their own.
            stack = ExitStack()
            stack.enter_context(own_network())
            self._config.add_cleanup(stack.close)
            return None
        at_most = option.files_at_once or _most_files_at_once(session)
        # Workers share this folder, so it must exist before they do.
        self._config._tmp_path_factory.getbasetemp()
        try:
            workers.run(_by_process(session.items), at_most, self._finished)
            while self._postponed:
                postponed, self._postponed = self._postponed, {}
                self._installer.install(set().union(*postponed.values()))
                workers.run(_by_process(list(postponed)), at_most, self._finished)
            if len(self._suspects) <= FLAKY_MAX:
                for item in list(self._suspects):
                    self._repeat(item)
        finally:
            for item, reports in self._suspects.items():
                self._log(item, reports)
        return True

    def _finished(self, item: pytest.Item, reports: Reports) -> None:
        if self._config.option.install_programs and (programs := self._installer.wanted_by(reports)):
            self._postponed[item] = programs
            return
        may_repeat = self._config.option.repeat_failures and not in_first_tier(file_of(item))
        if _has_failed(reports) and may_repeat:
            self._suspects[item] = reports
            self._terminal.write_line(f"\n{item.nodeid} has failed; its report comes at the end")
            return
        self._log(item, reports)
        if item.session.shouldfail:
            raise item.session.Failed(item.session.shouldfail)

    def _repeat(self, item: pytest.Item) -> None:
        """Runs a failed test alone, each time in a new process, and acquits it if it always passes."""
        self._terminal.write_line(f"\nrepeating {item.nodeid} alone, {REPEATS} times")
        repeats: list[Reports] = []
        for number in range(1, REPEATS + 1):
            workers.run([[item]], 1, lambda _, reports: repeats.append(reports))
            if not all(report.passed for report in repeats[-1]):
                again = "\n".join(report.longreprtext for report in repeats[-1] if not report.passed)
                first = next(report for report in self._suspects[item] if report.failed)
                first.sections.append((f"It failed again alone, in repeat {number}", again))
                return
        self._flaky[item] = self._suspects.pop(item)
        self._log(item, repeats[-1])

    def _log(self, item: pytest.Item, reports: Reports) -> None:
        """Passes a test's reports to pytest as if the test had run in this process."""
        item.ihook.pytest_runtest_logstart(nodeid=item.nodeid, location=item.location)
        for report in reports:
            item.ihook.pytest_runtest_logreport(report=report)
        item.ihook.pytest_runtest_logfinish(nodeid=item.nodeid, location=item.location)

    @pytest.hookimpl(wrapper=True, tryfirst=True)
    def pytest_sessionfinish(self, session: pytest.Session) -> Generator[None]:
        """Prints below pytest's own summary what was left out and what was flaky."""
        yield
        if self._say_what_was_left_out() and os.environ.get("CI") and not session.exitstatus:
            self._terminal.write_line("The run fails, because CI leaves out nothing.", red=True)
            session.exitstatus = pytest.ExitCode.TESTS_FAILED
        if len(self._suspects) > FLAKY_MAX:
            self._terminal.write_line(f"More than {FLAKY_MAX} tests failed, so none was repeated.", red=True)
        self._say_what_was_flaky()

    def _say_what_was_left_out(self) -> bool:
        files: dict[str, Counter[str]] = {}
        for report in self._terminal.stats.get("skipped", ()):
            files.setdefault(reason_of(report), Counter())[report.nodeid.partition("::")[0]] += 1
        if files:
            self._terminal.write_sep("=", "left out", yellow=True)
        for reason, counts in sorted(files.items()):
            self._terminal.write_line(f"{reason}:", bold=True)
            for file, count in sorted(counts.items()):
                self._terminal.write_line(f"{count:6} in {file}")
        return bool(files)

    def _say_what_was_flaky(self) -> None:
        for item, reports in self._flaky.items():
            self._terminal.write_sep("=", f"FLAKY {item.nodeid}: its first failure", yellow=True)
            for report in reports:
                if report.failed:
                    self._terminal.write_line(report.longreprtext)
            # The last report has the output of all phases.
            for title, text in reports[-1].sections:
                self._terminal.write_sep("-", title)
                self._terminal.write_line(text)
        for item in self._flaky:
            line = f"FLAKY {item.nodeid} failed, and then passed {REPEATS} times alone. Find the cause."
            self._terminal.write_line(line, yellow=True, bold=True)
