"""Which backup is due, and which ones go. Pure; times are whole seconds since the epoch."""

import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from datetime import UTC, datetime

from orchestra.objects.schedules import Schedule

SUFFIX = ".snapshot"
# How far the clocks of two masters may differ.
SKEW_SECONDS = 600
_NAME = re.compile(r"orchestra-([0-9a-f]{12})-([0-9]{8}T[0-9]{6}Z)\.snapshot")


@dataclass(frozen=True, slots=True, order=True)
class Backup:
    """A scheduled backup. series: 12 hexadecimal digits that only one cluster uses."""

    taken: int
    series: str
    size: int = field(default=0, compare=False)

    @property
    def name(self) -> str:
        """Of its file."""
        return f"orchestra-{self.series}-{datetime.fromtimestamp(self.taken, UTC):%Y%m%dT%H%M%SZ}{SUFFIX}"


def backups_among(sizes: Mapping[str, int]) -> list[Backup]:
    """The files that are named as scheduled backups are, oldest first."""
    found = []
    for name, size in sizes.items():
        if match := _NAME.fullmatch(name):
            try:
                taken = datetime.fromisoformat(match[2])
            except ValueError:
                # No date, so no master has written it.
                continue
            found.append(Backup(int(taken.timestamp()), match[1], size))
    return sorted(found)


def due_time(schedule: Schedule, last: int, now: int) -> int | None:
    """The time that has no backup yet, None if all have one. last: of the last good backup, 0 for none."""
    if not last:
        # At once: a wrong setting shows while somebody is looking.
        return 0
    if last > now + SKEW_SECONDS:
        # A clock that was years ahead must not stop backups for years.
        return now - SKEW_SECONDS
    return schedule.latest(last, now)


def stored_for(due: int, new: Backup, stored: Iterable[Backup]) -> Backup | None:
    """What an interrupted attempt has stored for the same time as `new` is for."""
    own = (each for each in stored if each.series == new.series)
    return max((each for each in own if due <= each.taken <= new.taken + SKEW_SECONDS), default=None)


def expired(good: Backup, stored: Iterable[Backup], keep: int) -> list[Backup]:
    """The backups to delete once `good` has passed its trial: only older ones of its series."""
    older = [each for each in stored if each.series == good.series and each.taken < good.taken]
    return sorted(older, reverse=True)[keep - 1 :] if keep else []
