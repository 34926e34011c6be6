"""The one way in which a test waits for a condition: with a deadline, and with a report of what it last saw.

    await until(lambda: agent.ready)
    pod = await until(lambda: client.get("pods", "web"), lambda pod: pod.status.phase == "Running")
    until_blocking(lambda: log.read_text(), lambda text: "started" in text)

The deadline only ends a test that would hang, so it is far away. On a virtual loop it is virtual too.
"""

import asyncio
import inspect
import reprlib
import time
from collections.abc import Callable, Iterator
from typing import Any

DEADLINE_SECONDS = 120.0
_FIRST_PAUSE_SECONDS = 0.002
_LONGEST_PAUSE_SECONDS = 0.1
_SHOWN = reprlib.Repr()
_SHOWN.maxstring = _SHOWN.maxother = 4000
_SHOWN.maxlist = _SHOWN.maxdict = _SHOWN.maxset = _SHOWN.maxtuple = 50

Errors = type[Exception] | tuple[type[Exception], ...]


class _Wait:
    """One wait: it judges each answer of `look`, and remembers the last one for the report."""

    def __init__(self, look: Callable[[], Any], holds: Callable[[Any], object], what: str) -> None:
        self._look, self._holds, self._what = look, holds, what
        self._last = "nothing: the first look did not return"

    def is_over(self, seen: Any) -> bool:
        self._last = seen
        return bool(self._holds(seen))

    def failed(self, error: Exception) -> None:
        self._last = error

    def in_vain(self, seconds: float) -> AssertionError:
        """Builds the failure. A bare False says little, so it also shows the variables that `look` reads."""
        lines = [
            f"waited {seconds:g} s for {self._what or 'a condition'}, and last saw: {_SHOWN.repr(self._last)}"
        ]
        if inspect.isfunction(self._look):
            for name, cell in zip(self._look.__code__.co_freevars, self._look.__closure__ or (), strict=True):
                lines.append(f"  {name} = {_SHOWN.repr(cell.cell_contents)}")
        return AssertionError("\n".join(lines))


def _pauses() -> Iterator[float]:
    """Yields pauses that grow, so that a short wait ends soon and a long one costs little processor time."""
    pause = _FIRST_PAUSE_SECONDS
    while True:
        yield pause
        pause = min(pause * 1.3, _LONGEST_PAUSE_SECONDS)


async def until(
    look: Callable[[], Any],
    holds: Callable[[Any], object] = bool,
    *,
    what: str = "",
    seconds: float = DEADLINE_SECONDS,
    retry_on: Errors = (),
) -> Any:
    """Calls `look`, which may be async, until `holds` is true of its answer, and returns that answer.

    An error of the types in `retry_on` counts as "not yet". Any other error ends the wait at once.
    """
    __tracebackhide__ = True
    wait = _Wait(look, holds, what)
    try:
        async with asyncio.timeout(seconds) as deadline:
            for pause in _pauses():
                try:
                    seen = look()
                    seen = await seen if inspect.isawaitable(seen) else seen
                except retry_on as error:
                    wait.failed(error)
                else:
                    if wait.is_over(seen):
                        return seen
                await asyncio.sleep(pause)
    except TimeoutError:
        if not deadline.expired():
            raise
    raise wait.in_vain(seconds)


def until_blocking(
    look: Callable[[], Any],
    holds: Callable[[Any], object] = bool,
    *,
    what: str = "",
    seconds: float = DEADLINE_SECONDS,
    retry_on: Errors = (),
) -> Any:
    """Does what `until` does, for a test without an event loop."""
    __tracebackhide__ = True
    wait, end = _Wait(look, holds, what), time.monotonic() + seconds
    for pause in _pauses():
        try:
            seen = look()
        except retry_on as error:
            wait.failed(error)
        else:
            if wait.is_over(seen):
                return seen
        if time.monotonic() >= end:
            break
        time.sleep(pause)
    raise wait.in_vain(seconds)
