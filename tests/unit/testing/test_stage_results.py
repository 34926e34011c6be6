"""What the steps of a stage of `./scripts/test --all` add up to, and the final table."""

from scripts.testing.stage_results import Outcome, Row, StepResult, row_of, table

PASSED = StepResult("a", Outcome.PASSED, 60, "logs/a.log")
FAILED = StepResult("b", Outcome.FAILED, 2, "logs/b.log")
INTERRUPTED = StepResult("c", Outcome.INTERRUPTED, 1, "logs/c.log")
NOT_RUN = StepResult("d", Outcome.NOT_RUN, reason="needs root")


def row(*results: StepResult, counts: str = "") -> tuple[object, ...]:
    return row_of("stage", results, counts, "logs/")[1:]


def test_a_passed_stage_shows_its_counts_or_else_its_steps() -> None:
    assert row(PASSED, counts="7 passed") == (Outcome.PASSED, 60, "7 passed", "logs/a.log")
    assert row(PASSED, PASSED) == (Outcome.PASSED, 120, "2 of 2 steps passed", "logs/")


def test_a_failure_outweighs_all_else_and_names_its_log() -> None:
    summary = "9 specs; 1 of 4 steps passed; failed: b"
    found = row(PASSED, FAILED, INTERRUPTED, NOT_RUN, counts="9 specs")
    assert found == (Outcome.FAILED, 63, summary, "logs/b.log")


def test_a_stage_with_an_unfinished_step_has_not_passed() -> None:
    assert row(PASSED, INTERRUPTED, NOT_RUN)[0] is Outcome.INTERRUPTED
    assert row(PASSED, NOT_RUN) == (Outcome.NOT_RUN, 60, "1 of 2 steps passed; needs root", "logs/a.log")
    assert row(NOT_RUN, NOT_RUN) == (Outcome.NOT_RUN, 0, "needs root", "")


def test_only_a_wholly_reused_stage_is_called_so() -> None:
    reused = PASSED._replace(is_reused=True)
    assert row(reused)[2] == "from an earlier run"
    assert row(reused, PASSED)[2] == "2 of 2 steps passed"


def test_the_table() -> None:
    rows = [
        Row("tests", Outcome.PASSED, 3725.4, "7 passed", "a.log"),
        Row("vm-arm64", Outcome.NOT_RUN, 0, "needs root", ""),
    ]
    assert table(rows).splitlines() == [
        "STAGE     RESULT   DURATION  SUMMARY     LOG",
        "tests     passed   1:02:05   7 passed    a.log",
        "vm-arm64  not run  -         needs root  -",
    ]
