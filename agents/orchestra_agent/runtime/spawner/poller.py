"""The spawner's event loop: one epoll, and a handler for each descriptor in it."""

from __future__ import annotations

import select
from collections.abc import Callable


class Poller:
    """Calls handlers when their descriptors are ready."""

    def __init__(self) -> None:
        self._epoll = select.epoll()
        self._handlers: dict[int, Callable[[], None]] = {}
        self._edge_triggered: set[int] = set()

    def fileno(self) -> int:
        """The epoll's descriptor."""
        return self._epoll.fileno()

    def watch(self, fd: int, handler: Callable[[], None], events: int = select.EPOLLIN) -> None:
        """Calls the handler at each of these events, and when the other end is closed."""
        self._handlers[fd] = handler
        self._epoll.register(fd, events)

    def watch_writable(self, fd: int, wanted: bool) -> None:
        """Whether the handler is also called when there is room to write."""
        self._epoll.modify(fd, select.EPOLLIN | (select.EPOLLOUT if wanted else 0))

    def watch_edges(self, fd: int, wanted: bool) -> None:
        """Whether the handler is called only at news, and not all the time that the other end is closed."""
        if wanted != (fd in self._edge_triggered):
            self._edge_triggered ^= {fd}
            self._epoll.modify(fd, select.EPOLLIN | (select.EPOLLET if wanted else 0))

    def forget(self, fd: int) -> None:
        """Stops watching; has to come before the descriptor is closed. May be repeated."""
        if self._handlers.pop(fd, None) is not None:
            self._edge_triggered.discard(fd)
            self._epoll.unregister(fd)

    def wait(self, seconds: float | None) -> bool:
        """Waits for events, at most so long, and calls their handlers. False if the time was up."""
        found = self._epoll.poll(seconds)
        for fd, _ in found:
            # An earlier handler may have stopped watching this one.
            handler = self._handlers.get(fd)
            if handler is not None:
                handler()
        return bool(found)
