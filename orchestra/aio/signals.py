"""Handles signals in an event loop, also on Windows."""

import asyncio
import signal
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager


@contextmanager
def on_signals(names: tuple[str, ...], handle: Callable[[], object]) -> Iterator[None]:
    """Calls `handle` in the running loop for each of these signals, during the block.

    The signals are given by name, because Windows lacks most of them. A signal that the system lacks is
    skipped.
    """
    loop = asyncio.get_running_loop()
    with ExitStack() as undo:
        for number in (getattr(signal, name) for name in names if hasattr(signal, name)):
            try:
                loop.add_signal_handler(number, handle)
                undo.callback(loop.remove_signal_handler, number)
            except NotImplementedError:
                # The event loop on Windows lacks `add_signal_handler`, so use a plain Python signal handler.
                previous_handler = signal.signal(number, lambda *_: loop.call_soon_threadsafe(handle))
                undo.callback(signal.signal, number, previous_handler)
        yield
