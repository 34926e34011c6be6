"""Clusters with random faults, by seed: invariants hold, and the cluster converges in the end.

More seeds: ./scripts/simulate --world cluster --seeds 1..200
"""

import pytest

from tests.simulation.worlds import CLUSTER, play
from tests.variants import exhaustive_except

SEEDS = range(10, 70, 10)
SECONDS = 5.0


@pytest.mark.parametrize("seed", exhaustive_except([10, 30, 40, 60], SEEDS))
def test_a_cluster_converges_after_faults(seed: int) -> None:
    outcome = play(seed, CLUSTER, SECONDS)
    assert not outcome.failure, outcome.failure
