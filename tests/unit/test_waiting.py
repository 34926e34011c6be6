"""The helper with which tests wait: what it returns, and what it reports when it has waited in vain."""

import asyncio
import itertools
import time
from collections.abc import AsyncIterator

import pytest

from tests.waiting import DEADLINE_SECONDS, until, until_blocking, until_heard


async def test_it_returns_the_first_answer_that_holds() -> None:
    assert await until(itertools.count().__next__, lambda number: number > 2) == 3
    assert await until(lambda: asyncio.sleep(1, "awaited")) == "awaited"


async def test_at_the_deadline_it_says_what_it_last_saw() -> None:
    phases = itertools.chain(["Pending"], itertools.repeat("Failed"))
    with pytest.raises(AssertionError, match=r"waited 120 s for the pod to run, and last saw: 'Failed'"):
        await until(phases.__next__, lambda phase: phase == "Running", what="the pod to run")
    assert time.monotonic() == DEADLINE_SECONDS


async def test_beside_a_bare_false_it_shows_the_variables_of_the_condition() -> None:
    ready = ["a"]
    with pytest.raises(AssertionError, match=r"last saw: False\n  ready = \['a'\]"):
        await until(lambda: len(ready) == 2, seconds=1)


@pytest.mark.parametrize(("look_seconds", "second_look_ends"), [(0.1, 0.5), (2, 4.5)])
async def test_a_dear_look_is_followed_by_a_rest(look_seconds: float, second_look_ends: float) -> None:
    answers = itertools.count()
    await until(lambda: asyncio.sleep(look_seconds, next(answers)))
    assert time.monotonic() == pytest.approx(second_look_ends)


async def test_a_look_that_hangs_ends_at_the_deadline_too() -> None:
    with pytest.raises(AssertionError, match="last saw: 'nothing at all'"):
        await until(asyncio.Event().wait)


async def test_only_the_errors_that_were_named_count_as_not_yet() -> None:
    with pytest.raises(AssertionError, match=r"last saw: KeyError\('web'\)"):
        await until(lambda: {}["web"], seconds=1, retry_on=KeyError)
    with pytest.raises(KeyError):
        await until(lambda: {}["web"], retry_on=OSError)


async def test_a_timeout_of_the_look_is_not_taken_for_the_deadline() -> None:
    with pytest.raises(TimeoutError):
        await until(lambda: asyncio.wait_for(asyncio.Event().wait(), 1))


def test_the_blocking_form_returns_and_reports_alike() -> None:
    assert until_blocking(lambda: "Running") == "Running"
    with pytest.raises(AssertionError, match="last saw: 'Pending'"):
        until_blocking(lambda: "Pending", lambda phase: phase == "Running", seconds=0)


async def pieces(*said: bytes, ends: bool) -> AsyncIterator[bytes]:
    for piece in said:
        yield piece
    if not ends:
        await asyncio.Event().wait()


async def test_a_text_may_come_in_pieces() -> None:
    assert await until_heard(pieces(b"ser", b"ving", b" on", ends=True), b"serving") == b"serving"


@pytest.mark.parametrize(("ends", "how"), [(True, "read to the end"), (False, "waited 120 s")])
async def test_a_stream_without_the_text_is_shown_whole(ends: bool, how: str) -> None:
    with pytest.raises(AssertionError, match=rf"(?s){how}.*no room"):
        await until_heard(pieces(b"no ", b"room", ends=ends), b"serving")
