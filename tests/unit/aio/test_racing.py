"""first_to_succeed: order, failures, and the release of late results."""

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any

import pytest

from orchestra.aio.racing import first_to_succeed
from tests.waiting import until

SECONDS = 30
FAILURES = (ConnectionRefusedError,)


class Ways:
    """Makes attempts that succeed, fail or hang, and records which were started, cancelled and discarded."""

    def __init__(self) -> None:
        self.begun: list[str] = []
        self.given_up: list[str] = []
        self.discarded: list[str] = []
        self.late = asyncio.Event()

    def silent(self, name: str) -> Callable[[], Coroutine[Any, Any, str]]:
        async def attempt() -> str:
            self.begun.append(name)
            try:
                await self.late.wait()
            except asyncio.CancelledError:
                self.given_up.append(name)
                raise
            return name

        return attempt

    def answers(self, name: str) -> Callable[[], Coroutine[Any, Any, str]]:
        async def attempt() -> str:
            self.begun.append(name)
            return name

        return attempt

    def refuses_new_streams(self, name: str, error: Exception) -> Callable[[], Coroutine[Any, Any, str]]:
        async def attempt() -> str:
            self.begun.append(name)
            raise error

        return attempt

    async def discard(self, name: str) -> None:
        self.discarded.append(name)


async def test_a_silent_attempt_does_not_delay_the_next() -> None:
    ways = Ways()
    attempts = [ways.silent("off"), ways.answers("on"), ways.answers("third")]
    async with asyncio.timeout(SECONDS):
        assert await first_to_succeed(attempts, FAILURES, ways.discard, stagger_seconds=0.01) == (1, "on")
    assert (ways.begun, ways.given_up) == (["off", "on"], ["off"])


async def test_a_failed_attempt_starts_the_next_at_once() -> None:
    ways = Ways()
    attempts = [ways.refuses_new_streams("off", ConnectionRefusedError()), ways.answers("on")]
    async with asyncio.timeout(SECONDS):
        assert await first_to_succeed(attempts, FAILURES, ways.discard, stagger_seconds=10 * SECONDS) == (
            1,
            "on",
        )


async def test_a_slow_attempt_wins_if_the_others_fail() -> None:
    ways = Ways()
    asyncio.get_running_loop().call_later(0.05, ways.late.set)
    attempts = [ways.silent("slow"), ways.refuses_new_streams("off", ConnectionRefusedError())]
    async with asyncio.timeout(SECONDS):
        assert await first_to_succeed(attempts, FAILURES, ways.discard, stagger_seconds=0.001) == (0, "slow")


async def test_a_late_success_is_discarded() -> None:
    ways = Ways()
    attempts = [ways.silent("one"), ways.silent("two")]
    racing = asyncio.ensure_future(first_to_succeed(attempts, FAILURES, ways.discard, stagger_seconds=0.001))
    async with asyncio.timeout(SECONDS):
        await until(lambda: len(ways.begun) == 2)
        ways.late.set()
        assert await racing == (0, "one")
    assert ways.discarded == ["two"]


async def test_if_all_attempts_fail_the_last_error_is_raised() -> None:
    ways = Ways()
    attempts = [ways.refuses_new_streams(name, ConnectionRefusedError(name)) for name in ("one", "two")]
    with pytest.raises(ConnectionRefusedError, match="two"):
        await first_to_succeed(attempts, FAILURES, ways.discard)


async def test_an_unexpected_error_is_raised_at_once() -> None:
    ways = Ways()
    attempts = [ways.refuses_new_streams("broken", KeyError("oops")), ways.answers("on")]
    with pytest.raises(KeyError, match="oops"):
        await first_to_succeed(attempts, FAILURES, ways.discard)
