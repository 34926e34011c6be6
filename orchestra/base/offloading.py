"""Keeps the event loop responsive while large API objects are processed.

Callers run CPU-bound work in a worker thread (`compute_in_thread` of `orchestra.aio.long_work`) if
`estimate_work_bytes` exceeds OFFLOAD_THRESHOLD_BYTES. This module does not import asyncio, so that code which
must not depend on asyncio, such as schema validation, can call `yield_to_loop_thread`.

Python cannot switch threads during a C call that holds the GIL. The event loop releases the GIL at each
system call, and gets it back only when the worker thread's current C call has returned. A worker that makes
many long C calls thus delays every system call of the loop. `yield_to_loop_thread` makes the worker sleep
from time to time, so that the loop can run undisturbed.
"""

from collections.abc import Callable
from contextvars import ContextVar
from typing import Final

# Work on data whose `estimate_work_bytes` is higher than this runs in a worker thread.
OFFLOAD_THRESHOLD_BYTES: Final = 32 << 10
# Bytes that probably start a value: numbers below 32, as many of protobuf's tags and lengths are, and JSON's
# punctuation.
_VALUE_MARKS: Final = bytes(range(32)) + b",[{"
# Each of those marks counts as this many bytes of text. So about 750 protobuf values (two marks each) reach
# the threshold, however short they are.
_BYTES_PER_MARK: Final = 22

# The function that pauses the current worker thread in favor of the event loop. `compute_in_thread` sets it.
# It is None in the event loop's thread.
YIELD_HOOK: Final[ContextVar[Callable[[], None] | None]] = ContextVar("pause", default=None)


def yield_to_loop_thread() -> None:
    """In a worker thread, lets the event loop run. Call it after a C call that may have taken long."""
    pause = YIELD_HOOK.get()
    if pause is not None:
        pause()


def estimate_work_bytes(encoded: bytes) -> int:
    """Estimates the work to process a protobuf message or a JSON text, in equivalent bytes of plain text.

    The length alone is a poor estimate. An empty Container message in a pod takes only two bytes, but
    defaulting and validating it takes as long as for a kilobyte of text.
    """
    if len(encoded) > OFFLOAD_THRESHOLD_BYTES:
        return len(encoded)
    marks = len(encoded) - len(encoded.translate(None, _VALUE_MARKS))
    return max(len(encoded), marks * _BYTES_PER_MARK)
