"""Callers take turns in the thread of a line."""

import asyncio
from functools import partial

from orchestra.aio.long_work import CURRENT_FLOW_ACCOUNT, FlowAccount, compute_in_thread


class Named(FlowAccount):
    def __init__(self, name):
        self.name = name

    @property
    def caller(self):
        return self.name


async def test_a_backlog_delays_another_caller_by_one_piece_of_work():
    done = []

    async def ask(name):
        CURRENT_FLOW_ACCOUNT.set(Named(name))
        await compute_in_thread(partial(done.append, name), "line")

    await asyncio.gather(*map(ask, "aaaabb"))
    assert "".join(done) == "ababaa"
