"""Pure functions that decide when a scheduled backup is due, and which restic snapshots are deleted.

A series is the set of backups of one cluster; several clusters may share a folder. A backup is "good" once it
has been read back and restored as a test. Times are whole seconds since the epoch.
"""

import re
from collections.abc import Callable, Collection, Hashable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime

from orchestra.objects.schedules import Schedule

SUFFIX = ".snapshot"
# How far the clocks of two masters may differ.
SKEW_SECONDS = 600
_NAME = re.compile(r"orchestra-([0-9a-f]{12})-([0-9]{8}T[0-9]{6}Z)\.snapshot")


@dataclass(frozen=True, slots=True, order=True)
class Backup:
    """A scheduled backup. Backups sort by the time at which they were taken."""

    taken: int
    # Twelve hexadecimal digits that distinguish this cluster's backups from those of other clusters.
    series: str
    size: int = field(default=0, compare=False)

    @property
    def name(self) -> str:
        """The name of the backup's file."""
        return f"orchestra-{self.series}-{datetime.fromtimestamp(self.taken, UTC):%Y%m%dT%H%M%SZ}{SUFFIX}"

    @property
    def spare_name(self) -> str:
        """The name of a copy of the file, which exists while a change of the password overwrites that."""
        return f"{self.name.removesuffix(SUFFIX)}.spare{SUFFIX}"


def backups_among(sizes: Mapping[str, int]) -> list[Backup]:
    """Returns the scheduled backups among files, oldest first. `sizes` maps file names to sizes in bytes."""
    found = []
    for name, size in sizes.items():
        if match := _NAME.fullmatch(name):
            try:
                taken = datetime.fromisoformat(match[2])
            except ValueError:
                # The digits are not a valid date, so no master has written this file.
                continue
            found.append(Backup(int(taken.timestamp()), match[1], size))
    return sorted(found)


def due_time(schedule: Schedule, last: int, now: int) -> int | None:
    """Returns the scheduled time for which a backup is now due, or None if none is due.

    `last` is the time of the last good backup, or 0 if there is none.
    """
    if not last:
        # The first backup is due at once (time 0 is long past), so that an error in the backup settings shows
        # while the administrator is still watching.
        return 0
    if last > now + SKEW_SECONDS:
        # `last` is in the future, so a clock was wrong, perhaps by years. Return a time in the recent past,
        # so that a backup is due now.
        return now - SKEW_SECONDS
    return schedule.latest(last, now)


def stored_for(due: int, new: Backup, stored: Iterable[Backup]) -> Backup | None:
    """Returns a stored backup that already covers the scheduled time `due`, or None.

    There is one if an earlier attempt was interrupted after it had uploaded its backup. `new` is the backup
    that the current attempt has taken, and `stored` lists those in the backup folder.
    """
    own = (each for each in stored if each.series == new.series)
    return max((each for each in own if due <= each.taken <= new.taken + SKEW_SECONDS), default=None)


def time_for_next(newest: int, now: int) -> int:
    """Returns the time of a new backup, which must sort after the newest unless that is far in the future."""
    return newest + 1 if now <= newest < now + SKEW_SECONDS else now


def newest_until(stored: Iterable[Backup], moment: int) -> Backup | None:
    """Returns the last backup that was taken no later than `moment`, or None."""
    return max((each for each in stored if each.taken <= moment), default=None)


def first_of_periods(times: Iterable[int], count: int, period_of: Callable[[int], Hashable]) -> list[int]:
    """Returns the first time of each of the last `count` periods that have any.

    Unlike a period's last backup, its first is never displaced, and reaches as far back as possible.
    """
    firsts = {period_of(each): each for each in sorted(times, reverse=True)}
    return list(firsts.values())[:count]


def unneeded_snapshots(
    good: Backup, kept: Collection[Backup], tags_by_snapshot: Mapping[str, Sequence[str]]
) -> list[str]:
    """Returns the IDs of the restic snapshots to forget, once only the backups in `kept` remain.

    A snapshot's only tag is the name of its backup. A snapshot with any other tags stays, because a user has
    made or marked it. So does one that is not older than `good`, as a new leader may be taking that backup.
    """
    unneeded = []
    for snapshot, tags in tags_by_snapshot.items():
        named = backups_among(dict.fromkeys(tags, 0)) if len(tags) == 1 else []
        if any(each.series == good.series and each.taken < good.taken and each not in kept for each in named):
            unneeded.append(snapshot)
    return unneeded
