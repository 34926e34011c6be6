"""Decides which backups expire.

A round stays or goes as a whole, so every file in the destination restores all that it lists. It stays while
it is among the newest, is the first of a recent week or month, or some source needs its copy in it. A source
that fails forever needs a bounded set of rounds, and so does not stop the others from expiring.
"""

from collections.abc import Container, Iterable
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Final

from orchestra.features.backups.control.ledger.entries import best_copies, is_clean, last_saved, remove_where
from orchestra.features.backups.control.plan import first_of_periods
from orchestra.features.backups.control.settings import Periods
from orchestra.pb.ledger_v1_pb2 import Ledger, Source

# The most copies of one sort that a source holds on to. The ledger must fit into one value of the store.
COPIES_MAX: Final = 100


@dataclass(frozen=True, slots=True)
class _Rounds:
    """A ledger's rounds, each named by the time of its first backup."""

    # The round of each backup, by the backup's time.
    of: dict[int, int]
    by_hand: Container[int]
    # The first rounds of the weeks and months that are kept.
    milestones: set[int]

    def newest(self, times: Iterable[int], keep: int) -> set[int]:
        """Returns the last `keep` rounds among these backups, and the last `keep` scheduled ones."""
        rounds = sorted({self.of[taken] for taken in times})
        scheduled = [each for each in rounds if each not in self.by_hand]
        return {*rounds[-keep:], *scheduled[-keep:]}


def _rounds(ledger: Ledger, periods: Periods) -> _Rounds:
    round_of = {backup.taken: backup.round for backup in ledger.backups}
    dates = {each: datetime.fromtimestamp(each, UTC) for each in round_of.values()}
    weekly = first_of_periods(dates, periods.weeks, lambda each: dates[each].isocalendar()[:2])
    monthly = first_of_periods(dates, periods.months, lambda each: (dates[each].year, dates[each].month))
    by_hand = {backup.round for backup in ledger.backups if backup.is_by_hand}
    return _Rounds(round_of, by_hand, {*weekly, *monthly})


def expired(ledger: Ledger, keep: int, periods: Periods, keep_deleted_seconds: int) -> set[int]:
    """Returns the times of the backups that nothing needs. `keep` is at least 1."""
    rounds = _rounds(ledger, periods)
    newest = sorted(set(rounds.of.values()))[-keep:]
    with_images_and_keys = (backup.taken for backup in ledger.backups if not backup.lacks)
    kept = rounds.newest(rounds.of, keep) | rounds.newest(with_images_and_keys, keep) | rounds.milestones
    # Deleted data must also outlast `keep` rounds, or a long gap or a wrong clock would use up its time.
    cutoff = min(newest[-1] - keep_deleted_seconds + 1, newest[0])
    for source in ledger.sources:
        kept |= _needed(source, rounds, min(keep, COPIES_MAX), cutoff)
    return {backup.taken for backup in ledger.backups if backup.round not in kept}


def _needed(source: Source, rounds: _Rounds, keep: int, cutoff: int) -> set[int]:
    """Returns the rounds whose copies to keep. Data that was deleted or replaced before `cutoff` may go."""
    copies = list(source.copies)
    needed = [copy for copy in copies if copy.replaced and copy.replaced >= cutoff]
    if source.gone_since:
        if source.gone_since >= cutoff:
            needed += [*best_copies(copies), *copies[-1:], *last_saved(source)]
        return {rounds.of[copy.taken] for copy in needed}
    clean = [copy for copy in copies if is_clean(copy)]
    needed += [*last_saved(source), *clean[-1:]]
    for milestone in rounds.milestones:
        # The milestone itself may lack a good copy of this source.
        needed += [copy for copy in clean if rounds.of[copy.taken] <= milestone][-1:]
    return (
        {rounds.of[copy.taken] for copy in needed}
        | rounds.newest((copy.taken for copy in copies), keep)
        | rounds.newest((copy.taken for copy in copies if not copy.is_emptied), keep)
    )


def trim(ledger: Ledger, periods: Periods) -> None:
    """Forgets the copies that can never again be the reason to keep a backup."""
    rounds = _rounds(ledger, periods)
    for source in ledger.sources:
        if len(source.copies) > COPIES_MAX:
            _trim(source, rounds)


def _trim(source: Source, rounds: _Rounds) -> None:
    needed = _needed(source, rounds, COPIES_MAX, cutoff=0)
    remove_where(source.copies, lambda copy: rounds.of[copy.taken] not in needed)
