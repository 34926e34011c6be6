"""Runs every kind of test, one stage after another, and ends with one table. A failed stage stops no other.

A step that has passed is remembered under build/full-run, for the current commit and uncommitted changes. Running
this again on the same code continues where it was interrupted, and repeats what has failed. The status is 0
only if all chosen stages have passed.
"""

import argparse
import fcntl
import hashlib
import json
import os
import shutil
import subprocess
import sys
import time
from collections.abc import Sequence
from pathlib import Path

from scripts.installer.programs import ROOT
from scripts.testing.stage_process import Interrupts, run_command
from scripts.testing.stage_results import Outcome, Row, StepResult, duration, row_of, table
from scripts.testing.stages import Stage, Step, all_stages

_RESULTS = Path("build/full-run")
_INTERRUPTED = 130


def tree_state(root: Path) -> str:
    """Returns a name for the code in a checkout: its commit, and a hash of the changes that git does not ignore."""

    def git(*words: str) -> bytes:
        # Ctrl-C must not end git, or the run would end without its table.
        return subprocess.check_output(["git", *words], cwd=root, start_new_session=True)

    commit = git("rev-parse", "HEAD").decode()[:12]
    changes = git("diff", "--binary", "--no-ext-diff", "HEAD")
    for name in git("ls-files", "--others", "--exclude-standard", "-z").split(b"\0"):
        path = root / os.fsdecode(name)
        if path.is_file():
            changes += name + hashlib.sha256(path.read_bytes()).digest()
    return f"{commit}-{hashlib.sha256(changes).hexdigest()[:8]}" if changes else commit


class Run:
    """One run in a checkout. Each stage has a folder with a log for each step, and a file for each passed one."""

    def __init__(self, root: Path) -> None:
        self._root = root
        self._state = tree_state(root)
        self._is_root = os.geteuid() == 0
        # An ordinary user's run leaves out tests, so its results must not stand in for root's.
        self._folder = _RESULTS / (self._state if self._is_root else f"{self._state}-rootless")
        self.interrupts = Interrupts()

    def forget(self, stage: Stage) -> None:
        """Deletes the saved results and the logs of a stage."""
        folder = self._root / self._folder / stage.name
        if folder.exists():
            shutil.rmtree(folder)

    def run_stage(self, stage: Stage) -> Row:
        """Runs the steps of a stage that have not passed yet."""
        saved = [self._saved_result(stage, step) for step in stage.steps]
        if skipped := sum(result is not None for result in saved):
            steps = f"{skipped} of {len(saved)} steps" if skipped < len(saved) else "it"
            _say(f"{stage.name}: skipping {steps}, passed earlier with the same code")
        results = [
            result or self._run_step(stage, step) for step, result in zip(stage.steps, saved, strict=True)
        ]
        output = "\n".join(self._read_log(result.log) for result in results if result.log)
        return row_of(stage.name, results, stage.summarize(output), f"{self._folder / stage.name}/")

    def _log(self, stage: Stage, step: Step) -> str:
        """Returns the path of a step's log, relative to the checkout."""
        return str(self._folder / stage.name / f"{step.name}.log")

    def _read_log(self, log: str) -> str:
        return (self._root / log).read_text(errors="replace")

    def _result_file(self, stage: Stage, step: Step) -> Path:
        return self._root / self._folder / stage.name / f"{step.name}.passed"

    def _saved_result(self, stage: Stage, step: Step) -> StepResult | None:
        file = self._result_file(stage, step)
        log = self._log(stage, step)
        if not file.exists() or not (self._root / log).exists():
            return None
        return StepResult(
            step.name, Outcome.PASSED, json.loads(file.read_text())["seconds"], log, is_reused=True
        )

    def _save_pass(self, stage: Stage, step: Step, seconds: float) -> None:
        if tree_state(self._root) != self._state:
            _say("  the code has changed since this run began, so this result is not saved")
            return
        file = self._result_file(stage, step)
        partial = file.with_suffix(".partial")
        partial.write_text(json.dumps({"seconds": seconds}))
        partial.replace(file)

    def _run_step(self, stage: Stage, step: Step) -> StepResult:
        if stage.needs_root and not self._is_root:
            return StepResult(step.name, Outcome.NOT_RUN, reason="needs root")
        if self.interrupts.count:
            return StepResult(step.name, Outcome.NOT_RUN, reason="the run was interrupted")
        log = self._log(stage, step)
        (self._root / log).parent.mkdir(parents=True, exist_ok=True)
        self._result_file(stage, step).unlink(missing_ok=True)
        position = f" ({stage.steps.index(step) + 1} of {len(stage.steps)})" if len(stage.steps) > 1 else ""
        _say(f"{stage.name}{position}: {step.command}\n  log: {log}")

        began = time.monotonic()
        exit_code = run_command(step.command, self._root, self._root / log, self.interrupts)
        seconds = time.monotonic() - began

        reason = ""
        if exit_code is None:
            outcome = Outcome.INTERRUPTED
        elif exit_code != 0:
            outcome = Outcome.FAILED
        elif reason := stage.why_nothing_ran(self._read_log(log)):
            outcome = Outcome.NOT_RUN
        else:
            outcome = Outcome.PASSED
            self._save_pass(stage, step, seconds)
        _say(f"  {outcome} after {duration(seconds)}")
        return StepResult(step.name, outcome, seconds, log, reason)


