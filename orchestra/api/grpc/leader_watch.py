"""Keeps agents waiting while their master does not know where to send them, as during an election."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Final

from orchestra.aio.batches import call_in_batches
from orchestra.base.log import get_logger
from orchestra.control.agents.heartbeat_intervals import SESSIONS_MAX

log = get_logger("agents")

Changed = Callable[[], Awaitable[None]]
# A change that no watch reports, such as the return of a link to the leader, is found after this time.
LOOK_SECONDS: Final = 1.0


class LeaderWatch:
    """Tells its users of each change of leader. It watches only while it has users.

    leader_changed: waits for a change; without it, only `notify` reports one. on_change: is called with each.
    Bound: SESSIONS_MAX users wait.
    """

    def __init__(self, leader_changed: Changed | None, on_change: Callable[[], None]) -> None:
        self._leader_changed = leader_changed
        self._on_change = on_change
        self._users = 0
        self._watching: asyncio.Task[None] | None = None
        # In the order of their arrival.
        self.waiting: dict[asyncio.Future[None], None] = {}

    def __enter__(self) -> None:
        self._users += 1
        if self._leader_changed is not None and self._watching is None:
            self._watching = asyncio.ensure_future(self._watch(self._leader_changed))

    def __exit__(self, *_: object) -> None:
        self._users -= 1
        if not self._users and self._watching is not None:
            self._watching.cancel()
            self._watching = None

    @property
    def is_full(self) -> bool:
        """Whether no further user may wait."""
        return len(self.waiting) >= SESSIONS_MAX

    async def changed(self) -> None:
        """Returns when the leader may have changed. The caller is inside a `with` block of this watch."""
        loop = asyncio.get_running_loop()
        waiter = loop.create_future()
        self.waiting[waiter] = None
        timer = loop.call_later(LOOK_SECONDS, _wake, waiter)
        try:
            await waiter
        finally:
            timer.cancel()
            del self.waiting[waiter]

    def notify(self) -> None:
        """The leader may have changed."""
        self._on_change()
        call_in_batches(self.waiting, _wake)

    async def _watch(self, leader_changed: Changed) -> None:
        try:
            while True:
                # First, because the leader may have changed before this task began.
                self.notify()
                await leader_changed()
        except Exception as error:  # noqa: BLE001 - users look for themselves after LOOK_SECONDS
            # _watching stays set, so that the watch is not restarted only to fail again.
            log.warning("cannot watch for a new leader", why=error)


def _wake(waiter: asyncio.Future[None]) -> None:
    if not waiter.done():
        waiter.set_result(None)
