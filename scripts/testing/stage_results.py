"""The results of `./scripts/test --all`: what a stage's steps add up to, and the final table. No I/O."""

from collections.abc import Sequence
from enum import StrEnum
from typing import NamedTuple


class Outcome(StrEnum):
    """How a step or a stage has ended. A stage gets the first of these that one of its steps has."""

    FAILED = "FAILED"
    INTERRUPTED = "interrupted"
    NOT_RUN = "not run"
    PASSED = "passed"


class StepResult(NamedTuple):
    """The result of one step."""

    name: str
    outcome: Outcome
    seconds: float = 0.0
    # The path of its log file, or "" if it was not started.
    log: str = ""
    # Why it was not run.
    reason: str = ""
    # Whether the result is that of an earlier run on the same code.
    is_reused: bool = False


class Row(NamedTuple):
    """The result of one stage."""

    stage: str
    outcome: Outcome
    seconds: float
    summary: str
    log: str


def row_of(stage: str, results: Sequence[StepResult], counts: str, log_folder: str) -> Row:
    """Combines the results of all steps of a stage. `counts` is the stage's summary of their output."""
    outcomes = [result.outcome for result in results]
    outcome = next(each for each in Outcome if each in outcomes)
    failed = [result for result in results if result.outcome is Outcome.FAILED]
    logs = [result.log for result in results if result.log]

    summary = [counts] if counts else []
    if len(results) > 1 and logs and (outcome is not Outcome.PASSED or not counts):
        summary.append(f"{outcomes.count(Outcome.PASSED)} of {len(results)} steps passed")
    if len(results) > 1 and failed:
        summary.append(f"failed: {', '.join(result.name for result in failed)}")
    if outcome is Outcome.NOT_RUN:
        summary.append(next(result.reason for result in results if result.outcome is Outcome.NOT_RUN))
    if all(result.is_reused for result in results):
        summary.append("from an earlier run")

    if failed:
        log = failed[0].log
    elif len(logs) > 1:
        log = log_folder
    else:
        log = "".join(logs)
    return Row(stage, outcome, sum(result.seconds for result in results), "; ".join(summary), log)


def duration(seconds: float) -> str:
    """Formats a duration as H:MM:SS."""
    minutes, rest = divmod(round(seconds), 60)
    return f"{minutes // 60}:{minutes % 60:02}:{rest:02}"


def table(rows: Sequence[Row]) -> str:
    """Formats the rows as aligned columns below a header."""
    lines = [("STAGE", "RESULT", "DURATION", "SUMMARY", "LOG")]
    for row in rows:
        took = duration(row.seconds) if row.log else "-"
        lines.append((row.stage, row.outcome.value, took, row.summary or "-", row.log or "-"))
    widths = [max(map(len, column)) for column in zip(*lines, strict=True)]
    return "\n".join("  ".join(map(str.ljust, line, widths)).rstrip() for line in lines)
