"""Passes this command's signals on to the container to which it is attached, as `docker run` does."""

import asyncio
import signal
from contextlib import ExitStack
from functools import partial
from typing import Final

from orchestra.aio.signals import on_signals
from orchestra.base.errors import BadRequest, NotFound, Unavailable
from orchestra.cli.session import Session
from orchestra.pb import core

# Linux's numbers. Those of macOS differ.
_NUMBERS: Final = {"SIGHUP": 1, "SIGINT": 2, "SIGQUIT": 3, "SIGUSR1": 10, "SIGUSR2": 12, "SIGTERM": 15}
_STOP_SIGNALS: Final = ("SIGINT", "SIGTERM")
# A PID 1 without a handler ignores the stop signals. This many of them give up on it.
_STOP_SIGNALS_MAX: Final = 3


async def forward_signals(
    session: Session, pod: core.Pod, container: str, command: asyncio.Task[int]
) -> None:
    """Forwards signals until it is cancelled. The third SIGINT or SIGTERM cancels `command` instead."""
    # Like the kernel, this merges a signal with an equal one that is still pending.
    pending: dict[str, None] = {}
    arrived = asyncio.Event()
    stop_count = 0

    def handle(name: str) -> None:
        nonlocal stop_count
        if name in _STOP_SIGNALS:
            stop_count += 1
            if stop_count == _STOP_SIGNALS_MAX - 1:
                session.warn("The container still runs. One more Ctrl-C removes it.")
            elif stop_count == _STOP_SIGNALS_MAX:
                command.cancel()
        pending[name] = None
        arrived.set()

    with ExitStack() as handlers:
        for name in _NUMBERS:
            if name != "SIGHUP" or not _is_under_nohup():
                handlers.enter_context(on_signals((name,), partial(handle, name)))
        while True:
            await arrived.wait()
            arrived.clear()
            for name in list(pending):
                del pending[name]
                await _send(session, pod, container, name)


def _is_under_nohup() -> bool:
    return hasattr(signal, "SIGHUP") and signal.getsignal(signal.SIGHUP) is signal.SIG_IGN


async def _send(session: Session, pod: core.Pod, container: str, name: str) -> None:
    metadata = pod.metadata
    try:
        await session.client.send_signal(
            metadata.namespace, metadata.name, _NUMBERS[name], container=container
        )
    except (BadRequest, NotFound):
        # The container has exited, and the rest of its output is on the way.
        return
    except Unavailable as error:
        session.warn(f"warning: {name} has not reached the container: {error.message}")
