"""The simulation of mirrored volumes finds each planted bug."""

import pytest

from tests.simulation.mirrors.bugs import BUGS, first_seed_that_finds

SEEDS_MAX = 400
# Where the search begins, to save time. If that seed does not show the bug, the others follow.
LIKELY_SEEDS = {
    "resumes_in_a_used_link": 5,
    "records_sync_on_the_peers_word": 4,
    "connects_again_after_a_reboot": 2,
    "keeps_writing_after_a_disk_error": 3,
    "marks_errors_during_a_comparison": 10,
    "compares_without_the_peer": 136,
    "lets_an_inconsistent_primary_thaw": 35,
    "keeps_the_state_for_a_new_peer": 5,
}


@pytest.mark.parametrize("name", BUGS)
def test_a_planted_bug_is_found(name: str) -> None:
    seeds = sorted(range(1, SEEDS_MAX + 1), key=lambda seed: seed != LIKELY_SEEDS.get(name))
    assert first_seed_that_finds(name, seeds) is not None, BUGS[name].plant.__doc__
