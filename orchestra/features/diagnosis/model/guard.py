"""Isolates the checks of a diagnosis, so that one that raises or hangs does not hide the others' results."""

import asyncio
import contextlib
import re
import traceback
from collections.abc import AsyncIterator, Callable, Iterator, Mapping
from typing import Final, TypeVar

from orchestra.base.errors import OrchestraError
from orchestra.base.log import get_logger
from orchestra.objects.problems.problem import SEE_LEADERS_LOG, Problem, Severity

T = TypeVar("T")

log = get_logger("diagnosis")

# Begins the id of the problem about a check that has failed.
FAILED_CHECK: Final = "check/"
_LOGGED_MAX: Final = 1000


def failed_checks(failures: Mapping[str, str], remedy: str = SEE_LEADERS_LOG) -> list[Problem]:
    """Returns a problem for each item of `CheckGuard.failures`."""
    return [
        Problem(
            FAILED_CHECK + re.sub(r"\W+", "-", name.lower()),
            Severity.PROBLEM,
            f"the check of {name} {what}",
            remedy,
        )
        for name, what in sorted(failures.items())
    ]


class CheckGuard:
    """Runs checks, logs each distinct failure once with its traceback, and keeps the current failures.

    A check's name completes "the check of ...". Errors of the types `passes` are not caught. With
    `quotes_errors`, a failure includes the error's message, which may quote any object that the check read.
    """

    def __init__(self, *, passes: tuple[type[Exception], ...] = (), quotes_errors: bool = False) -> None:
        # What has happened to each check whose last run has failed, such as "has failed with KeyError".
        self.failures: dict[str, str] = {}
        self._passes = passes
        self._quotes_errors = quotes_errors
        # The check, the error's type, and the line that raised it.
        self._logged: set[tuple[str, type, int]] = set()

    @contextlib.contextmanager
    def guard(self, name: str) -> Iterator[None]:
        """Runs the block as a check. An error ends only the block, and is recorded in `failures`."""
        try:
            yield
        except self._passes:
            raise
        except Exception as error:  # noqa: BLE001 - it is logged and reported
            self.failures[name] = self._describe(name, error)
        else:
            self.failures.pop(name, None)

    @contextlib.asynccontextmanager
    async def within(self, name: str, seconds: float) -> AsyncIterator[None]:
        """Like `guard`, but also ends a block that hangs."""
        deadline = asyncio.timeout(seconds)
        with self.guard(name):
            async with deadline:
                yield
        if deadline.expired():
            self.failures[name] = f"has not finished within {seconds:g} s"

    def attempt(self, name: str, check: Callable[[], T], fallback: Callable[[str], T]) -> T:
        """Runs a check of one of many objects. A failure is not recorded, but passed to `fallback`."""
        try:
            return check()
        except self._passes:
            raise
        except Exception as error:  # noqa: BLE001 - it is logged and reported
            return fallback(self._describe(name, error))

    def _describe(self, name: str, error: Exception) -> str:
        *_, (_, line) = traceback.walk_tb(error.__traceback__)
        if (name, type(error), line) not in self._logged:
            if len(self._logged) == _LOGGED_MAX:
                self._logged.clear()
            self._logged.add((name, type(error), line))
            log.error("a check has failed", error, check=name)
        if self._quotes_errors and isinstance(error, OrchestraError):
            return f"has failed: {error}"
        quote = f": {error}" if self._quotes_errors and str(error) else ""
        return f"has failed with {type(error).__name__}{quote}"
