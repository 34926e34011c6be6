"""Parses weekly time windows for maintenance, such as `sat,sun 02:00-05:00 Europe/Berlin`.

Orchestra can reboot nodes automatically. With the control plane's flag `--reboot-window`, such reboots begin
only while that window is open. The default for the days is every day, and for the time zone UTC.
"""

import re
from dataclasses import dataclass

from orchestra.objects.schedules import Schedule, parse_schedule

_TIME = r"([01]?\d|2[0-3]):([0-5]\d)"
_WINDOW = re.compile(rf"(?:(\S+) +)?{_TIME}-{_TIME}(?: +(\S+))?", re.ASCII)
_DAY_MINUTES = 24 * 60


@dataclass(frozen=True, slots=True)
class Window:
    """A recurring period that opens at each time of the cron schedule `opens`, and lasts for `seconds`."""

    opens: Schedule
    seconds: int

    def is_open(self, now: int) -> bool:
        """Whether the window is open at `now`, in seconds since the epoch."""
        opening = self.opens.next_after(now - self.seconds)
        return opening is not None and opening <= now


def parse_window(text: str) -> Window:
    """Parses `[DAYS] HH:MM-HH:MM [ZONE]`. Raises: ValueError with a message for the user."""
    found = _WINDOW.fullmatch(text.strip())
    if found is None:
        raise ValueError('expected [DAYS] HH:MM-HH:MM [ZONE], such as "sat,sun 02:00-05:00 Europe/Berlin"')
    hour, minute, end_hour, end_minute = map(int, found.group(2, 3, 4, 5))
    # A window may span midnight. Equal start and end times mean a whole day.
    minutes = ((end_hour - hour) * 60 + end_minute - minute) % _DAY_MINUTES or _DAY_MINUTES
    return Window(parse_schedule(f"{minute} {hour} * * {found[1] or '*'}", found[6] or ""), minutes * 60)
