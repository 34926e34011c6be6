"""The pure parts of the benchmark `scale`: its workload, its variables and its model."""

import pytest

from scripts.benchmarks.scale.model import LAWS, checked
from scripts.benchmarks.scale.settings import Settings, settings_of
from scripts.benchmarks.scale.usage import Turns
from scripts.benchmarks.scale.workload import applications


@pytest.mark.parametrize("nodes", [2, 50, 501, 5000])
def test_the_workload_has_thirty_pods_for_each_node(nodes: int) -> None:
    assert sum(each.replicas for each in applications(nodes)) == 30 * nodes


def test_the_largest_workload_has_the_stated_mix() -> None:
    found = applications(5000)
    assert 3000 <= len(found) <= 3200
    assert len({each.namespace for each in found}) == 50
    assert sum(each.replicas for each in found if each.replicas <= 30) == 75_000
    assert 70_000 < sum(each.replicas for each in found if each.has_service) < 80_000


def test_a_prediction_does_not_look_at_the_size_that_checks_it() -> None:
    (figure,) = checked(
        {50: {"memory": 115, "handover_cpu": 1}, 500: {"memory": 250}, 5000: {"memory": 2050}}
    )
    assert (figure.value, figure.anchor_value) == (pytest.approx(1600), 2050)
    assert figure.notes["at_100000_nodes"] == 40_050


def test_noise_gives_no_negative_cost() -> None:
    assert LAWS["fill_cpu"].fit((50, 3.0), (500, 15.0)) == (0.001, 0.0)
    assert LAWS["handover_cpu"].fit((50, 0.1), (500, 5.0)) == (0.0, 0.01)


def test_an_earlier_long_turn_does_not_count_for_a_later_phase() -> None:
    before = Turns((9, 5, 1, 1, 1, 0, 0, 0, 0), 0.2)
    later = Turns((20, 8, 2, 1, 1, 0, 0, 0, 0), 0.2).since(before)
    assert (later.over_20_ms, later.longest_s) == (1, 0.05)


def test_variables_choose_sizes_and_phases() -> None:
    given = {"ORCHESTRA_BENCH_NODES": "500, 50", "ORCHESTRA_BENCH_PHASES": "power,fill,api"}
    assert settings_of(given, Settings()) == Settings(nodes=(50, 500), phases=("api", "power"))


@pytest.mark.parametrize(("name", "text"), [("NODES", "1"), ("MASTERS", "3,5"), ("PHASES", "failover")])
def test_a_wrong_variable_is_named(name: str, text: str) -> None:
    with pytest.raises(ValueError, match=f'ORCHESTRA_BENCH_{name} .*"{text}"'):
        settings_of({f"ORCHESTRA_BENCH_{name}": text}, Settings())
