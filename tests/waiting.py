"""The one way in which a test waits for a condition: with a deadline, and with a report of what it last saw.

    await until(lambda: agent.ready)
    pod = await until(lambda: client.get("pods", "web"), lambda pod: pod.status.phase == "Running")
    until_blocking(lambda: log.read_text(), lambda text: "started" in text)
    event = await until_read(watch, lambda event: event.type == "DELETED")
    said = await until_heard(process.stdout, b"serving")

The deadline only ends a test that would hang, so it is far away. On a virtual loop it is virtual too.
"""

import asyncio
import contextlib
import inspect
import reprlib
import time
from collections.abc import AsyncIterable, Callable
from typing import Any, Self

DEADLINE_SECONDS = 120
_FIRST_PAUSE_SECONDS = 0.002
_LONGEST_PAUSE_SECONDS = 0.1
_LONGEST_REST_SECONDS = 0.5
_SHOWN = reprlib.Repr()
_SHOWN.maxstring = _SHOWN.maxother = 4000
_SHOWN.maxlist = _SHOWN.maxdict = _SHOWN.maxset = _SHOWN.maxtuple = 50

Errors = type[Exception] | tuple[type[Exception], ...]


class Wait:
    """One wait: it checks each observed value with `holds`, and remembers the last value for the report.

    The functions below are made of it. A test uses it directly where the changes come through a callback.
    `async with` sets the deadline, at which the block fails with the report.
    """

    def __init__(
        self,
        holds: Callable[[Any], object],
        what: str = "",
        seconds: float = DEADLINE_SECONDS,
        look: Callable[[], Any] | None = None,
    ) -> None:
        self._holds, self._what, self._seconds, self._look = holds, what or "a condition", seconds, look
        self.last: object = "nothing at all"

    async def __aenter__(self) -> Self:
        self._deadline = await asyncio.timeout(self._seconds).__aenter__()
        return self

    async def __aexit__(self, *raised: Any) -> None:
        __tracebackhide__ = True
        try:
            await self._deadline.__aexit__(*raised)
        except TimeoutError:
            raise self.in_vain() from None

    def is_over(self, seen: Any) -> bool:
        self.last = seen
        return bool(self._holds(seen))

    def in_vain(self, how: str = "") -> AssertionError:
        """Builds the failure. A bare False says little, so it also shows what `look` and `holds` read."""
        how = how or f"waited {self._seconds:g} s"
        lines = [f"{how} for {self._what}, and last saw: {_SHOWN.repr(self.last)}"]
        variables = _variables_of(self._look) | _variables_of(self._holds)
        lines += (f"  {name} = {_SHOWN.repr(value)}" for name, value in variables.items())
        return AssertionError("\n".join(lines))


def _variables_of(function: object) -> dict[str, object]:
    """Returns the variables that a function shares with the one around it, as far as they have a value."""
    found = {}
    if inspect.isfunction(function):
        for name, cell in zip(function.__code__.co_freevars, function.__closure__ or (), strict=True):
            with contextlib.suppress(ValueError):
                found[name] = cell.cell_contents
    return found


class _Pauses:
    """The pauses between looks. They grow, so that a short wait ends soon and a long one costs little."""

    def __init__(self) -> None:
        self._next = _FIRST_PAUSE_SECONDS

    def after(self, look_seconds: float) -> float:
        pause, self._next = self._next, min(self._next * 1.3, _LONGEST_PAUSE_SECONDS)
        # A look that starts a process is dear, and repeating it at once would starve what it waits for.
        return max(pause, min(3 * look_seconds, _LONGEST_REST_SECONDS))


async def until(
    look: Callable[[], Any],
    holds: Callable[[Any], object] = bool,
    *,
    what: str = "",
    seconds: float = DEADLINE_SECONDS,
    retry_on: Errors = (),
) -> Any:
    """Calls `look`, which may be async, until `holds` is true of its answer, and returns that answer.

    An error of the types in `retry_on`, from either of the two, counts as "not yet". Any other error ends the
    wait at once.
    """
    __tracebackhide__ = True
    pauses, now = _Pauses(), asyncio.get_running_loop().time
    async with Wait(holds, what, seconds, look) as wait:
        while True:
            began = now()
            try:
                seen = look()
                seen = await seen if inspect.isawaitable(seen) else seen
                if wait.is_over(seen):
                    return seen
            except retry_on as error:
                wait.last = error
            await asyncio.sleep(pauses.after(now() - began))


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
    wait, end = Wait(holds, what, seconds, look), time.monotonic() + seconds
    pauses = _Pauses()
    while True:
        began = time.monotonic()
        try:
            if wait.is_over(seen := look()):
                return seen
        except retry_on as error:
            wait.last = error
        if time.monotonic() >= end:
            raise wait.in_vain()
        time.sleep(pauses.after(time.monotonic() - began))


async def until_read(
    items: AsyncIterable[Any],
    holds: Callable[[Any], object] = bool,
    *,
    what: str = "",
    seconds: float = DEADLINE_SECONDS,
) -> Any:
    """Reads a stream or a watch up to the first item of which `holds` is true, and returns that item."""
    __tracebackhide__ = True
    async with Wait(holds, what, seconds) as wait:
        async for item in items:
            if wait.is_over(item):
                return item
    raise wait.in_vain("read to the end")


async def until_heard(
    pieces: AsyncIterable[bytes], *texts: bytes, seconds: float = DEADLINE_SECONDS
) -> bytes:
    """Reads a stream of bytes until each of the texts has come, and returns all that it has read."""
    __tracebackhide__ = True
    heard = bytearray()

    def has_all(piece: bytes) -> bool:
        heard.extend(piece)
        return all(text in heard for text in texts)

    await until_read(pieces, has_all, what="some output", seconds=seconds)
    return bytes(heard)
