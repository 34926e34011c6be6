"""Connects the user's terminal to a process in a container, for `exec`, `attach`, `run` and `debug`."""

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
from orchestra.cli.standard_output import ByteWriter
from orchestra.client import Exchange

_CHUNK_BYTES: Final = 1 << 16
# Windows has no signal for a resized window, so the size is polled at this interval.
_RESIZE_POLL_SECONDS: Final = 0.25


def stdin_descriptor() -> int:
    """Returns the file descriptor of standard input. If that is closed, it opens /dev/null instead."""
    try:
        return sys.stdin.fileno()
    except (OSError, ValueError, AttributeError):
        return os.open(os.devnull, os.O_RDONLY)


async def read_input(fd: int) -> AsyncIterator[bytes]:
    """Yields input as it arrives, until the end of the file."""
    while data := await _read(fd):
        yield data


async def _read(fd: int) -> bytes:
    """Waits for input and reads it. It uses a thread if the event loop cannot wait for the file descriptor.

    epoll (Linux) rejects regular files with PermissionError. kqueue (macOS) does not report the end of a
    regular file, and rejects /dev/tty. Windows cannot wait for standard input at all.
    """
    if IS_LINUX:
        with suppress(PermissionError, NotImplementedError):
            await _readable(fd)
            return os.read(fd, _CHUNK_BYTES)
    if IS_WINDOWS and is_terminal(fd):
        from orchestra.base.system import windows_console

        return await in_daemon_thread(partial(windows_console.read, fd))
    return await in_daemon_thread(partial(os.read, fd, _CHUNK_BYTES))


async def _readable(fd: int) -> None:
    loop = asyncio.get_running_loop()
    ready = asyncio.Event()
    loop.add_reader(fd, ready.set)
    try:
        await ready.wait()
    finally:
        loop.remove_reader(fd)


@contextmanager
def raw_terminal(fd: int) -> Iterator[None]:
    """Puts the terminal into raw mode for the block, so that the container gets all keys, even Ctrl-C."""
    task = asyncio.current_task()
    assert task is not None
    # By default these signals would end the process at once, without restoring the terminal.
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


def terminal_size(fd: int) -> tuple[int, int]:
    """The terminal's (rows, columns); zeros if the descriptor is not a terminal."""
    try:
        # On Windows the console's size has to be read from standard output (descriptor 1).
        size = os.get_terminal_size(1 if IS_WINDOWS and is_terminal(fd) else fd)
    except OSError:
        return 0, 0
    return size.lines, size.columns


async def copy_streams(
    exchange: Exchange, fd: int, write: Callable[[bytes], None], write_error: Callable[[bytes], None]
) -> None:
    """Copies input from `fd` to the exchange, and the exchange's output to the callbacks.

    It returns when the output ends. An `fd` of -1 means that there is no input.
    """

    async def send_input() -> None:
        async for data in read_input(fd):
            await exchange.send(data)
        await exchange.end()

    async def send_window_sizes() -> None:
        resized = asyncio.Event()
        size = terminal_size(fd)
        with on_signals(("SIGWINCH",), resized.set):
            while True:
                await (asyncio.sleep(_RESIZE_POLL_SECONDS) if IS_WINDOWS else resized.wait())
                before, size = size, terminal_size(fd)
                if resized.is_set() or size != before:
                    resized.clear()
                    await exchange.resize(*size)

    tasks = [asyncio.ensure_future(send_input())] if fd >= 0 else []
    if is_terminal(fd):
        tasks.append(asyncio.ensure_future(send_window_sizes()))
    try:
        async for message in exchange:
            if message.data:
                write(message.data)
            if message.stderr:
                write_error(message.stderr)
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)


async def run_exchange(session: Session, exchange: Exchange, fd: int, *, tty: bool) -> int | None:
    """Runs an exchange to its end, with the terminal in raw mode if `tty`.

    Returns the process's exit code, or None if the stream has ended without one.
    """
    async with exchange:
        with raw_terminal(fd) if tty and is_terminal(fd) else nullcontext():
            await copy_streams(exchange, fd, ByteWriter(session.out).write, ByteWriter(session.err).write)
    return exchange.exit_code
