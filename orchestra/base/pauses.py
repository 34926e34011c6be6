"""Lets pure code that computes in a thread give way to the event loop.

Python switches threads by itself, but not inside a library's call that keeps the interpreter's lock. Between
such calls in a row, the loop would get only as far as its next system call.
"""

from collections.abc import Callable
from contextvars import ContextVar
from typing import Final

# `aio.turns.aside` sets it for its thread.
PAUSE: Final[ContextVar[Callable[[], None]]] = ContextVar("pause", default=lambda: None)


def give_way() -> None:
    """Call it after a library's call that may have been long."""
    PAUSE.get()()
