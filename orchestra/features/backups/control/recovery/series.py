"""Decides which series in a destination are a cluster's past, and which belong to other clusters."""

from collections import defaultdict
from collections.abc import Iterable, Sequence
from typing import NamedTuple

from orchestra.features.backups.control.plan import Backup


class Identity(NamedTuple):
    """Identifies a cluster by its namespace kube-system, which a restore keeps and a rebuild does not."""

    uid: str
    born: int


def by_series(stored: Iterable[Backup]) -> dict[str, list[Backup]]:
    """Groups backups, which are oldest first. The series that has ended last comes first."""
    found = defaultdict(list)
    for backup in stored:
        found[backup.series].append(backup)
    return dict(sorted(found.items(), key=lambda item: item[1][-1], reverse=True))


def has_ended_before(backups: Sequence[Backup], later: Iterable[Sequence[Backup]]) -> bool:
    """Whether a series has ended before these began. Two that overlap are of two clusters."""
    return all(backups[-1].taken < each[0].taken for each in later)


def is_predecessor(backups: Sequence[Backup], theirs: Identity, own: Identity) -> bool:
    """Whether a cluster was restored from an ended series, or built after its end.

    An ended series may just be waiting for its next backup. Then its cluster has run beside this one.
    """
    return theirs.uid == own.uid or backups[-1].taken <= own.born
