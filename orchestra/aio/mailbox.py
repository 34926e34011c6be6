"""A bounded asyncio queue that can be closed, which `asyncio.Queue` cannot before Python 3.13."""

import asyncio
from collections import deque
from typing import Generic, TypeVar

from orchestra.base.errors import OrchestraError

T = TypeVar("T")


class MailboxClosed(OrchestraError):
    """Raised to a writer once the mailbox is closed, and to a reader once it is closed and empty."""


class Mailbox(Generic[T]):
    """A FIFO queue of at most `bound` items, for any number of writers and readers on one event loop."""

    __slots__ = ("_bound", "_closed", "_items", "_readers", "_writers")

    def __init__(self, bound: int) -> None:
        if bound < 1:
            raise ValueError(f"a mailbox holds at least one item, not {bound}")
        self._bound = bound
        self._items: deque[T] = deque()
        # One future for each task that waits for an item, and for each that waits while the mailbox is full.
        self._readers: deque[asyncio.Future[None]] = deque()
        self._writers: deque[asyncio.Future[None]] = deque()
        self._closed = False

    def __len__(self) -> int:
        return len(self._items)

    @property
    def closed(self) -> bool:
        """True once close() was called; remaining items can still be read."""
        return self._closed

    def offer(self, item: T) -> bool:
        """Adds the item without waiting. Returns False, and adds nothing, if the mailbox is full.

        Raises: MailboxClosed.
        """
        if self._closed:
            raise MailboxClosed("the mailbox is closed")
        if len(self._items) >= self._bound:
            return False
        self._items.append(item)
        _wake_one(self._readers)
        return True

    async def put(self, item: T) -> None:
        """Adds the item. Waits while the mailbox is full.

        Raises: MailboxClosed.
        """
        while not self.offer(item):
            await _wait(self._writers)

    async def get(self) -> T:
        """Removes and returns the oldest item, waiting until there is one.

        Raises: MailboxClosed once closed and empty.
        """
        return (await self.take(1))[0]

    async def take(self, limit: int) -> list[T]:
        """Removes and returns at least one and at most `limit` items, oldest first.

        Raises: MailboxClosed once closed and empty.
        """
        while not self._items:
            if self._closed:
                raise MailboxClosed("the mailbox is closed")
            await _wait(self._readers)
        taken = [self._items.popleft() for _ in range(min(limit, len(self._items)))]
        for _ in taken:
            _wake_one(self._writers)
        if self._items:
            _wake_one(self._readers)
        return taken

    def close(self) -> None:
        """Refuses further items; waiting writers and readers are woken. Safe to call twice."""
        self._closed = True
        while self._readers:
            _wake_one(self._readers)
        while self._writers:
            _wake_one(self._writers)


async def _wait(waiters: deque[asyncio.Future[None]]) -> None:
    waiter: asyncio.Future[None] = asyncio.get_running_loop().create_future()
    waiters.append(waiter)
    try:
        await waiter
    except asyncio.CancelledError:
        if waiter in waiters:
            waiters.remove(waiter)
        elif waiter.done() and not waiter.cancelled():
            # This task was woken and then cancelled before it ran: pass the wake-up on to the next waiter.
            _wake_one(waiters)
        raise


def _wake_one(waiters: deque[asyncio.Future[None]]) -> None:
    while waiters:
        waiter = waiters.popleft()
        if not waiter.done():
            waiter.set_result(None)
            return
