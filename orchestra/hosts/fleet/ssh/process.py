"""Runs one `ssh` subprocess, and buffers its output up to a limit.

For a host that is this machine itself, the subprocess is a shell instead.
"""

import asyncio
import contextlib
import os
import signal
import subprocess
from collections.abc import Callable, Sequence
from typing import Self, TypedDict, cast

from orchestra.base.errors import OrchestraError
from orchestra.base.system.portability import IS_WINDOWS
from orchestra.hosts.services.environment import inherited_variables

OUTPUT_BYTES_MAX = 4 << 20


class _SpawnOptions(TypedDict):
    start_new_session: bool
    creationflags: int


# `start_new_session` detaches ssh from the terminal. So neither ssh nor a second ssh that it starts for a
# jump host can prompt for a password. Ctrl-C does not reach ssh either, so after a Ctrl-C `orchestra fleet`
# can still use its connections to clean up on the hosts. On Windows, CREATE_NO_WINDOW has the same effect.
_DETACHED: _SpawnOptions = {
    "start_new_session": True,
    "creationflags": getattr(subprocess, "CREATE_NO_WINDOW", 0),
}
# What the user has to install if ssh is missing.
_SSH_PACKAGE = 'the optional feature "OpenSSH Client"' if IS_WINDOWS else "OpenSSH's client (openssh-client)"


class OutputBuffer:
    """The last OUTPUT_BYTES_MAX bytes that a process has written to one stream."""

    def __init__(self) -> None:
        self.data = bytearray()
        # The number of earlier bytes that were dropped.
        self._dropped_bytes = 0

    def add(self, data: bytes) -> None:
        self.data += data
        excess = max(len(self.data) - OUTPUT_BYTES_MAX, 0)
        del self.data[:excess]
        self._dropped_bytes += excess

    def clear(self) -> None:
        self.data.clear()
        self._dropped_bytes = 0

    def text(self) -> str:
        note = f"[{self._dropped_bytes} bytes left out]\n" if self._dropped_bytes else ""
        return note + self.data.decode(errors="replace")


class SshProcess(asyncio.SubprocessProtocol):
    """A running ssh command with its input and output.

    An ssh command that uses a shared connection passes its pipes to the ControlMaster process, which may keep
    them open after the command has exited. asyncio's Process has no method that closes them, but this class
    has `close`.
    """

    _transport: asyncio.SubprocessTransport
    _stdin: asyncio.WriteTransport

    def __init__(self) -> None:
        self.out = OutputBuffer()
        self.err = OutputBuffer()
        self.has_exited = False
        # Whether the process has exited and all its pipes are closed too, so that no more output can arrive.
        self._is_finished = False
        # Whether the write buffer of its standard input is full.
        self._is_stdin_full = False
        # Wakes `wait_until` whenever output arrives or the state changes.
        self._changed = asyncio.Event()

    @classmethod
    async def start(cls, arguments: Sequence[str]) -> Self:
        """Starts ssh with these arguments. Raises: OrchestraError."""
        loop = asyncio.get_running_loop()
        try:
            _, process = await loop.subprocess_exec(cls, "ssh", *arguments, **_DETACHED)
        except FileNotFoundError:
            raise OrchestraError(f"ssh is not on PATH: install {_SSH_PACKAGE}") from None
        except OSError as error:
            raise OrchestraError(f"cannot start ssh: {error.strerror}") from error
        return process

    @classmethod
    async def start_locally(cls, command: str) -> Self:
        """Runs a command on this machine as sshd would: with a shell, and with few of the caller's variables.

        Raises: OrchestraError.
        """
        # Other variables, such as ORCHESTRA_TOKEN, would change what `orchestra` does in the scripts.
        environment = inherited_variables(os.environ)
        loop = asyncio.get_running_loop()
        try:
            _, process = await loop.subprocess_exec(
                cls, "/bin/sh", "-c", command, env=environment, cwd="/", **_DETACHED
            )
        except OSError as error:
            raise OrchestraError(f"cannot start /bin/sh: {error.strerror}") from error
        return process

    async def wait_until(self, condition: Callable[[], bool]) -> bool:
        """Waits until a condition holds. Returns False if the process and its output end before it does."""
        while not condition():
            if self._is_finished:
                return False
            self._changed.clear()
            await self._changed.wait()
        return True

    async def wait(self) -> int | None:
        """Waits until the process has ended and all its output has arrived, and returns its exit code."""
        await self.wait_until(lambda: self._is_finished)
        return self._transport.get_returncode()

    async def write(self, data: bytes) -> bool:
        """Writes to the process's standard input. Returns False if that is closed."""
        await self.wait_until(lambda: not self._is_stdin_full or self._stdin.is_closing())
        if self._stdin.is_closing():
            return False
        self._stdin.write(data)
        return True

    def end_input(self) -> None:
        self._stdin.close()

    async def close(self) -> None:
        """Kills the process and its ProxyCommand if the process still runs, and closes the pipes."""
        try:
            if not self.has_exited:
                # macOS raises PermissionError for a process group that consists only of zombies.
                with contextlib.suppress(ProcessLookupError, PermissionError):
                    if hasattr(os, "killpg"):
                        os.killpg(self._transport.get_pid(), signal.SIGKILL)
                    else:
                        # On Windows, a ProxyCommand exits by itself when its input is closed.
                        self._transport.kill()
                await self.wait_until(lambda: self.has_exited)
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
        self._is_stdin_full = True

    def resume_writing(self) -> None:
        self._is_stdin_full = False
        self._changed.set()

    def process_exited(self) -> None:
        self.has_exited = True
        self._changed.set()

    def connection_lost(self, exc: Exception | None) -> None:
        self._is_finished = True
        self._changed.set()
