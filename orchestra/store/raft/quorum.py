"""Raft's majority calculations, for elections, the commit index and the confirmation of reads.

During a membership change (joint consensus), a decision needs a majority of the new voters and also of the
old, "outgoing" ones.
"""

from collections.abc import Iterable, Mapping

from orchestra.store.raft.model import Configuration


def reached_by_majority(configuration: Configuration, reached: Mapping[int, int]) -> int:
    """Returns the highest value that a majority of the voters has reached or exceeded.

    `reached` maps member ids to values, and a missing member counts as 0. For the commit index, the values
    are log indexes.

    Before it serves a read, a leader confirms that it still leads, by sending numbered heartbeats that a
    majority has to answer. For that check, each value is the number of the member's last answered heartbeat.

    Source: paper §5.3 (commit), §6 (joint consensus).
    """
    value = _reached_by_majority_of(configuration.voters, reached)
    if configuration.outgoing:
        return min(value, _reached_by_majority_of(configuration.outgoing, reached))
    return value


def _reached_by_majority_of(voters: Iterable[int], reached: Mapping[int, int]) -> int:
    ascending = sorted(reached.get(voter, 0) for voter in voters)
    return ascending[(len(ascending) - 1) // 2] if ascending else 0


def vote_result(configuration: Configuration, votes: Mapping[int, bool]) -> bool | None:
    """Returns True if a vote is won, False if it can no longer be won, and None if it is still open.

    `votes` maps the ids of the members that have answered to their vote. Source: paper §5.2, §6.
    """
    results = [_vote_result_among(configuration.voters, votes)]
    if configuration.outgoing:
        results.append(_vote_result_among(configuration.outgoing, votes))
    if False in results:
        return False
    return None if None in results else True


def _vote_result_among(voters: frozenset[int], votes: Mapping[int, bool]) -> bool | None:
    majority = len(voters) // 2 + 1
    if sum(votes.get(voter, False) for voter in voters) >= majority:
        return True
    granted_or_missing = sum(votes.get(voter, True) for voter in voters)
    return None if granted_or_missing >= majority else False
