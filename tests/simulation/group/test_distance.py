"""Members that are far from each other: all is answered, only later, and the one that is best placed leads."""

import pytest

from tests.seeds import seeds
from tests.simulation.group import io
from tests.simulation.group.distance import far_leader


@pytest.mark.parametrize("seed", seeds())
def test_a_leader_that_is_far_away_answers_and_hands_over_once(seed: int) -> None:
    found = far_leader(seed, way_seconds=0.1, seconds=30.0)
    assert found.failed == []
    # A follower's question waits for the round under way, and for its own: three ways there and back.
    assert max(found.reads) < 1.0
    assert found.led[0] == (found.led[0][0], found.far)
    assert len(found.led) == 2, found.led
    assert found.led[1][0] < 20.0
    # From then on only who asks at the far one waits.
    assert sorted(found.reads)[len(found.reads) // 2] < 0.05


@pytest.mark.parametrize("seed", seeds())
def test_where_all_are_equally_far_nobody_hands_over(seed: int) -> None:
    found = far_leader(seed, way_seconds=0.05, seconds=25.0, everyone=True)
    assert (found.failed, len(found.led)) == ([], 1)


@pytest.mark.parametrize("seed", seeds(2))
def test_slow_disks_do_not_count_as_distance(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    # Each sync takes up to 0.3 s. One that takes longer than the election timeout would start an election.
    monkeypatch.setattr(io, "SLOW_SECONDS", io.USUAL_SECONDS)
    found = far_leader(seed, way_seconds=0.0, seconds=70.0, disk_slowness=400)
    assert (found.failed, len(found.led)) == ([], 1)
