"""How `./scripts/test --all` splits the official suites, and reads the output of each kind of stage."""

from scripts.official import results
from scripts.testing import stages


def test_each_step_of_a_suite_skips_the_steps_before_it() -> None:
    assert stages.split_specs("--masters 3", ["apps", "node"]) == [
        ("apps", "./scripts/conformance --masters 3 --focus apps"),
        ("node", "./scripts/conformance --masters 3 --focus node --skip apps"),
        ("others", "./scripts/conformance --masters 3 --skip 'apps|node'"),
    ]


def test_the_specs_of_all_steps_are_added_up() -> None:
    passed = results.Spec("[sig-apps] one", 1, "", "")
    failed = results.Spec("[sig-node] two", 1, "it hangs", "")
    output = f"{results.summary([passed, failed])}\n{results.summary([passed])}\n"
    assert stages.summarize_specs(output) == "2 of 3 specs passed"
    assert stages.summarize_specs("FAILED Mesh\n40 of 41 have passed\n") == "40 of 41 specs passed"
    assert stages.summarize_specs("conformance: no master answers") == ""


def test_the_outcomes_of_all_pytest_runs_are_added_up() -> None:
    output = (
        "900 passed, 3 deselected in 75.20s (0:01:15)\n"
        "===== FLAKY test_a: its first failure =====\n"
        "===== 1 failed, 20 passed, 2 skipped in 3.00s =====\n"
        "FLAKY test_a failed, and then passed 3 times alone.\n"
    )
    assert stages.summarize_pytest(output) == "920 passed, 1 failed, 2 skipped, 1 flaky"
    assert stages.why_pytest_ran_nothing(output) == ""


def test_a_pytest_run_that_skipped_everything_has_run_nothing() -> None:
    output = "== 1 skipped in 0.10s ==\n===== left out =====\nhelm is missing:\n     1 in cert_manager.py\n"
    assert stages.why_pytest_ran_nothing(output) == "helm is missing"


def test_seeds_inputs_and_checks_are_added_up() -> None:
    seeds = "… 9 seeds held (9 group): 5 seeds/min\n20 seeds held (20 group)\n5 seeds held (5 group)\n"
    assert stages.summarize_seeds(seeds) == "25 seeds passed"
    assert stages.summarize_fuzzing("Done 900 runs in 61 second(s)\nDone 200 runs in 61") == "1,100 inputs"
    assert (
        stages.summarize_vm("   12s  ok  It boots: yes\n 1s  ok  It runs: yes\n 3s  FAILED  It joins: no\n")
        == "2 checks passed"
    )
