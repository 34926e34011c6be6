"""Cron schedules in a time zone. Times are whole seconds since the epoch.

cronsim finds the matching times on a calendar without zones, and this module places them in the zone. So
every shift of a clock is treated alike, whatever its hour and its size.
"""

import re
from datetime import UTC, datetime, timedelta, tzinfo
from functools import lru_cache
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

from cronsim import CronSim, CronSimError

from orchestra.base.lazy_patterns import lazy_pattern
from orchestra.base.records import dataclass

_NAMED = {
    "@yearly": "0 0 1 1 *",
    "@annually": "0 0 1 1 *",
    "@monthly": "0 0 1 * *",
    "@weekly": "0 0 * * 0",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@hourly": "0 * * * *",
}
_UNIT_NS = {
    "ns": 1,
    "us": 10**3,
    "µs": 10**3,
    "μs": 10**3,
    "ms": 10**6,
    "s": 10**9,
    "m": 60 * 10**9,
    "h": 3600 * 10**9,
}
_AMOUNT = lazy_pattern(r"(\d++\.?\d*+|\.\d++)(ns|us|µs|μs|ms|s|m|h)", re.ASCII)
_EVERY = lazy_pattern(rf"@every ([-+]?)(0|(?:{_AMOUNT.pattern})+)", re.ASCII)
_ZONE = lazy_pattern(r"[A-Z][\w+-]{0,30}(/[\w+-]{1,30}){0,2}", re.ASCII)
_LENGTH_MAX = 512
_EPOCH = datetime(1970, 1, 1)
# This time is in the year 8307. It keeps the search for a match within the years that datetime knows.
_SECONDS_MAX = 200_000_000_000
# Weekdays and dates repeat after 28 years.
_SEARCH_YEARS = 28


@dataclass(frozen=True, slots=True)
class Schedule:
    """The times that five cron fields match, or the multiples of `interval` seconds.

    A schedule with neither has no times at all.

    A fixed time of day comes once a day: right after the shift if the clock skips it, and the first time if
    the clock repeats it. With `*` for the minute or the hour, a time comes whenever the clock shows it.
    """

    fields: str = ""
    zone: tzinfo = UTC
    interval: int = 0

    def next_after(self, after: int) -> int | None:
        """The first time later than `after`, None if none ever comes."""
        if self.interval:
            return (after // self.interval + 1) * self.interval
        if not self.fields or after > _SECONDS_MAX:
            return None
        fixed = not any(field.startswith("*") for field in self.fields.split()[:2])
        found = [self._search(max(after, 0), fold, fixed) for fold in ((0,) if fixed else (0, 1))]
        return min((time for time in found if time is not None), default=None)

    def latest(self, after: int, until: int) -> int | None:
        """The last time later than `after` and no later than `until`, None if there is none.

        It bisects: years of missed times cost about 30 searches.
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

    def _search(self, after: int, fold: int, fixed: bool) -> int | None:
        """Returns the first matching time after `after`.

        Where the clock repeats a time, `fold` chooses its first pass (0) or its second (1). With `fixed`, a
        time that the clock skips moves to right after the shift.
        """
        # Within a repeated hour, readings earlier than the present one are still to come.
        offset = datetime.fromtimestamp(after, self.zone).replace(fold=1).utcoffset() or timedelta()
        start = _EPOCH + timedelta(seconds=after) + offset
        for reading in CronSim(self.fields, start):
            if reading.year > start.year + _SEARCH_YEARS:
                break
            while (time := self._shown_at(reading, fold)) is None and fixed:
                reading += timedelta(minutes=1)
            if time is not None and time > after:
                return time
        return None

    def _shown_at(self, reading: datetime, fold: int) -> int | None:
        """When the zone's clock shows a reading, None if it skips it."""
        time = int(reading.replace(tzinfo=self.zone, fold=fold).timestamp())
        return time if datetime.fromtimestamp(time, self.zone).replace(tzinfo=None) == reading else None


def parse_zone(name: str) -> tzinfo:
    """The zone with a name of the tz database. Raises: ValueError with a message for the user."""
    unknown = ValueError("unknown time zone: use a name of the tz database, such as Europe/Berlin or Etc/UTC")
    # The pattern also keeps out `localtime`, which may differ between masters.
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
    if len(text) > _LENGTH_MAX:
        raise ValueError(f"must be no more than {_LENGTH_MAX} characters")
    text = " ".join(text.split())
    place = parse_zone(zone) if zone else UTC
    if text.startswith("@every"):
        return Schedule(interval=_interval(text))
    if text.startswith("@") and text not in _NAMED:
        raise ValueError(f"unknown name of a schedule: use {', '.join(_NAMED)} or @every DURATION")
    fields = _NAMED.get(text, text).replace("?", "*").split()
    if len(fields) != 5:
        raise ValueError(
            f"expected 5 fields (minute hour day-of-month month day-of-week), found {len(fields)}"
        )
    return Schedule(_checked(*fields), place)


def _interval(text: str) -> int:
    """Reads one of Go's durations. As in Kubernetes, it is cut to whole seconds, and is at least one."""
    from fractions import Fraction

    found = _EVERY.fullmatch(text)
    ns = sum(Fraction(number) * _UNIT_NS[unit] for number, unit in _AMOUNT.findall(found[2])) if found else 0
    if not found or ns >= 1 << 63:
        raise ValueError("@every needs a duration of less than 292 years, such as 90s, 1.5h or 1h30m")
    return 1 if found[1] == "-" else max(int(ns) // 10**9, 1)


def _terms(field: str) -> list[str]:
    """Splits a list. Kubernetes skips empty terms, takes signs, and ignores what a range adds to `*`."""
    terms = (re.sub(r"^\*-[^/]*", "*", re.sub(r"(^|[-/])\+(?=\d)", r"\1", each)) for each in field.split(","))
    return [re.sub(r"^\*/0*1$", "*", each) for each in terms if each]


def _days(field: str, everything: str) -> str:
    """Rewrites a field of days, so that it begins with `*` only if Kubernetes takes it as unrestricted.

    If both fields are restricted, a day has to match only one of them. A step restricts as a list does.
    """
    terms = _terms(field)
    return "*" if "*" in terms else ",".join(each.replace("*", everything) for each in terms)


def _checked(minute: str, hour: str, day: str, month: str, weekday: str) -> str:
    """Checks the fields, and rewrites them so that cronsim reads them as Kubernetes does.

    Returns "" if no date can match.
    """
    minute, hour, month = (",".join(_terms(each)) or each for each in (minute, hour, month))
    day = _days(day, "1-31") or day
    # In Kubernetes a week ends on day 6.
    weekday = re.sub(r"(^|,)([0-6]|[A-Za-z]{3})/", r"\1\2-6/", _days(weekday, "0-6") or weekday)
    try:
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
