"""Renews the leases of nodes, by answering their agents' heartbeats with the message Heard.

The leader may have lost the leadership without noticing, so it first confirms with the store that it leads.
"""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Final

from orchestra.aio.time_slicing import iterate_time_sliced
from orchestra.aio.waiting import spawn
from orchestra.base.errors import ApiError
from orchestra.base.log import get_logger
from orchestra.control.agents.delivery.outbox import Outbox
from orchestra.control.agents.heartbeat_intervals import Pace
from orchestra.pb import agent_v1_pb2 as agent

log = get_logger("agents")

# In a large cluster, the pause after each confirmation, so that the next one serves many heartbeats.
BATCH_PAUSE_SECONDS: Final = 0.1


class LeaseRenewer:
    """Answers heartbeats in batches: one confirmation serves all heartbeats that arrived before it began.

    Args:
        confirm: raises an ApiError unless this master is the leader.
        pace: returns the timing settings for the cluster's current size.
        extend: records the wanted extension, in milliseconds, in the store, and returns the extension to send
            to the agents. If the write fails, it returns no more than the value that was recorded before,
            because a later leader reads that record to learn how long leases can last.
        site_lease: returns the site lease to send to a node now, if any.
        long_lease: likewise for the terms of its long lease.
        now_ns: the monotonic clock.
    """

    def __init__(
        self,
        confirm: Callable[[], Awaitable[None]],
        pace: Callable[[], Pace],
        extend: Callable[[int], Awaitable[int]],
        site_lease: Callable[[str], agent.SiteLease | None],
        long_lease: Callable[[str], agent.LongLease],
        now_ns: Callable[[], int],
    ) -> None:
        self._confirm = confirm
        self._pace = pace
        self._extend = extend
        self._site_lease = site_lease
        self._long_lease = long_lease
        self._now_ns = now_ns
        # For each agent's outbox: `Heartbeat.asked_ns` of its last unanswered heartbeat.
        self._unanswered: dict[Outbox, int] = {}
        self._task: asyncio.Task[None] | None = None

    def renew(self, outbox: Outbox, asked_ns: int) -> None:
        """Queues the answer to a heartbeat that the agent sent at `asked_ns`, by the agent's own clock.

        The answer repeats that time, because the agent counts its renewed lease from it. If the confirmation
        fails, no answer is sent, and the agent asks again with its next heartbeat.
        """
        self._unanswered[outbox] = asked_ns
        if self._task is None or self._task.done():
            self._task = spawn(self._run(), "leases")

    def stop(self) -> None:
        """Drops the unanswered heartbeats."""
        self._unanswered.clear()
        if self._task is not None:
            self._task.cancel()

    async def _run(self) -> None:
        while self._unanswered:
            asked, self._unanswered = self._unanswered, {}
            try:
                await self._confirm()
            except ApiError as error:
                log.info("cannot renew the leases of agents", agents=len(asked), why=error)
            else:
                extension_ms = await self._extend(self._pace().lease_extension_ms)
                async for outbox, asked_ns in iterate_time_sliced(asked.items()):
                    heard = agent.Heard(
                        asked_ns=asked_ns,
                        extension_ms=extension_ms,
                        sent_ns=self._now_ns(),
                        site_lease=self._site_lease(outbox.node),
                        long_lease=self._long_lease(outbox.node),
                    )
                    outbox.send(agent.MasterMessage(heard=heard))
            if self._pace().is_large:
                await asyncio.sleep(BATCH_PAUSE_SECONDS)
