"""When the runner starts another file of tests."""

import pytest

from tests.runner.pacing import Turn, next_turn

REGULAR, FILLER = Turn.REGULAR, Turn.FILLER


@pytest.mark.parametrize("running", [[], [REGULAR] * 2, [REGULAR, FILLER, FILLER, FILLER]])
def test_a_busy_machine_still_runs_one_file_more_than_it_has_cores(running):
    assert next_turn(running, cores=2, at_most=10, idle_cores=0.0) is REGULAR


@pytest.mark.parametrize(("idle_cores", "turn"), [(0.0, None), (0.1, None), (0.5, FILLER)])
def test_further_files_start_only_in_idle_time(idle_cores, turn):
    assert next_turn([REGULAR] * 3, cores=2, at_most=10, idle_cores=idle_cores) is turn


@pytest.mark.parametrize("running", [[REGULAR], [REGULAR] * 3 + [FILLER] * 7])
def test_the_limit_holds_on_an_idle_machine(running):
    assert next_turn(running, cores=2, at_most=len(running), idle_cores=2.0) is None
