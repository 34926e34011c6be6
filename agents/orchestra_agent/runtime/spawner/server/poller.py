"""The core of the spawner's event loop: one epoll, and a handler for each file descriptor in it."""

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
        return self._epoll.fileno()

    def watch(self, fd: int, handler: Callable[[], None], events: int = select.EPOLLIN) -> None:
        """Registers a handler for the epoll `events` on `fd`. It is also called on a hangup or an error."""
        self._handlers[fd] = handler
        self._epoll.register(fd, events)

    def is_watched(self, fd: int) -> bool:
        return fd in self._handlers

    def set_events(self, fd: int, events: int) -> None:
        """Replaces the epoll events for which the handler is called."""
        self._epoll.modify(fd, events)

    def watch_writable(self, fd: int, wanted: bool) -> None:
        """Sets whether the handler is also called when there is room to write."""
        self.set_events(fd, select.EPOLLIN | (select.EPOLLOUT if wanted else 0))

    def set_edge_triggered(self, fd: int, wanted: bool) -> None:
        """Makes the descriptor edge-triggered if `wanted`, and otherwise level-triggered.

        Use it to keep watching a terminal whose other end is closed, but may be opened again. A
        level-triggered epoll would report the hangup at every `wait`, and so cause a busy loop.
        """
        if wanted != (fd in self._edge_triggered):
            self._edge_triggered ^= {fd}
            self._epoll.modify(fd, select.EPOLLIN | (select.EPOLLET if wanted else 0))

    def forget(self, fd: int) -> None:
        """Stops watching a descriptor, if it is watched. Call this before closing it."""
        if self._handlers.pop(fd, None) is not None:
            self._edge_triggered.discard(fd)
            self._epoll.unregister(fd)

    def wait(self, seconds: float | None) -> bool:
        """Waits up to `seconds` for events, and calls their handlers. Returns False if there were none."""
        events = self._epoll.poll(seconds)
        for fd, _ in events:
            # An earlier handler may have stopped watching this descriptor.
            handler = self._handlers.get(fd)
            if handler is not None:
                handler()
        return bool(events)
