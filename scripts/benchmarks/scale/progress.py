"""Says on standard error what a long benchmark is doing, and waits for as long as something advances."""

import asyncio
import sys
import time
from collections.abc import Awaitable, Callable

# A count that has not risen for this long never will.
STALL_SECONDS = 120.0
# A master that starts shows no progress while it fills its caches.
START_SECONDS = 600.0
_SAY_SECONDS = 10.0
_LOOK_SECONDS = 0.1
_COSTLY_LOOK_SECONDS = 1.0


class Stalled(RuntimeError):
    """What the benchmark has waited for does not come."""


def say(text: str) -> None:
    """Prints a line with the time of day, which the masters' logs have too."""
    print(time.strftime("%H:%M:%S"), text, file=sys.stderr, flush=True)


async def count_up(
    what: str,
    count: Callable[[], Awaitable[int]],
    wanted: int,
    *,
    costly: bool = False,
    stall_s: float = STALL_SECONDS,
) -> None:
    """Waits until a count has reached `wanted`. costly: counting loads the servers. Raises: Stalled."""
    best = -1
    advanced = time.monotonic()
    said = advanced
    while (found := await count()) < wanted:
        now = time.monotonic()
        if found > best:
            best = found
            advanced = now
        elif now - advanced > stall_s:
            raise Stalled(f"{found:d} of {wanted} {what}, and no more than {best:d} for {stall_s:g} s")
        if now - said > _SAY_SECONDS:
            said = now
            say(f"{found:d} of {wanted} {what}")
        await asyncio.sleep(_COSTLY_LOOK_SECONDS if costly else _LOOK_SECONDS)
