"""Connects the user's terminal to an exchange with a container, for exec, attach, run and debug."""

import asyncio
import os
import signal
import sys
import termios
import tty
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import contextmanager, nullcontext, suppress
from typing import Final

from orchestra.cli.session import Session
from orchestra.cli.sink import Sink
from orchestra.client import Exchange

_PIECE: Final = 1 << 16


def stdin_descriptor() -> int:
    """The descriptor of standard input; /dev/null if it is closed."""
    try:
        return sys.stdin.fileno()
    except (OSError, ValueError, AttributeError):
        return os.open(os.devnull, os.O_RDONLY)


def is_terminal(fd: int) -> bool:
    """Whether the descriptor is a terminal."""
    return fd >= 0 and os.isatty(fd)


async def typed(fd: int) -> AsyncIterator[bytes]:
    """Yields input as it arrives, until the end of the file."""
    while True:
        try:
            await _readable(fd)
        except PermissionError:
            # epoll refuses regular files, which are always readable.
            data = await asyncio.to_thread(os.read, fd, _PIECE)
        else:
            data = os.read(fd, _PIECE)
        if not data:
            return
        yield data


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
    before = termios.tcgetattr(fd)
    task = asyncio.current_task()
    loop = asyncio.get_running_loop()
    assert task is not None
    # By default they end the process at once, without restoring the terminal.
    deadly = (signal.SIGTERM, signal.SIGHUP)
    for number in deadly:
        loop.add_signal_handler(number, task.cancel)
    try:
        tty.setraw(fd, termios.TCSADRAIN)
        yield
    finally:
        with suppress(termios.error):
            termios.tcsetattr(fd, termios.TCSADRAIN, before)
        for number in deadly:
            loop.remove_signal_handler(number)


def size_of(fd: int) -> tuple[int, int]:
    """The terminal's (rows, columns); zeros if the descriptor is not a terminal."""
    try:
        size = os.get_terminal_size(fd)
    except OSError:
        return 0, 0
    return size.lines, size.columns


async def converse(
    exchange: Exchange, fd: int, write: Callable[[bytes], None], write_error: Callable[[bytes], None]
) -> None:
    """Copies input to the exchange and its output to `write`, until it ends. fd -1: no input."""
    loop = asyncio.get_running_loop()
    resized = asyncio.Event()

    async def give() -> None:
        async for data in typed(fd):
            await exchange.send(data)
        await exchange.end()

    async def fit() -> None:
        while True:
            await resized.wait()
            resized.clear()
            await exchange.resize(*size_of(fd))

    tasks = [asyncio.ensure_future(give())] if fd >= 0 else []
    if is_terminal(fd):
        loop.add_signal_handler(signal.SIGWINCH, resized.set)
        tasks.append(asyncio.ensure_future(fit()))
    try:
        async for piece in exchange:
            if piece.data:
                write(piece.data)
            if piece.stderr:
                write_error(piece.stderr)
    finally:
        loop.remove_signal_handler(signal.SIGWINCH)
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)


async def hold(session: Session, exchange: Exchange, fd: int, *, tty: bool) -> int | None:
    """Runs an exchange to its end, with the terminal in raw mode if `tty`. Returns the exit code."""
    async with exchange:
        with raw(fd) if tty and is_terminal(fd) else nullcontext():
            await converse(exchange, fd, Sink(session.out).write, Sink(session.err).write)
    return exchange.exit_code
