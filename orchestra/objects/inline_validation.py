"""Lets an event loop try a validation itself, and learn early that it belongs into a thread.

Most validations take microseconds, and a thread would cost more. With a schema, a few take seconds.
"""

from collections.abc import Callable
from contextvars import ContextVar
from typing import Final, TypeVar

T = TypeVar("T")

IS_HURRIED: Final = ContextVar("is_hurried", default=False)


class NeedsTime(Exception):
    """A validation inside quickly() has given up. It has changed nothing."""


def quickly(validate: Callable[..., T], *arguments: object) -> T:
    """Calls a function in which schemas get some ten milliseconds. Raises: NeedsTime."""
    token = IS_HURRIED.set(True)
    try:
        return validate(*arguments)
    finally:
        IS_HURRIED.reset(token)
