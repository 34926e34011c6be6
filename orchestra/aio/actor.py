"""Actors: components that own their state, and run in one task under a `Supervisor`.

Other tasks give an actor work through its mailbox, and may read its state. The mailbox is whatever queue fits
the work: a `WorkQueue` of distinct keys for a controller, or a `Mailbox` of ordered messages for a
`MessageActor`. An actor that only follows a watch or a timer needs none, and can be a coroutine function.

The object and its mailbox survive a crash: the supervisor only calls `run` again.
"""

import asyncio
import inspect
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Sized
from typing import Generic, TypeAlias, TypeVar

from orchestra.aio.mailbox import Mailbox, MailboxClosed

T = TypeVar("T")


class Actor(ABC):
    """A component that a supervisor runs."""

    # The work that waits for this actor.
    mailbox: Sized = ()

    @abstractmethod
    async def run(self) -> None:
        """Works until it is cancelled or has no more to do. It is called again after a crash."""


Runnable: TypeAlias = Actor | Callable[[], Awaitable[None]]
R_co = TypeVar("R_co", bound=Runnable, covariant=True)
Factory: TypeAlias = Callable[[], R_co | Awaitable[R_co]]


def run_of(actor: Runnable) -> Callable[[], Awaitable[None]]:
    return actor.run if isinstance(actor, Actor) else actor


class OnDemand(Generic[R_co]):
    """An actor that costs no import and no memory until `needed` is set or `get` is called.

    `load` imports the actor's module and returns its factory. It runs in a thread, because an import on the
    event loop delays heartbeats, so it must do nothing else. The factory runs on the event loop, until it has
    succeeded once:

        def load() -> Factory[Actor]:
            from feature import Feature

            return lambda: Feature(context)

        supervisor.start("feature", OnDemand(load, needed))
    """

    def __init__(self, load: Callable[[], Factory[R_co]], needed: asyncio.Event | None = None) -> None:
        self._load = load
        self._creating = asyncio.Lock()
        self._actor: R_co | None = None
        self.needed = needed or asyncio.Event()

    @classmethod
    def at_once(cls, load: Callable[[], Factory[R_co]]) -> "OnDemand[R_co]":
        """Returns an actor that is needed from the start, but whose import must not block the event loop."""
        actor = cls(load)
        actor.needed.set()
        return actor

    @property
    def actor(self) -> R_co | None:
        """The actor, or None if it has not been created yet."""
        return self._actor

    async def get(self) -> R_co:
        """Returns the actor, after creating it if necessary. Its supervisor then starts it."""
        if self._actor is None:
            self.needed.set()
            async with self._creating:
                if self._actor is None:
                    create = await asyncio.to_thread(self._load)
                    created = create()
                    self._actor = await created if inspect.isawaitable(created) else created
        return self._actor


def actor_of(entry: OnDemand[R_co] | None) -> R_co | None:
    """Returns the actor of an optional entry, if it has been created."""
    return None if entry is None else entry.actor


class MessageActor(Actor, Generic[T]):
    """Handles messages one at a time, in their order. After a crash it continues with the next message."""

    mailbox: Mailbox[T]

    def __init__(self, bound: int = 1024) -> None:
        self.mailbox = Mailbox(bound)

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
