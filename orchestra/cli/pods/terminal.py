"""Connects the user's terminal to an exchange with a container, for exec, attach, run and debug."""

import asyncio
import os
import sys
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import contextmanager, nullcontext, suppress
from functools import partial
from typing import Final

from orchestra.aio.signals import on_signals
from orchestra.aio.waiting import in_daemon_thread
from orchestra.base.system.portability import IS_LINUX, IS_WINDOWS, is_terminal
from orchestra.cli.session import Session
from orchestra.cli.sink import Sink
from orchestra.client import Exchange

_PIECE: Final = 1 << 16
# Windows has no signal for a new size of the window, so it is asked this often.
_RESIZE_SECONDS: Final = 0.25


def stdin_descriptor() -> int:
    """The descriptor of standard input; /dev/null if it is closed."""
    try:
        return sys.stdin.fileno()
    except (OSError, ValueError, AttributeError):
        return os.open(os.devnull, os.O_RDONLY)


async def typed(fd: int) -> AsyncIterator[bytes]:
    """Yields input as it arrives, until the end of the file."""
    while data := await _read(fd):
        yield data


async def _read(fd: int) -> bytes:
    """Waits for input. A thread does where the loop cannot.

    epoll refuses regular files, kqueue misses their end and refuses /dev/tty, and Windows waits for none.
    """
    if IS_LINUX:
        with suppress(PermissionError, NotImplementedError):
            await _readable(fd)
            return os.read(fd, _PIECE)
    if IS_WINDOWS and is_terminal(fd):
        from orchestra.base.system import windows_console

        return await in_daemon_thread(partial(windows_console.read, fd))
    return await in_daemon_thread(partial(os.read, fd, _PIECE))


async def _readable(fd: int) -> None:
    loop = asyncio.get_running_loop()
    ready = asyncio.Event()
    loop.add_reader(fd, ready.set)
    try:
        await ready.wait()
    finally:
        loop.remove_reader(fd)


@contextmanager
def raw(fd: int) -> Iterator[None]:
    """Puts the terminal into raw mode, so that the container gets all keys, also Ctrl-C.

    Restores it at the end.
    """
    task = asyncio.current_task()
    assert task is not None
    # By default they end the process at once, without restoring the terminal.
    with on_signals(("SIGTERM", "SIGHUP", "SIGBREAK"), task.cancel), _raw_mode(fd):
        yield


@contextmanager
def _raw_mode(fd: int) -> Iterator[None]:
    if IS_WINDOWS:
        from orchestra.base.system import windows_console

        with windows_console.raw_mode(fd):
            yield
        return
    import termios
    import tty

    before = termios.tcgetattr(fd)
    try:
        tty.setraw(fd, termios.TCSADRAIN)
        yield
    finally:
        with suppress(termios.error):
            termios.tcsetattr(fd, termios.TCSADRAIN, before)


def size_of(fd: int) -> tuple[int, int]:
    """The terminal's (rows, columns); zeros if the descriptor is not a terminal."""
    try:
        # On Windows only the console's output has a size.
        size = os.get_terminal_size(1 if IS_WINDOWS and is_terminal(fd) else fd)
    except OSError:
        return 0, 0
    return size.lines, size.columns


async def converse(
    exchange: Exchange, fd: int, write: Callable[[bytes], None], write_error: Callable[[bytes], None]
) -> None:
    """Copies input to the exchange and its output to `write`, until it ends. fd -1: no input."""

    async def give() -> None:
        async for data in typed(fd):
            await exchange.send(data)
        await exchange.end()

    async def fit() -> None:
        resized = asyncio.Event()
        size = size_of(fd)
        with on_signals(("SIGWINCH",), resized.set):
            while True:
                await (asyncio.sleep(_RESIZE_SECONDS) if IS_WINDOWS else resized.wait())
                before, size = size, size_of(fd)
                if resized.is_set() or size != before:
                    resized.clear()
                    await exchange.resize(*size)

    tasks = [asyncio.ensure_future(give())] if fd >= 0 else []
    if is_terminal(fd):
        tasks.append(asyncio.ensure_future(fit()))
    try:
        async for piece in exchange:
            if piece.data:
                write(piece.data)
            if piece.stderr:
                write_error(piece.stderr)
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)


async def hold(session: Session, exchange: Exchange, fd: int, *, tty: bool) -> int | None:
    """Runs an exchange to its end, with the terminal in raw mode if `tty`. Returns the exit code."""
    async with exchange:
        with raw(fd) if tty and is_terminal(fd) else nullcontext():
            await converse(exchange, fd, Sink(session.out).write, Sink(session.err).write)
    return exchange.exit_code
