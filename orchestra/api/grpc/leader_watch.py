"""Lets gRPC handlers wait until the masters have elected another leader.

Agents wait while no leader is known, as during an election. A relayed session is closed when the master to
which it is relayed is no longer the leader.
"""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Final

from orchestra.aio.batches import call_in_batches
from orchestra.aio.waiting import spawn
from orchestra.base.log import get_logger
from orchestra.control.agents.heartbeat_intervals import SESSIONS_MAX

log = get_logger("agents")

# An async function that returns when the leader has changed.
WaitForLeaderChange = Callable[[], Awaitable[None]]
# Waiters also wake up at this interval. Some changes cause no notification, such as a restored network link
# to the leader.
POLL_SECONDS: Final = 1.0


class LeaderWatch:
    """A context manager that watches for changes of the leader while at least one task is inside it.

    leader_changed: waits for the next change. If None, only `notify` reports changes.
    on_change: is called whenever the leader may have changed.
    """

    def __init__(self, leader_changed: WaitForLeaderChange | None, on_change: Callable[[], None]) -> None:
        self._leader_changed = leader_changed
        self._on_change = on_change
        # The number of tasks that are inside a `with` block.
        self._user_count = 0
        self._watch_task: asyncio.Task[None] | None = None
        # A future for each task that waits in `changed`, oldest first. The dict serves as an ordered set.
        self.waiting: dict[asyncio.Future[None], None] = {}

    def __enter__(self) -> None:
        self._user_count += 1
        if self._leader_changed is not None and self._watch_task is None:
            self._watch_task = spawn(self._watch(self._leader_changed), "leader watch")

    def __exit__(self, *_: object) -> None:
        self._user_count -= 1
        if not self._user_count and self._watch_task is not None:
            self._watch_task.cancel()
            self._watch_task = None

    @property
    def is_full(self) -> bool:
        """Whether the limit on waiting tasks is reached. The caller must check it: `changed` does not."""
        return len(self.waiting) >= SESSIONS_MAX

    async def changed(self) -> None:
        """Returns when the leader may have changed. Call it inside a `with` block of this watch."""
        loop = asyncio.get_running_loop()
        waiter = loop.create_future()
        self.waiting[waiter] = None
        timer = loop.call_later(POLL_SECONDS, _wake, waiter)
        try:
            await waiter
        finally:
            timer.cancel()
            del self.waiting[waiter]

    def notify(self) -> None:
        """Reports that the leader may have changed: calls `on_change`, and wakes the waiting tasks."""
        self._on_change()
        # Thousands of tasks may wait, so they are woken in batches with pauses in between.
        call_in_batches(self.waiting, _wake)

    async def _watch(self, leader_changed: WaitForLeaderChange) -> None:
        try:
            while True:
                # Notify before waiting, because the leader may have changed before this task started.
                self.notify()
                await leader_changed()
        except Exception as error:  # noqa: BLE001 - waiters still wake up every POLL_SECONDS
            # `_watch_task` stays set, so that the watch is not restarted only to fail again.
            log.warning("cannot watch for a new leader", why=error)


def _wake(waiter: asyncio.Future[None]) -> None:
    if not waiter.done():
        waiter.set_result(None)
