"""The recorded cost of the tests: its budget, and what counts as growth."""

from scripts.installer.programs import ROOT
from scripts.testing import costs
from scripts.testing.changed import within_budget
from scripts.testing.costs import Cost

RECORDED = {f"tests/unit/test_{number}.py": Cost(4.0, 9.0) for number in range(12)}


def test_the_recorded_costs_fit_the_budget():
    """If this fails, make tests cheaper, or mark slow variants `exhaustive`. CONTRIBUTING.md says how."""
    assert 0 < costs.total_cpu_seconds(costs.load(ROOT)) <= costs.BUDGET_CPU_SECONDS


def test_a_slow_machine_is_not_growth():
    measured = dict.fromkeys(RECORDED, Cost(8.0, 9.0)) | {"tests/unit/test_3.py": Cost(13.0, 9.0)}
    assert costs.slowdown(measured, RECORDED) == 2.0
    assert costs.grown(measured, RECORDED) == ["tests/unit/test_3.py"]


def test_a_second_tier_that_is_slower_throughout_has_grown():
    second_tier = [f"tests/integration/test_{number}.py" for number in range(30)]
    recorded = RECORDED | dict.fromkeys(second_tier, Cost(4.0, 9.0))
    assert costs.grown(RECORDED | dict.fromkeys(second_tier, Cost(8.0, 9.0)), recorded) == sorted(second_tier)


def test_a_few_files_do_not_tell_the_speed_of_the_machine():
    assert costs.grown({"tests/unit/test_3.py": Cost(8.0, 9.0)}, RECORDED) == ["tests/unit/test_3.py"]


def test_a_new_file_is_growth_unless_it_is_cheap():
    measured = RECORDED | {"tests/test_cheap.py": Cost(1.0, 1.0), "tests/test_expensive.py": Cost(5.0, 5.0)}
    assert costs.grown(measured, RECORDED) == ["tests/test_expensive.py"]


def test_saved_costs_are_read_back(tmp_path):
    (tmp_path / "tests").mkdir()
    saved = {"tests/test_a b.py": Cost(1234.5, 0.0), "tests/test_c.py": Cost(0.1, 2.0)}
    costs.save(tmp_path, saved)
    assert costs.load(tmp_path) == saved


def test_a_budget_takes_the_first_file_and_then_those_that_fit():
    recorded = {"a": Cost(6.0, 0.0), "b": Cost(5.0, 0.0), "c": Cost(3.0, 0.0)}
    assert within_budget(["a", "b", "c"], recorded, 10.0) == ["a", "c"]
    assert within_budget(["a", "b", "c"], recorded, 1.0) == ["a"]
