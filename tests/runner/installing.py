"""Installs the programs that the selected tests need, and no others.

Programs that marks name are installed before the first test. A fixture or a helper names its programs only when it
runs, in a worker without a network. Its test is skipped then, and runs again once the programs are installed.
"""

import subprocess
from collections.abc import Iterable

import pytest

from scripts.installer.programs import ROOT, is_available, is_installable
from tests.needs import programs_named_in


def marked_programs(item: pytest.Item) -> list[str]:
    """Returns the programs in a test's `needs` marks."""
    return [name for mark in item.iter_markers("needs") for name in mark.args]


def reason_of(report: pytest.TestReport) -> str:
    """Returns why a test was skipped."""
    return report.longrepr[2].removeprefix("Skipped: ")


class Installer:
    """Tries each program once in a run. The tests of one that stays missing are left out."""

    def __init__(self, config: pytest.Config) -> None:
        self._config = config
        self._tried: set[str] = set()

    def prepare(self, items: Iterable[pytest.Item]) -> None:
        """Installs what the marks name, except for tests that are skipped anyway, such as root's."""
        runnable = [item for item in items if not any(mark.args[0] for mark in item.iter_markers("skipif"))]
        self.install(name for item in runnable for name in marked_programs(item))

    def wanted_by(self, reports: Iterable[pytest.TestReport]) -> set[str]:
        """Returns the untried programs for lack of which a test was skipped."""
        skips = [report for report in reports if report.skipped and not hasattr(report, "wasxfail")]
        return {name for report in skips for name in programs_named_in(reason_of(report))} - self._tried

    def install(self, programs: Iterable[str]) -> None:
        untried = set(programs) - self._tried
        self._tried |= untried
        missing = sorted(name for name in untried if is_installable(name) and not is_available(name))
        if not missing:
            return
        plugins = self._config.pluginmanager
        terminal = plugins.get_plugin("terminalreporter")
        terminal.write_line(f"test: installing what the selected tests need: {', '.join(missing)}", bold=True)
        terminal.flush()
        # The installer asks before it runs apt, so it needs the real standard input.
        capture = plugins.get_plugin("capturemanager")
        capture.suspend_global_capture(in_=True)
        try:
            status = subprocess.call([ROOT / "scripts/install", *missing])
        finally:
            capture.resume_global_capture()
            capture.suspend_global_capture()
        if status:
            terminal.write_line("test: the tests that need what is still missing will be left out")
