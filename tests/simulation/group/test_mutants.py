"""The tester is tested: every planted bug is found, within so many worlds."""

import pytest

from tests.simulation.group.mutants import MUTANTS, caught
from tests.variants import exhaustive_except

WORLDS_MAX = 60
# Where the search for a bug begins, to save time. If that world does not show it, the others follow.
LIKELY_WORLDS = {
    "votes_twice_after_a_restart": 17,
    "votes_for_an_older_log": 2,
    "votes_for_everyone": 4,
    "commits_an_older_terms_entry": 3,
    "tells_everyone_the_whole_commit_index": 4,
    "one_majority_while_voters_change": 3,
    "reads_without_asking_anyone": 26,
    "reads_before_its_own_term_is_committed": 7,
    "reads_before_it_is_applied": 2,
    "takes_a_failed_sync_for_done": 6,
    "replays_the_entry_that_was_replaced": 9,
    "proposes_again_without_knowing": 1,
    "keeps_leases_alive_after_its_time": 33,
    "a_watch_loses_events_at_compaction": 2,
    "compares_with_what_is_newer": 2,
}
# One bug each in the election, in reads and in the log on disk. The others are exhaustive.
BY_DEFAULT = ("votes_for_an_older_log", "reads_before_it_is_applied", "takes_a_failed_sync_for_done")


@pytest.mark.parametrize(
    "name",
    exhaustive_except(BY_DEFAULT, MUTANTS),
)
def test_a_planted_bug_is_found(name: str) -> None:
    likely = LIKELY_WORLDS.get(name)
    found = caught(name, sorted(range(1, WORLDS_MAX + 1), key=lambda seed: seed != likely))
    assert found is not None, f"{name} ({MUTANTS[name].source}): {WORLDS_MAX} worlds held with it"


def test_there_are_bugs_enough() -> None:
    assert len(MUTANTS) >= 15
    assert set(BY_DEFAULT) < set(MUTANTS)
