"""Decides whether a request to a registry is sent again, and after which pause.

The statuses and the number of attempts are those of containerd's resolver. It repeats a request at once,
whereas this client waits, and heeds Retry-After. Source: RFC 9110 §10.2.3.
"""

import re
from collections.abc import Mapping
from email.utils import mktime_tz, parsedate_tz
from typing import Final

from orchestra.aio.backoff import Backoff

# This stands for a status if the server has closed the connection without an answer.
HUNG_UP: Final = 0
_BUSY: Final = (408, 429)
_FAULTS: Final = (HUNG_UP, 500, 502, 503, 504)
_ATTEMPTS_MAX: Final = 5
_PAUSES_MAX_S: Final = 60.0


def asked_pause_s(headers: Mapping[str, str], now_s: float) -> float | None:
    """Returns how long an answer asks the client to wait, or None if it does not say so in a valid way."""
    text = headers.get("Retry-After", "").strip()
    if re.fullmatch(r"[0-9]{1,15}(\.[0-9]+)?", text):
        return float(text)
    if (then_s := _time_s(text)) is None:
        return None
    # The server's own date counts, because a machine without a battery may have any time.
    return max(0.0, then_s - (_time_s(headers.get("Date", "")) or now_s))


def _time_s(text: str) -> float | None:
    try:
        parts = parsedate_tz(text)
        return float(mktime_tz(parts)) if parts else None
    except (ValueError, OverflowError):
        return None


class Retries:
    """The attempts of one request. `is_last` says that no other server could be asked in this one's place."""

    def __init__(self, *, is_last: bool) -> None:
        self._statuses = _BUSY + _FAULTS if is_last else _BUSY
        self._attempts_left = _ATTEMPTS_MAX
        self._seconds_left = _PAUSES_MAX_S
        self._busy = Backoff(500, 4000)
        self._faulty = Backoff(100, 800)

    def pause_s(self, status: int, asked_s: float | None = None) -> float | None:
        """Returns the pause before the next attempt, or None if this answer is final."""
        if status not in self._statuses or self._attempts_left == 1:
            return None
        self._attempts_left -= 1
        pause_s = (self._busy if status in _BUSY else self._faulty).next_ms() / 1000
        if asked_s is not None and asked_s > self._seconds_left:
            # Nobody waits that long. One more attempt gets the image wherever containerd's second one would.
            self._attempts_left = 1
        elif asked_s is not None:
            pause_s = max(asked_s, pause_s)
        self._seconds_left -= pause_s
        return pause_s
