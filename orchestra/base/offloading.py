"""Helps pure code to keep the event loop responsive: it says which work belongs into a thread, and lets code
in that thread yield to the loop.

Python switches threads by itself, but not inside a library's call that keeps the interpreter's lock. Between
such calls in a row, the loop would get only as far as its next system call.
"""

from collections.abc import Callable
from contextvars import ContextVar
from typing import Final

# A step over data of a higher `weight` runs in a thread.
LONG_BYTES: Final = 32 << 10
# Each value in protobuf has a tag and a length, which are small numbers. In JSON it follows punctuation.
_VALUE_MARKS: Final = bytes(range(32)) + b",[{"
# With this factor, data of about 750 values weighs LONG_BYTES however short it is.
_BYTES_PER_MARK: Final = 22

# `compute_in_thread` sets it for its thread. It is None on the event loop.
PAUSE: Final[ContextVar[Callable[[], None] | None]] = ContextVar("pause", default=None)


def yield_to_loop_thread() -> None:
    """Call it after a library's call that may have been long."""
    pause = PAUSE.get()
    if pause is not None:
        pause()


def weight(encoded: bytes) -> int:
    """Estimates the work on a protobuf message or a JSON text, as a number of bytes of ordinary text.

    The length alone says too little: two bytes encode a whole container, which takes as long to default and
    validate as a kilobyte of text.
    """
    if len(encoded) > LONG_BYTES:
        return len(encoded)
    marks = len(encoded) - len(encoded.translate(None, _VALUE_MARKS))
    return max(len(encoded), marks * _BYTES_PER_MARK)
