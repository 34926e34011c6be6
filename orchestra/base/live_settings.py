"""Live: the settings of a process, which may be replaced while it runs."""

import contextlib
from collections.abc import Callable, Iterator
from typing import Generic, TypeVar

T = TypeVar("T")


class Live(Generic[T]):
    """The newest value, and those who follow it."""

    def __init__(self, value: T) -> None:
        self.value = value
        self._followers: list[Callable[[T], None]] = []

    def set(self, value: T) -> None:
        """Replaces the value, and tells the followers."""
        self.value = value
        for follower in self._followers:
            follower(value)

    @contextlib.contextmanager
    def following(self, follower: Callable[[T], None]) -> Iterator[None]:
        """Calls the follower at once, since it may have missed a value, and with each one in the block."""
        follower(self.value)
        self._followers.append(follower)
        try:
            yield
        finally:
            self._followers.remove(follower)
