"""When a master writes a local snapshot, and which it keeps."""

from orchestra.features.backups.control.local_snapshots import expired, is_due

HOUR, DAY = 3600, 86400


def after_changes_at(moments, times=()):
    times = set(times)
    for now in moments:
        if is_due(times, now):
            times.add(now)
            times -= expired(times, now)
    return sorted(times)


def test_a_busy_store_keeps_three_hours_and_three_days():
    times = after_changes_at(range(0, 10 * DAY, 60))
    assert times == [7 * DAY, 8 * DAY, 9 * DAY, *(10 * DAY - hours * HOUR for hours in (3, 2, 1))]


def test_old_snapshots_of_a_quiet_store_stay():
    assert after_changes_at([0, 100 * DAY, 300 * DAY]) == [0, 100 * DAY, 300 * DAY]


def test_a_clock_that_is_behind_neither_stops_snapshots_nor_deletes_the_newest():
    newest = [100 * DAY + hours * HOUR for hours in range(3)]
    assert after_changes_at(range(0, DAY, HOUR), newest) == [0, 21 * HOUR, 22 * HOUR, 23 * HOUR, *newest]
