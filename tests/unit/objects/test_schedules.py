"""Cron schedules, with clocks that shift."""

from datetime import datetime, timedelta
from zoneinfo import ZoneInfo

import pytest

from orchestra.objects.schedules import parse_schedule


def at(text: str) -> int:
    return int(datetime.fromisoformat(text).timestamp())


@pytest.mark.parametrize(
    ("text", "zone", "times"),
    [
        ("30 2 * * *", "Europe/Berlin", "2024-03-30T02:30+01 2024-03-31T03:00+02 2024-04-01T02:30+02"),
        ("30 2 * * *", "Europe/Berlin", "2024-10-26T02:30+02 2024-10-27T02:30+02 2024-10-28T02:30+01"),
        ("@hourly", "Europe/Berlin", "2024-10-27T02:00+02 2024-10-27T02:00+01 2024-10-27T03:00+01"),
        ("@daily", "America/Santiago", "2024-09-07T00:00-04 2024-09-08T01:00-03 2024-09-09T00:00-03"),
        ("15 2 * * *", "Australia/Lord_Howe", "2024-10-05T02:15+10:30 2024-10-06T02:30+11"),
        ("0 0 29 2 ?", "", "2096-02-29T00:00Z 2104-02-29T00:00Z"),
        ("0 0 */10 * MON", "", "2024-01-01T00:00Z 2024-01-08T00:00Z 2024-01-11T00:00Z"),
        ("0 0 * * 1/2", "", "2024-01-03T00:00Z 2024-01-05T00:00Z 2024-01-08T00:00Z"),
        ("0 0 1,* * MON", "", "2024-01-01T00:00Z 2024-01-08T00:00Z 2024-01-15T00:00Z"),
        ("0 0 5 * 1,*/1", "", "2024-01-05T00:00Z 2024-02-05T00:00Z"),
        ("0 0 5 * */6,2", "", "2024-01-02T00:00Z 2024-01-05T00:00Z 2024-01-06T00:00Z 2024-01-07T00:00Z"),
        ("+5, 0 *-3 * ?", "", "2024-01-01T00:05Z 2024-01-02T00:05Z"),
        ("@every 1.5h", "", "2024-01-01T00:00Z 2024-01-01T01:30Z 2024-01-01T03:00Z"),
        ("@every 2500ms", "", "2024-01-01T00:00Z 2024-01-01T00:00:02Z"),
        ("@every 0s", "", "2024-01-01T00:00Z 2024-01-01T00:00:01Z"),
        ("@every 1m30s", "", "2024-01-01T00:00:07Z 2024-01-01T00:01:30Z 2024-01-01T00:03Z"),
    ],
)
def test_times_follow_each_other(text: str, zone: str, times: str) -> None:
    wanted = list(map(at, times.split()))
    assert list(map(parse_schedule(text, zone).next_after, wanted[:-1])) == wanted[1:]


SHIFTS = {
    "Europe/Berlin": "2024-03-31 2024-10-27",
    # At midnight.
    "America/Santiago": "2024-04-07 2024-09-08",
    "America/Havana": "2024-03-10 2024-11-03",
    # By half an hour, two hours, and a day.
    "Australia/Lord_Howe": "2024-04-07 2024-10-06",
    "Antarctica/Troll": "2024-03-31 2024-10-27",
    "Pacific/Apia": "2011-12-30",
}


@pytest.mark.parametrize(("zone", "day"), [(zone, day) for zone in SHIFTS for day in SHIFTS[zone].split()])
def test_a_schedule_agrees_with_one_who_watches_the_clock(zone: str, day: str) -> None:
    moments = range(at(f"{day}T00:00Z") - 43_200, at(f"{day}T00:00Z") + 172_800, 900)
    clock = [datetime.fromtimestamp(each, ZoneInfo(zone)).replace(tzinfo=None) for each in moments]
    assert clock[-1] - clock[0] != timedelta(seconds=moments[-1] - moments[0])
    shown = list(zip(moments, clock, strict=True))
    wanted = {"15 * * * *": {time for time, reading in shown if reading.minute == 15}}
    for hour in (23, 0, 1, 2):
        wanted[f"*/15 {hour} * * *"] = {time for time, reading in shown if reading.hour == hour}
        for minute in (0, 45):
            marks = (clock[0].replace(hour=hour, minute=minute) + timedelta(days) for days in range(5))
            wanted[f"{minute} {hour} * * *"] = {
                next((t for t, reading in shown if reading >= mark), 0) for mark in marks
            }
    for text, times in wanted.items():
        schedule = parse_schedule(text, zone)
        for now in moments[:100]:
            assert schedule.next_after(now) == min(time for time in times if time > now), (text, now)
        assert schedule.latest(moments[0], moments[-1]) == max(times), text


def test_the_latest_of_decades_of_missed_times() -> None:
    schedule, now = parse_schedule("* * * * *"), at("2024-01-01T00:00Z")
    assert [schedule.latest(0, now + late) for late in (-1, 0, 59)] == [now - 60, now, now]
    assert schedule.latest(now, now + 59) is schedule.latest(now + 600, now) is None
    assert parse_schedule("0 0 31 2 *").latest(0, now) is None


@pytest.mark.parametrize(
    ("text", "zone", "said"),
    [
        ("* * * * * *", "", "expected 5 fields"),
        ("60 * * * *", "", "the minute is"),
        ("* * * 13 *", "", "the month is"),
        ("* * */0 * *", "", "the day-of-month is"),
        ("@reboot", "", "unknown name"),
        *((f"@every {text}", "", "needs a duration") for text in ("5", "1d", "h", "1.2.3s", "9999999h")),
        *(("@daily", zone, "unknown time zone") for zone in ("Mars/Base", "localtime", "Europe", "../UTC")),
    ],
)
def test_mistakes_are_named(text: str, zone: str, said: str) -> None:
    with pytest.raises(ValueError, match=said):
        parse_schedule(text, zone)
