"""Parses cron schedules as Kubernetes does, and finds their next times in a time zone.

Times are whole seconds since the epoch.

The cronsim library is used without time zones: it only finds the matching wall-clock times. This module
converts those to timestamps, and handles clock changes (daylight saving time) itself, as `Schedule` explains.
"""

import re
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta, tzinfo
from functools import lru_cache
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

from cronsim import CronSim, CronSimError

from orchestra.base.units import NS_PER_SECOND
from orchestra.objects.times import parse_duration_ns

_PREDEFINED_SCHEDULES = {
    "@yearly": "0 0 1 1 *",
    "@annually": "0 0 1 1 *",
    "@monthly": "0 0 1 * *",
    "@weekly": "0 0 * * 0",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@hourly": "0 * * * *",
}
_ZONE = re.compile(r"[A-Z][\w+-]{0,30}(/[\w+-]{1,30}){0,2}", re.ASCII)
_SCHEDULE_CHARS_MAX = 512
_EPOCH = datetime(1970, 1, 1)
# A timestamp in the year 8307. No search starts later, because datetime ends with the year 9999.
_SECONDS_MAX = 200_000_000_000
# Weekdays and dates repeat after 28 years.
_SEARCH_YEARS = 28


@dataclass(frozen=True, slots=True)
class Schedule:
    """The times that five cron fields match or, for `@every`, timestamps that are multiples of `interval`.

    A schedule with neither fields nor an interval never fires.

    A fixed time of day, such as 02:30, fires exactly once even on a day when the clock changes: right after
    the change if the clock skips that time, and at the first occurrence if the clock repeats it. With `*` for
    the minute or the hour, the schedule fires whenever the clock shows a matching time.
    """

    # The five fields in cronsim's syntax, separated by spaces.
    fields: str = ""
    zone: tzinfo = UTC
    # The seconds of an `@every` schedule, otherwise 0.
    interval: int = 0

    def next_after(self, after: int) -> int | None:
        """Returns the first scheduled time later than `after`, or None if there is none."""
        if self.interval:
            return (after // self.interval + 1) * self.interval
        if not self.fields or after > _SECONDS_MAX:
            return None
        is_fixed_time = not any(field.startswith("*") for field in self.fields.split()[:2])
        found = [
            self._search(max(after, 0), fold, is_fixed_time) for fold in ((0,) if is_fixed_time else (0, 1))
        ]
        return min((time for time in found if time is not None), default=None)

    def latest(self, after: int, until: int) -> int | None:
        """Returns the last scheduled time later than `after` and no later than `until`, or None.

        It bisects, so that even years of missed times cost only about 30 calls of `next_after`.
        """
        found = None
        probe = after
        while probe < until:
            time = self.next_after(probe)
            if time is None or time > until:
                until = probe
            else:
                found = after = time
            probe = (after + until) // 2
        return found

    def _search(self, after: int, fold: int, is_fixed_time: bool) -> int | None:
        """Returns the first matching time after `after`.

        Where the clock repeats a time, `fold` chooses the first occurrence (0) or the second (1). If the
        schedule has a fixed time of day, a time that the clock skips moves to right after the clock change.
        """
        # Suppose that the clock goes back from 03:00 to 02:00, and `after` is the first 02:40. The second
        # 02:10 is then still to come. With the UTC offset from after the change (fold=1), the search starts
        # at 01:40, and so finds it.
        offset = datetime.fromtimestamp(after, self.zone).replace(fold=1).utcoffset() or timedelta()
        start = _EPOCH + timedelta(seconds=after) + offset
        for wall_time in CronSim(self.fields, start):
            if wall_time.year > start.year + _SEARCH_YEARS:
                break
            time = self._timestamp_of(wall_time, fold)
            while time is None and is_fixed_time:
                wall_time += timedelta(minutes=1)
                time = self._timestamp_of(wall_time, fold)
            if time is not None and time > after:
                return time
        return None

    def _timestamp_of(self, wall_time: datetime, fold: int) -> int | None:
        """Returns when the zone's clock shows this wall-clock time, or None if the clock skips it."""
        time = int(wall_time.replace(tzinfo=self.zone, fold=fold).timestamp())
        return time if datetime.fromtimestamp(time, self.zone).replace(tzinfo=None) == wall_time else None


def parse_zone(name: str) -> tzinfo:
    """Returns the time zone with this tz database name. Raises: ValueError with a message for the user."""
    unknown = ValueError("unknown time zone: use a name of the tz database, such as Europe/Berlin or Etc/UTC")
    # The pattern also rejects `localtime`, whose meaning depends on the machine.
    if not _ZONE.fullmatch(name):
        raise unknown
    try:
        return ZoneInfo(name)
    except (ZoneInfoNotFoundError, OSError, ValueError):
        raise unknown from None


@lru_cache(maxsize=1024)
def parse_schedule(text: str, zone: str = "") -> Schedule:
    """Parses `30 2 * * 1-5`, `@daily` or `@every 1h30m`. An empty `zone` means UTC.

    Raises: ValueError with a message for the user.
    """
    if len(text) > _SCHEDULE_CHARS_MAX:
        raise ValueError(f"must be no more than {_SCHEDULE_CHARS_MAX} characters")
    text = " ".join(text.split())
    time_zone = parse_zone(zone) if zone else UTC
    if text.startswith("@every"):
        return Schedule(interval=_parse_interval(text))
    if text.startswith("@") and text not in _PREDEFINED_SCHEDULES:
        raise ValueError(
            f"unknown name of a schedule: use {', '.join(_PREDEFINED_SCHEDULES)} or @every DURATION"
        )
    fields = _PREDEFINED_SCHEDULES.get(text, text).replace("?", "*").split()
    if len(fields) != 5:
        raise ValueError(
            f"expected 5 fields (minute hour day-of-month month day-of-week), found {len(fields)}"
        )
    return Schedule(_normalize_fields(*fields), time_zone)


def _parse_interval(text: str) -> int:
    """Returns the seconds of `@every DURATION`. As in Kubernetes, they are truncated, and at least 1."""
    try:
        ns = parse_duration_ns(text.removeprefix("@every "))
    except ValueError:
        raise ValueError(
            "@every needs a duration of less than 292 years, such as 90s, 1.5h or 1h30m"
        ) from None
    return max(ns // NS_PER_SECOND, 1)


def _terms(field: str) -> list[str]:
    """Splits a cron field at its commas, and normalizes what only Kubernetes' parser accepts.

    That parser skips empty terms, allows a plus sign before a number, and reads `*-5` and `*/1` as `*`.
    """
    terms = (re.sub(r"^\*-[^/]*", "*", re.sub(r"(^|[-/])\+(?=\d)", r"\1", each)) for each in field.split(","))
    return [re.sub(r"^\*/0*1$", "*", each) for each in terms if each]


def _normalize_days(field: str, full_range: str) -> str:
    """Rewrites the day-of-month or day-of-week field for cronsim. `full_range` is the field's whole range.

    If both fields are restricted, a day has to match only one of them. Kubernetes counts `*/2` as restricted,
    but cronsim treats any field that begins with `*` as unrestricted. So `*/2` becomes, for example, `0-6/2`.
    """
    terms = _terms(field)
    return "*" if "*" in terms else ",".join(each.replace("*", full_range) for each in terms)


def _normalize_fields(minute: str, hour: str, day: str, month: str, weekday: str) -> str:
    """Checks the fields, and rewrites them so that cronsim reads them as Kubernetes does.

    Returns "" if no date can match.
    """
    minute, hour, month = (",".join(_terms(each)) or each for each in (minute, hour, month))
    day = _normalize_days(day, "1-31") or day
    # In Kubernetes, `1/2` means `1-6/2`. cronsim would go on to day 7, which is Sunday again.
    weekday = re.sub(r"(^|,)([0-6]|[A-Za-z]{3})/", r"\1\2-6/", _normalize_days(weekday, "0-6") or weekday)
    try:
        # Check the day and the month separately. cronsim rejects 31 February, but Kubernetes accepts it.
        CronSim(f"{minute} {hour} {day} * {weekday}", _EPOCH)
        CronSim(f"* * * {month} *", _EPOCH)
    except CronSimError as problem:
        field = str(problem).removeprefix("Bad ")
        raise ValueError(f"the {field} is out of range, or no number, range, list or step") from None
    fields = f"{minute} {hour} {day} {month} {weekday}"
    try:
        CronSim(fields, _EPOCH)
    except CronSimError:
        # 31 February is the usual schedule of a CronJob that is only started by hand.
        return ""
    return fields
