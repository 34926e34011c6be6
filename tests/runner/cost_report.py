"""The pytest plugin that adds up the CPU time of each file, and prints the most expensive files and what has grown."""

from collections import Counter

import pytest

from scripts.testing import costs
from scripts.testing.costs import Cost

_FILES_SHOWN = 10
# A run that needs less has nothing to report.
_REPORTED_MIN_SECONDS = 30.0


class CostReport:
    """Collects the `cpu_seconds` that workers attach to the last report of each test."""

    def __init__(self, config: pytest.Config) -> None:
        self._config = config
        self._recorded = costs.load(config.rootpath)
        self._cpu_by_test: Counter[str] = Counter()
        self._elapsed_by_test: Counter[str] = Counter()

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        self._elapsed_by_test[report.nodeid] += report.duration
        if hasattr(report, "cpu_seconds"):
            self._cpu_by_test[report.nodeid] += report.cpu_seconds

    def _by_file(self) -> dict[str, Cost]:
        files: dict[str, Cost] = {}
        for test, cpu_seconds in self._cpu_by_test.items():
            file = test.partition("::")[0]
            cpu_before, elapsed_before = files.get(file, Cost(0.0, 0.0))
            files[file] = Cost(cpu_before + cpu_seconds, elapsed_before + self._elapsed_by_test[test])
        return files

    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter, exitstatus: int) -> None:
        measured = self._by_file()
        if count := self._config.option.costs:
            self._show_tests(terminalreporter, count)
        if costs.total_cpu_seconds(measured) >= _REPORTED_MIN_SECONDS:
            self._show_files(terminalreporter, measured)
        if self._config.option.save_costs:
            if exitstatus in (pytest.ExitCode.OK, pytest.ExitCode.TESTS_FAILED):
                self._save(measured)
                terminalreporter.write_line(f"{costs.COSTS_FILE} has the new costs of {len(measured)} files")
            else:
                terminalreporter.write_line(f"{costs.COSTS_FILE} is unchanged, because the run is incomplete")

    def _show_tests(self, terminal: pytest.TerminalReporter, count: int) -> None:
        terminal.write_sep("=", "most expensive tests")
        terminal.write_line("   CPU s  elapsed s")
        for test, cpu_seconds in self._cpu_by_test.most_common(count):
            terminal.write_line(f"{cpu_seconds:8.2f} {self._elapsed_by_test[test]:10.2f}  {test}")

    def _show_files(self, terminal: pytest.TerminalReporter, measured: dict[str, Cost]) -> None:
        def row(file: str) -> str:
            recorded = f"{self._recorded[file].cpu_seconds:.1f}" if file in self._recorded else "new"
            return f"{measured[file].cpu_seconds:8.1f} {recorded:>9} {measured[file].elapsed_seconds:10.1f}  {file}"

        terminal.write_sep("=", "most expensive files")
        terminal.write_line("   CPU s  recorded  elapsed s")
        for file in sorted(measured, key=measured.__getitem__, reverse=True)[:_FILES_SHOWN]:
            terminal.write_line(row(file))
        recorded = {file: cost for file, cost in self._recorded.items() if file in measured}
        terminal.write_line(
            f"{costs.total_cpu_seconds(measured):8.0f} {costs.total_cpu_seconds(recorded):9.0f} {'':10}"
            f"  all {len(measured)} files; the budget of a whole run is {costs.BUDGET_CPU_SECONDS}"
        )
        if grown := costs.grown(measured, self._recorded):
            terminal.write_sep("=", "files that have grown", yellow=True)
            for file in grown:
                terminal.write_line(row(file))
            terminal.write_line("Make them cheaper, or accept the cost: ./scripts/test --save-costs FILE...")

    def _save(self, measured: dict[str, Cost]) -> None:
        """Records the new costs at the speed of the earlier ones, so that a slow machine does not look like growth."""
        root = self._config.rootpath
        factor = costs.slowdown(measured, self._recorded)
        kept = {file: cost for file, cost in self._recorded.items() if (root / file).exists()}
        scaled = {file: Cost(cpu / factor, elapsed / factor) for file, (cpu, elapsed) in measured.items()}
        costs.save(root, kept | scaled)
