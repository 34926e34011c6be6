"""One process of ssh, whose output is bounded and can be waited for."""

import asyncio
import contextlib
import os
import signal
import subprocess
from collections.abc import Callable, Sequence
from typing import Any, Self, cast

from orchestra.base.errors import OrchestraError
from orchestra.base.system.portability import IS_WINDOWS

OUTPUT_BYTES_MAX = 4 << 20
# In its own session ssh has no terminal. So no jump host can ask a question, and the connections survive
# Ctrl-C and can be used to clean up. On Windows, CREATE_NO_WINDOW gives it a console of its own.
_APART: dict[str, Any] = {
    "start_new_session": True,
    "creationflags": getattr(subprocess, "CREATE_NO_WINDOW", 0),
}
_PACKAGE = 'the optional feature "OpenSSH Client"' if IS_WINDOWS else "OpenSSH's client (openssh-client)"


class Output:
    """The last OUTPUT_BYTES_MAX bytes that a process has written to one stream."""

    def __init__(self) -> None:
        self.data = bytearray()
        self._left_out = 0

    def add(self, data: bytes) -> None:
        self.data += data
        excess = max(len(self.data) - OUTPUT_BYTES_MAX, 0)
        del self.data[:excess]
        self._left_out += excess

    def clear(self) -> None:
        self.data.clear()
        self._left_out = 0

    def text(self) -> str:
        note = f"[{self._left_out} bytes left out]\n" if self._left_out else ""
        return note + self.data.decode(errors="replace")


class SshProcess(asyncio.SubprocessProtocol):
    """A running ssh command with its input and output.

    Unlike asyncio's Process, it can be ended while a ControlMaster still holds its pipes.
    """

    _transport: asyncio.SubprocessTransport
    _stdin: asyncio.WriteTransport

    def __init__(self) -> None:
        self.out = Output()
        self.err = Output()
        self.has_exited = False
        self._is_over = self._is_full = False
        self._changed = asyncio.Event()

    @classmethod
    async def start(cls, words: Sequence[str]) -> Self:
        loop = asyncio.get_running_loop()
        try:
            _, process = await loop.subprocess_exec(cls, "ssh", *words, **_APART)
        except FileNotFoundError:
            raise OrchestraError(f"ssh is not on PATH: install {_PACKAGE}") from None
        except OSError as error:
            raise OrchestraError(f"cannot start ssh: {error.strerror}") from error
        return process

    async def until(self, holds: Callable[[], bool]) -> bool:
        """Waits until a condition holds. Returns False if the process and its output end first."""
        while not holds():
            if self._is_over:
                return False
            self._changed.clear()
            await self._changed.wait()
        return True

    async def wait(self) -> int | None:
        """Waits until the process has ended and all its output has arrived, and returns its exit code."""
        await self.until(lambda: self._is_over)
        return self._transport.get_returncode()

    async def write(self, data: bytes) -> bool:
        """Writes to the process's standard input. Returns False if that is closed."""
        await self.until(lambda: not self._is_full or self._stdin.is_closing())
        if self._stdin.is_closing():
            return False
        self._stdin.write(data)
        return True

    def end_input(self) -> None:
        self._stdin.close()

    async def close(self) -> None:
        """Ends the process, and a ProxyCommand with it."""
        try:
            if not self.has_exited:
                # macOS refuses a signal to a group whose processes have ended and were not yet waited for.
                with contextlib.suppress(ProcessLookupError, PermissionError):
                    if hasattr(os, "killpg"):
                        os.killpg(self._transport.get_pid(), signal.SIGKILL)
                    else:
                        # On Windows, a ProxyCommand ends with its input.
                        self._transport.kill()
                await self.until(lambda: self.has_exited)
        finally:
            if self._stdin.get_write_buffer_size():
                self._stdin.abort()
            self._transport.close()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.SubprocessTransport, transport)
        self._stdin = cast(asyncio.WriteTransport, self._transport.get_pipe_transport(0))

    def pipe_data_received(self, fd: int, data: bytes) -> None:
        (self.out if fd == 1 else self.err).add(data)
        self._changed.set()

    def pipe_connection_lost(self, fd: int, exc: Exception | None) -> None:
        self._changed.set()

    def pause_writing(self) -> None:
        self._is_full = True

    def resume_writing(self) -> None:
        self._is_full = False
        self._changed.set()

    def process_exited(self) -> None:
        self.has_exited = True
        self._changed.set()

    def connection_lost(self, exc: Exception | None) -> None:
        self._is_over = True
        self._changed.set()
