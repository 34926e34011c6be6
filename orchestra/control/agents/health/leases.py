"""Renews agents' leases: answers their heartbeats with Heard once this master has confirmed that it leads."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Final

from orchestra.aio.time_slicing import iterate_time_sliced
from orchestra.base.errors import ApiError
from orchestra.base.log import get_logger
from orchestra.control.agents.delivery.outbox import Outbox
from orchestra.control.agents.heartbeat_intervals import Pace
from orchestra.pb import agent_v1_pb2 as agent

log = get_logger("agents")

# The pause after a confirmation in a large cluster, in which the heartbeats for the next one gather.
GATHER_SECONDS: Final = 0.1


class Leases:
    """One confirmation serves all heartbeats that came before it began. Bound: one for each session.

    confirm: raises an ApiError unless this master leads. extend: see LeaseExtension.grant.
    """

    def __init__(
        self,
        confirm: Callable[[], Awaitable[None]],
        pace: Callable[[], Pace],
        extend: Callable[[int], Awaitable[int]],
    ) -> None:
        self._confirm = confirm
        self._pace = pace
        self._extend = extend
        self._asked: dict[Outbox, int] = {}
        self._task: asyncio.Task[None] | None = None

    def renew(self, outbox: Outbox, asked_ns: int) -> None:
        """Has a heartbeat answered. Without a confirmation it gets no answer, and the agent asks again."""
        self._asked[outbox] = asked_ns
        if self._task is None or self._task.done():
            self._task = asyncio.get_running_loop().create_task(self._run(), name="leases")

    def stop(self) -> None:
        """Answers none of the heartbeats so far."""
        self._asked.clear()
        if self._task is not None:
            self._task.cancel()

    async def _run(self) -> None:
        while self._asked:
            asked, self._asked = self._asked, {}
            try:
                await self._confirm()
            except ApiError as error:
                log.info("cannot renew the leases of agents", agents=len(asked), why=error)
            else:
                extension_ms = await self._extend(self._pace().lease_extension_ms)
                async for outbox, asked_ns in iterate_time_sliced(asked.items()):
                    heard = agent.Heard(asked_ns=asked_ns, extension_ms=extension_ms)
                    outbox.send(agent.MasterMessage(heard=heard))
            if self._pace().is_large:
                await asyncio.sleep(GATHER_SECONDS)
