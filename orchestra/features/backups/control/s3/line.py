"""Repeats the requests to a bucket until they succeed, or an outage has lasted too long."""

import asyncio
import math
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Final, TypeVar

from orchestra.aio.backoff import Backoff
from orchestra.features.backups.control.errors import DestinationUnavailable, NoAnswer

# For a call whose answer the user needs at once.
BRIEF_PATIENCE_SECONDS: Final = 15
RECOVERED: Final = "the bucket answers again"
_BACKOFF_MS: Final = (200, 15_000)
# The patience with an address that has never answered.
_UNPROVEN_SECONDS: Final = 3
# A shorter outage is not worth a message.
_QUIET_SECONDS: Final = 3
# A request that follows a failed one within this time finds the same outage.
_SAME_OUTAGE_SECONDS: Final = 60
_STALL_SECONDS_MAX: Final = 240

_Result = TypeVar("_Result")


@dataclass(slots=True)
class Line:
    """What one job or command knows of its connection to a bucket.

    Its requests share an outage. Once that has outlasted the patience, each gets only one attempt, until one
    succeeds. Otherwise a backup would wait once for each of its sources.
    """

    # restic gives up its lock if it cannot renew it for 22 minutes, and tries that every five.
    patience_seconds: float = 15 * 60
    # Whether S3 is known to answer at the address.
    is_proven: bool = False
    # Gets the reason of a wait, and "" when that has ended.
    on_wait: Callable[[str], None] | None = None
    # How long a request may make no progress.
    stall_seconds: float = 30
    # By the event loop's clock.
    _outage_began: float = math.inf
    _last_failure: float = -math.inf
    _has_reported: bool = False

    async def retry(
        self, attempt: Callable[[], Awaitable[_Result]], progress: Callable[[], int] = lambda: 0
    ) -> _Result:
        """Calls `attempt` until it raises no DestinationUnavailable. Any `progress` renews the patience."""
        clock = asyncio.get_running_loop().time
        if clock() > self._last_failure + _SAME_OUTAGE_SECONDS:
            self._outage_began = math.inf
        backoff = Backoff(*_BACKOFF_MS)
        # Other requests may succeed while this one always fails.
        began = math.inf
        while True:
            before = progress()
            try:
                result = await attempt()
            except DestinationUnavailable as error:
                if progress() != before:
                    self._note_success()
                    backoff.reset()
                    began = math.inf
                now = self._last_failure = clock()
                self._outage_began = min(self._outage_began, now)
                began = min(began, self._outage_began)
                self._check_patience(error, now - began)
            else:
                self._note_success()
                return result
            await asyncio.sleep(backoff.next_ms() / 1000)

    def note_stall(self) -> None:
        """Gives later requests more time, because on a very slow line the buffers hide their progress."""
        self.stall_seconds = min(2 * self.stall_seconds, _STALL_SECONDS_MAX)

    def _check_patience(self, error: DestinationUnavailable, waited_seconds: float) -> None:
        if isinstance(error, NoAnswer) and not self.is_proven and waited_seconds >= _UNPROVEN_SECONDS:
            raise error
        if waited_seconds >= self.patience_seconds:
            raise DestinationUnavailable(f"{error} (tried for {_duration(self.patience_seconds)})") from error
        if waited_seconds >= _QUIET_SECONDS and self.on_wait and not self._has_reported:
            self._has_reported = True
            self.on_wait(f"waiting up to {_duration(self.patience_seconds)} for the bucket: {error}")

    def _note_success(self) -> None:
        self.is_proven = True
        self._outage_began = math.inf
        if self._has_reported and self.on_wait:
            self._has_reported = False
            self.on_wait("")


def _duration(seconds: float) -> str:
    return f"{seconds / 60:.0f} minutes" if seconds >= 120 else f"{seconds:.0f} s"
