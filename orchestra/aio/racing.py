"""Races several attempts, for instance to connect to different addresses, and returns the first success.

Source: RFC 8305 (Happy Eyeballs), §5.
"""

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable, Collection, Coroutine, Sequence
from typing import Final, TypeVar

T = TypeVar("T")

# The Connection Attempt Delay that RFC 8305 §8 recommends.
STAGGER_SECONDS: Final = 0.25


async def first_to_succeed(
    attempts: Sequence[Callable[[], Coroutine[object, None, T]]],
    failures: tuple[type[BaseException], ...],
    discard: Callable[[T], Awaitable[None]] | None = None,
    *,
    stagger_seconds: float = STAGGER_SECONDS,
) -> tuple[int, T]:
    """Returns the index of the attempt that succeeded first, and its result.

    The next attempt starts when an attempt has failed, or after `stagger_seconds` without a result. At the
    end, the attempts that still run are cancelled, and must clean up after themselves. If one of them has
    succeeded nevertheless, its result is passed to `discard`, for example to close the extra connection.

    `failures` are the exception types that count as a failed attempt.
    Raises: the last error if every attempt has failed; an error of any other type at once.
    """
    waiting = deque(enumerate(attempts))
    running: dict[asyncio.Task[T], int] = {}
    failure: BaseException = ValueError("there is nothing to try")
    try:
        while waiting or running:
            if waiting:
                index, attempt = waiting.popleft()
                running[asyncio.ensure_future(attempt())] = index
            done, _ = await asyncio.wait(
                running, timeout=stagger_seconds if waiting else None, return_when=asyncio.FIRST_COMPLETED
            )
            for task in sorted(done, key=running.__getitem__):
                error = task.exception()
                if error is None:
                    return running.pop(task), task.result()
                del running[task]
                if not isinstance(error, failures):
                    raise error
                failure = error
        raise failure
    finally:
        await _cancel_remaining(running, discard)


async def _cancel_remaining(
    running: Collection[asyncio.Task[T]], discard: Callable[[T], Awaitable[None]] | None
) -> None:
    for task in running:
        task.cancel()
    for result in await asyncio.gather(*running, return_exceptions=True):
        if discard is not None and not isinstance(result, BaseException):
            await discard(result)
