"""The base class of an actor: a task that owns its state and handles messages from a bounded mailbox.

The node agent's worker for each pod is an actor.
"""

import asyncio
from abc import ABC, abstractmethod
from typing import Generic, TypeVar

from orchestra.aio.mailbox import Mailbox, MailboxClosed

T = TypeVar("T")


class Actor(ABC, Generic[T]):
    """Handles messages one at a time. Only the task that executes `run()` touches the actor's state.

    An exception in `receive()` ends `run()`, but the mailbox survives. If a supervisor then calls `run()`
    again, `started()` rebuilds the state, and the actor continues with the next message.
    """

    def __init__(self, bound: int = 1024) -> None:
        """Creates an actor whose mailbox holds at most `bound` messages."""
        self.mailbox: Mailbox[T] = Mailbox(bound)

    async def started(self) -> None:
        """Hook that builds the actor's state. It is called each time `run()` begins."""

    @abstractmethod
    async def receive(self, message: T) -> None:
        """Handles one message."""

    async def stopped(self) -> None:
        """Hook that releases resources. It is called each time `run()` ends, also after a crash."""

    async def tell(self, message: T) -> None:
        """Sends a message to this actor, waiting for room in its mailbox. Raises: MailboxClosed."""
        await self.mailbox.put(message)

    def offer(self, message: T) -> bool:
        """Sends a message without waiting. Returns False if the mailbox is full. Raises: MailboxClosed."""
        return self.mailbox.offer(message)

    async def run(self) -> None:
        """Handles messages until the mailbox is closed."""
        try:
            await self.started()
            while True:
                try:
                    message = await self.mailbox.get()
                except MailboxClosed:
                    return
                await self.receive(message)
        finally:
            await asyncio.shield(self.stopped())
