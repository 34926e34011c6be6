"""The line in which agents wait to register, so that a herd of them does not stall the leader."""

import asyncio
from typing import Final

# Registrations under way at a time, each until its agent has applied its initial snapshot.
SEATS: Final = 128
# A registration that takes longer, for instance on a slow node, no longer keeps others waiting.
SEAT_SECONDS: Final = 2.0


class Seat:
    """The right to register now."""

    __slots__ = ("_line", "_timer")

    def __init__(self, line: "Line") -> None:
        self._line: Line | None = line
        self._timer = asyncio.get_running_loop().call_later(SEAT_SECONDS, self.leave)

    def leave(self) -> None:
        """Lets the next agent in. Safe to call twice."""
        line, self._line = self._line, None
        if line is not None:
            self._timer.cancel()
            line.length -= 1
            line.seats.release()


class Line:
    """Gives out SEATS seats in the order of arrival. length: the agents that wait or have a seat.

    Bound: the server's limit of calls.
    """

    def __init__(self) -> None:
        self.seats = asyncio.Semaphore(SEATS)
        self.length = 0

    async def enter(self) -> Seat:
        """Waits for a seat."""
        self.length += 1
        try:
            await self.seats.acquire()
        except asyncio.CancelledError:
            self.length -= 1
            raise
        return Seat(self)
