"""Decides whether a request to an image registry is sent again, and after which pause.

The retried statuses and the number of attempts are the same as in containerd. But containerd retries at once,
whereas this client waits, and honors Retry-After. Source: RFC 9110 §10.2.3.
"""

import re
from collections.abc import Mapping
from email.utils import mktime_tz, parsedate_tz
from typing import Final

from orchestra.aio.backoff import Backoff

# A pseudo status for a server that has closed the connection without a response.
HUNG_UP: Final = 0
_BUSY: Final = (408, 429)
_SERVER_ERRORS: Final = (HUNG_UP, 500, 502, 503, 504)
_ATTEMPTS_MAX: Final = 5
# The limit for the sum of all pauses of one request.
_PAUSES_MAX_S: Final = 60.0


def retry_after_seconds(headers: Mapping[str, str], now_s: float) -> float | None:
    """Returns the seconds of a response's Retry-After header, or None if it is missing or invalid.

    `now_s` is the current Unix time, which is used if the response has no valid Date header.
    """
    text = headers.get("Retry-After", "").strip()
    if re.fullmatch(r"[0-9]{1,15}(\.[0-9]+)?", text):
        return float(text)
    if (then_s := _time_s(text)) is None:
        return None
    # Compare with the server's own date, because this machine's clock may be wrong.
    return max(0.0, then_s - (_time_s(headers.get("Date", "")) or now_s))


def _time_s(text: str) -> float | None:
    try:
        parts = parsedate_tz(text)
        return float(mktime_tz(parts)) if parts else None
    except (ValueError, OverflowError):
        return None


class Retries:
    """The retry state of one request.

    Server errors are retried only with `is_last`, which means that there is no other server to try instead.
    """

    def __init__(self, *, is_last: bool) -> None:
        self._statuses = _BUSY + _SERVER_ERRORS if is_last else _BUSY
        self._attempts_left = _ATTEMPTS_MAX
        self._seconds_left = _PAUSES_MAX_S
        self._busy_backoff = Backoff(initial_ms=500, limit_ms=4000)
        self._error_backoff = Backoff(initial_ms=100, limit_ms=800)

    def pause_s(self, status: int, retry_after_s: float | None = None) -> float | None:
        """Returns the pause before the next attempt, or None if this response is final."""
        if status not in self._statuses or self._attempts_left == 1:
            return None
        self._attempts_left -= 1
        pause_s = (self._busy_backoff if status in _BUSY else self._error_backoff).next_ms() / 1000
        if retry_after_s is not None and retry_after_s > self._seconds_left:
            # That wait is too long. Ignore the header, as containerd does, and make one last attempt after
            # the usual short pause.
            self._attempts_left = 1
        elif retry_after_s is not None:
            pause_s = max(retry_after_s, pause_s)
        self._seconds_left -= pause_s
        return pause_s
