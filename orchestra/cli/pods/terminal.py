"""Connects the user's terminal to a process in a container, for `exec`, `attach`, `run` and `debug`."""

import asyncio
import errno
import os
import stat
import sys
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import contextmanager, nullcontext, suppress
from functools import partial
from typing import Final

from orchestra.aio.signals import on_signals
from orchestra.aio.waiting import first_of, in_daemon_thread
from orchestra.base.errors import OrchestraError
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


async def _send_input(exchange: Exchange, fd: int) -> None:
    try:
        async for data in read_input(fd):
            await exchange.send(data)
    except OSError as error:
        # nohup leaves standard input open only for writing, and a closed terminal has no more input.
        if error.errno != errno.EBADF and not (error.errno == errno.EIO and _is_device(fd)):
            raise OrchestraError(f"cannot read standard input: {error.strerror}") from error
    await exchange.end()


def _is_device(fd: int) -> bool:
    return stat.S_ISCHR(os.fstat(fd).st_mode)


async def _send_window_sizes(exchange: Exchange, fd: int) -> None:
    resized = asyncio.Event()
    size = terminal_size(fd)
    with on_signals(("SIGWINCH",), resized.set):
        while True:
            await (asyncio.sleep(_RESIZE_POLL_SECONDS) if IS_WINDOWS else resized.wait())
            before, size = size, terminal_size(fd)
            if resized.is_set() or size != before:
                resized.clear()
                await exchange.resize(*size)


async def _print_output(exchange: Exchange, stdout: ByteWriter, stderr: ByteWriter) -> None:
    async for message in exchange:
        for writer, data in ((stdout, message.data), (stderr, message.stderr)):
            if data and writer.may_block:
                # While the reader pauses, the event loop still passes on input and signals.
                await in_daemon_thread(partial(writer.write, data))
            elif data:
                writer.write(data)


async def copy_streams(
    session: Session, exchange: Exchange, fd: int, *, tty: bool, beside: Callable[[], Awaitable[None]] | None
) -> int | None:
    """Connects an open exchange to the standard streams until its output ends. Raises: OrchestraError.

    Returns the process's exit code, or None if the stream has ended without one.

    fd: the input, or -1 for none.
    tty: whether to put the terminal into raw mode.
    beside: runs meanwhile. Its signal handlers replace those of the raw mode.
    """

    async def never_returning(work: Callable[[], Awaitable[None]]) -> None:
        await work()
        await asyncio.Event().wait()

    others = [] if beside is None else [beside]
    if fd >= 0:
        others.append(partial(_send_input, exchange, fd))
    if is_terminal(fd):
        others.append(partial(_send_window_sizes, exchange, fd))
    with raw_terminal(fd) if tty and is_terminal(fd) else nullcontext():
        printing = _print_output(exchange, ByteWriter(session.out), ByteWriter(session.err))
        await first_of(*map(never_returning, others), printing)
    return exchange.exit_code


async def run_exchange(session: Session, exchange: Exchange, fd: int, *, tty: bool) -> int | None:
    """Opens an exchange, and runs `copy_streams`."""
    async with exchange:
        return await copy_streams(session, exchange, fd, tty=tty, beside=None)
