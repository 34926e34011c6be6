"""An observable holder for the settings of a server process, which can be reloaded while it runs."""

import contextlib
from collections.abc import Callable, Iterator
from typing import Generic, TypeVar

T = TypeVar("T")


class LiveSettings(Generic[T]):
    """The current settings, and the callbacks that apply them.

    `flags` returns the flags from which the current settings were made, as texts without secrets.
    `portable_flags` returns the given flags that suit another machine, as a file for --config.
    """

    def __init__(
        self, value: T, flags: Callable[[], dict[str, str]] = dict, portable_flags: Callable[[], str] = str
    ) -> None:
        self.value = value
        self.flags = flags
        self.portable_flags = portable_flags
        self._subscribers: list[Callable[[T], None]] = []

    def set(self, value: T) -> None:
        """Replaces the settings, and calls each subscriber with them."""
        self.value = value
        for subscriber in self._subscribers:
            subscriber(value)

    @contextlib.contextmanager
    def subscribe(self, subscriber: Callable[[T], None]) -> Iterator[None]:
        """Calls `subscriber` with the current settings, and with every new value until the block ends.

        The first call covers a reload that happened before the subscription.
        """
        subscriber(self.value)
        self._subscribers.append(subscriber)
        try:
            yield
        finally:
            self._subscribers.remove(subscriber)
