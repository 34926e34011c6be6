"""Groups of members under every fault: whatever happens, what was promised holds, and in the end all agree.

More seeds: ./scripts/simulate --world group --seeds 1..1000
"""

import pytest

from tests.seeds import seeds
from tests.simulation.worlds import GROUP, play
from tests.variants import exhaustive_except


@pytest.mark.parametrize("seed", exhaustive_except(seeds(1, 4), seeds(1, 10)))
def test_a_group_holds_under_faults(seed: int) -> None:
    outcome = play(seed, GROUP)
    assert not outcome.failure, outcome.failure
