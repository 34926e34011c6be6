"""Limits how many agents register at the same time, so that thousands cannot stall a new leader.

Each connecting agent holds a *slot* until it has applied its initial snapshot, or has disconnected.
"""

import asyncio
from typing import Final

# How many registrations may be in progress at a time.
SLOTS: Final = 128
# A slot is released after this time at the latest, so that a slow node does not keep others waiting.
SLOT_SECONDS: Final = 2.0


class RegistrationSlot:
    """One agent's permission to register now."""

    __slots__ = ("_queue", "_timer")

    def __init__(self, queue: "RegistrationQueue") -> None:
        self._queue: RegistrationQueue | None = queue
        self._timer = asyncio.get_running_loop().call_later(SLOT_SECONDS, self.release)

    def release(self) -> None:
        """Admits the next agent. Further calls do nothing."""
        queue, self._queue = self._queue, None
        if queue is not None:
            self._timer.cancel()
            queue.length -= 1
            queue.slots.release()


class RegistrationQueue:
    """Hands out slots in the order of arrival.

    Only the gRPC server's limit of concurrent calls bounds the queue's length.
    """

    def __init__(self) -> None:
        self.slots = asyncio.Semaphore(SLOTS)
        # How many agents wait for a slot or hold one. `AgentHub` takes it as a lower bound for the size of
        # the cluster, because these agents' Node objects may not exist yet.
        self.length = 0

    def __len__(self) -> int:
        return self.length

    async def acquire(self) -> RegistrationSlot:
        """Waits for a free slot, and returns it."""
        self.length += 1
        try:
            await self.slots.acquire()
        except asyncio.CancelledError:
            self.length -= 1
            raise
        return RegistrationSlot(self)
