"""Which backup is due, and which ones go."""

import pytest

from orchestra.features.backups.control.plan import (
    SKEW_SECONDS,
    Backup,
    backups_among,
    due_time,
    stored_for,
    time_for_next,
    unneeded_snapshots,
)
from orchestra.objects.schedules import parse_schedule

OWN, OTHER, HOUR = "a" * 12, "b" * 12, 3600
STORED = [*(Backup(hour * HOUR, OWN) for hour in (1, 2, 3, 99)), Backup(1, OTHER), Backup(4 * HOUR, OTHER)]


@pytest.mark.parametrize(
    ("last", "now", "due"),
    [
        pytest.param(0, HOUR + 5, 0, id="the first"),
        pytest.param(HOUR, 2 * HOUR - 1, None, id="not yet"),
        pytest.param(HOUR, 2 * HOUR, 2 * HOUR, id="on time"),
        pytest.param(HOUR, 50 * HOUR + 9, 50 * HOUR, id="one for many missed"),
        pytest.param(2 * HOUR, 2 * HOUR - 30, None, id="a leader whose clock is behind"),
        pytest.param(99 * HOUR, HOUR, HOUR - SKEW_SECONDS, id="a clock that was far ahead"),
    ],
)
def test_due_time(last, now, due):
    assert due_time(parse_schedule("@hourly"), last, now) == due


@pytest.mark.parametrize(("newest", "taken"), [(5, 9), (9, 10), (40, 41), (99 * HOUR, 9)])
def test_a_new_backup_sorts_last_unless_a_clock_was_far_ahead(newest, taken):
    assert time_for_next(newest, now=9) == taken


def test_an_interrupted_attempt_counts_for_its_own_time_only():
    assert stored_for(3 * HOUR, Backup(3 * HOUR + 9, OWN), STORED) == Backup(3 * HOUR, OWN)
    assert stored_for(4 * HOUR, Backup(4 * HOUR, OWN), STORED) is None


def test_other_files_are_no_backups():
    name = f"orchestra-{OWN}-19700101T010000Z.snapshot"
    others = (f"{name}.keys", f"old/{name}", name.replace("0101", "1399"), "backup.snapshot")
    assert [each.name for each in backups_among(dict.fromkeys((name, *others), 1))] == [name]


def test_only_the_restic_snapshots_of_earlier_deleted_backups_are_forgotten():
    deleted, kept, good, later = (Backup(hour * HOUR, OWN) for hour in (1, 2, 3, 4))
    tags = {
        "deleted": [deleted.name],
        "kept": [kept.name],
        "good": [good.name],
        "of a new leader": [later.name],
        "of another cluster": [Backup(1, OTHER).name],
        "marked by a user": [deleted.name, "keep"],
        "made by a user": [],
    }
    assert unneeded_snapshots(good, [kept, good], tags) == ["deleted"]
