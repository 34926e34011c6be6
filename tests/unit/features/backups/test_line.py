"""How long requests to a bucket are repeated."""

import asyncio

import pytest

from orchestra.features.backups.control.errors import DestinationUnavailable, NoAnswer
from orchestra.features.backups.control.s3.line import Line


def now():
    return asyncio.get_running_loop().time()


def failing_for(seconds, error=NoAnswer):
    end = now() + seconds

    async def attempt():
        if now() < end:
            raise error("cannot read")
        return "done"

    return attempt


async def test_an_outage_is_waited_out_and_told():
    said = []
    began = now()
    assert await Line(is_proven=True, on_wait=said.append).retry(failing_for(14 * 60)) == "done"
    assert now() - began < 14 * 60 + 16
    assert said == ["waiting up to 15 minutes for the bucket: cannot read", ""]


async def test_only_an_address_that_has_answered_is_waited_for():
    line = Line()
    began = now()
    with pytest.raises(NoAnswer):
        await line.retry(failing_for(60))
    assert now() - began < 10
    await line.retry(failing_for(60, DestinationUnavailable))
    await line.retry(failing_for(60))


async def test_later_requests_do_not_wait_again_for_the_same_outage():
    line = Line(is_proven=True)
    attempt = failing_for(2 * 3600)
    began = now()
    for _ in range(30):
        with pytest.raises(DestinationUnavailable, match="tried for 15 minutes"):
            await line.retry(attempt)
    assert now() - began < 16 * 60
    await asyncio.sleep(3600)
    await line.retry(failing_for(60))


async def test_a_request_that_always_fails_ends_while_others_succeed():
    line = Line()
    doomed = asyncio.create_task(line.retry(failing_for(3600, DestinationUnavailable)))
    for _ in range(16 * 60):
        await line.retry(failing_for(0))
        await asyncio.sleep(1)
    assert isinstance(doomed.exception(), DestinationUnavailable)


async def test_a_download_that_advances_is_never_given_up():
    position = 0

    async def attempt():
        nonlocal position
        await asyncio.sleep(600)
        position += 1
        if position < 10:
            raise NoAnswer("reset")

    await Line().retry(attempt, progress=lambda: position)
