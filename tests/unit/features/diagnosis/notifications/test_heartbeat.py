"""The heartbeat's rhythm, against a monitor that is slow or loses a request."""

import asyncio
from itertools import pairwise

import pytest

from orchestra.base.clock import SystemClock
from orchestra.features.diagnosis.control.notifications.failures import Failure
from orchestra.features.diagnosis.control.notifications.notifier import Channel
from orchestra.features.diagnosis.control.notifications.stored_state import ChannelState
from orchestra.features.diagnosis.model.notifications import read_destination

LOST = None


@pytest.mark.parametrize(
    ("durations", "gaps"),
    [([0, 14, 3, 0], [30, 30, 30]), ([0, LOST, 14, 0], [45, 30])],
    ids=["slow", "lost"],
)
async def test_the_gaps_stay_well_below_a_minute(durations, gaps):
    destination = read_destination({"heartbeat": b"https://own.test/alive"})
    channel = Channel("heartbeat", destination, ChannelState(), SystemClock(), lambda: None, lambda _: False)
    remaining = list(durations)
    starts = []

    async def request():
        if not remaining:
            return Failure("the end", is_invalid=True)
        if (seconds := remaining.pop(0)) is LOST:
            await asyncio.sleep(15)
            return Failure("it does not answer in time")
        starts.append(asyncio.get_running_loop().time())
        await asyncio.sleep(seconds)
        return None

    beating = asyncio.create_task(channel.keep_beating(request))
    while not beating.done():
        channel.surveyed.set()
        await asyncio.wait([beating], timeout=channel.timing.interval)
    assert [later - earlier for earlier, later in pairwise(starts)] == pytest.approx(gaps, abs=0.01)