def _say(text: str) -> None:
    print(text, flush=True)


def _parse(arguments: Sequence[str], stages: Sequence[Stage]) -> argparse.Namespace:
    parser = argparse.ArgumentParser("./scripts/test --all", description=__doc__)
    parser.add_argument("stages", nargs="*", metavar="STAGE", help="run only these stages (default: all)")
    parser.add_argument("--list", action="store_true", help="list the stages with their commands")
    parser.add_argument("--start-over", action="store_true", help="forget what the chosen stages have passed")
    options = parser.parse_intermixed_args(arguments)
    known = [stage.name for stage in stages]
    if unknown := [name for name in options.stages if name not in known]:
        parser.error(f"unknown stage: {', '.join(unknown)} (known: {', '.join(known)})")
    return options


def _install_debian_packages(stages: Sequence[Stage], root: Path) -> None:
    """Lets `./scripts/install` ask its question now. In a step it has no terminal, and would install unasked."""
    groups = sorted({group for stage in stages for group in stage.debian_groups})
    if not groups or os.geteuid() != 0 or not sys.stdin.isatty():
        return
    if subprocess.call([root / "scripts/install", *groups]) != 0:
        sys.exit("test: these stages need the missing packages; install them, or name other stages")


def main(arguments: Sequence[str], stages: Sequence[Stage], root: Path) -> int:
    """Runs the stages that the command line chooses in the checkout `root`. Returns the exit code."""
    options = _parse(arguments, stages)
    chosen = [stage for stage in stages if not options.stages or stage.name in options.stages]
    if options.list:
        for stage in chosen:
            _say(f"{stage.name} (needs root)" if stage.needs_root else stage.name)
            _say("\n".join(f"    {step.command}" for step in stage.steps))
        return 0

    (root / _RESULTS).mkdir(parents=True, exist_ok=True)
    with (root / _RESULTS / "lock").open("w") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            sys.exit("test: another full run is under way in this checkout")
        _install_debian_packages(chosen, root)
        run = Run(root)
        if options.start_over:
            for stage in chosen:
                run.forget(stage)
        rows = [run.run_stage(stage) for stage in chosen]

    _say(f"\n{table(rows)}")
    if all(row.outcome is Outcome.PASSED for row in rows):
        return 0
    _say("\nNot all stages have passed. Another run on the same code skips the steps that have.")
    return _INTERRUPTED if run.interrupts.count else 1


if __name__ == "__main__":
    try:
        sys.exit(main(sys.argv[1:], all_stages(), ROOT))
    except KeyboardInterrupt:
        sys.exit(_INTERRUPTED)
