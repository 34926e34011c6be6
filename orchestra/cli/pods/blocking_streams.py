"""Lets a thread pack or unpack the archive that a command in a container reads or writes."""

import asyncio
from collections.abc import Callable

from orchestra.aio.waiting import in_daemon_thread
from orchestra.base.errors import OrchestraError
from orchestra.cli.session import Session
from orchestra.client import Exchange


class _CommandExited(OrchestraError):
    """The command in the container has exited before all of its input was sent."""


def _has_only_chown_errors(errors: str) -> bool:
    """Whether GNU tar's standard error shows that it unpacked all files, and only failed to set their owners.

    That happens if the container has no such user ID, as on a rootless node, or lacks the capability CHOWN.
    """
    *problems, last = errors.split("\n")
    return (
        bool(problems)
        and last.endswith("Exiting with failure status due to previous errors")
        and all(": Cannot change ownership to uid " in line for line in problems)
    )


class BlockingStream:
    """A blocking, file-like interface to an exchange. Call `read` and `write` only from another thread."""

    def __init__(self, exchange: Exchange) -> None:
        self._exchange = exchange
        self._loop = asyncio.get_running_loop()
        self._unread = b""
        # What the command has written to its standard error.
        self.errors = bytearray()

    def write(self, data: bytes) -> int:
        if self._exchange.exit_code is not None:
            raise _CommandExited
        asyncio.run_coroutine_threadsafe(self._exchange.send(data), self._loop).result()
        return len(data)

    def read(self, size: int) -> bytes:
        if not self._unread:
            self._unread = asyncio.run_coroutine_threadsafe(self.read_next_chunk(), self._loop).result()
        data, self._unread = self._unread[:size], self._unread[size:]
        return data

    async def read_next_chunk(self) -> bytes:
        """Returns the next chunk of the command's standard output, or b"" at its end."""
        async for chunk in self._exchange:
            self.errors += chunk.stderr
            if chunk.data:
                return chunk.data
        return b""

    async def finish(self) -> None:
        """Discards the remaining output. Raises: OrchestraError if the command in the container failed."""
        while await self.read_next_chunk():
            pass
        if self._exchange.exit_code is None:
            raise OrchestraError("the connection to the container has ended before the copy")
        output = self.errors.decode(errors="replace").strip()
        if self._exchange.exit_code and not _has_only_chown_errors(output):
            raise OrchestraError(
                output or f"tar in the container ended with exit code {self._exchange.exit_code}"
            )


async def run_with_input(command: Exchange, write_input: Callable[[BlockingStream], None]) -> BlockingStream:
    """Runs a command in the container, while `write_input` writes its standard input from a thread."""
    async with command as exchange:
        stream = BlockingStream(exchange)
        writing = asyncio.ensure_future(in_daemon_thread(lambda: write_input(stream)))
        finishing = asyncio.ensure_future(stream.finish())
        try:
            try:
                await writing
            except _CommandExited:
                # finish() raises the error of the command.
                pass
            await exchange.end()  # Closes the command's standard input.
            await finishing
        finally:
            finishing.cancel()
            await asyncio.gather(writing, finishing, return_exceptions=True)
    return stream


def thread_safe_warn(session: Session) -> Callable[[str], None]:
    """Returns a function with which another thread can print a warning."""
    loop = asyncio.get_running_loop()

    def warn(line: str) -> None:
        loop.call_soon_threadsafe(session.warn, f"warning: {line}")

    return warn
