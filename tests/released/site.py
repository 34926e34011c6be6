"""A network of its own with nothing but loopback, so that released data finds the addresses that are in it."""

import asyncio
import os
import signal
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path
from types import TracebackType
from typing import Self

from tests.waiting import DEADLINE_SECONDS, until

ROOT = Path(__file__).resolve().parents[2]
ORCHESTRA = "import sys; from orchestra.cli.entry import main; sys.exit(main())"
# Brings loopback up (SIOCSIFFLAGS), and ends with whoever holds its standard input.
# Source: netdevice(7).
_HOLDS = """
import fcntl, socket, struct, sys
link = socket.socket()
fcntl.ioctl(link, 0x8914, struct.pack("16sH14x", b"lo", 0x1 | 0x40))
print("up", flush=True)
sys.stdin.read()
"""


class Site:
    """Where the network is, and the processes that were started there. Leaving it stops them, agents first.

    An ordinary user who may not make a network gets the machine's own.
    """

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        # The file with the contexts of commands.
        self.config = Path("/nonexistent")
        self._within: list[str] = []
        self._running: dict[str, asyncio.subprocess.Process] = {}

    async def __aenter__(self) -> Self:
        user = [] if os.geteuid() == 0 else ["--user", "--map-root-user"]
        self._holder = await asyncio.create_subprocess_exec(
            "unshare", "--net", *user, sys.executable, "-c", _HOLDS,
            stdin=subprocess.PIPE, stdout=subprocess.PIPE,
        )  # fmt: skip
        assert self._holder.stdout is not None
        if await self._holder.stdout.readline():
            user = ["--user", "--preserve-credentials"] if user else []
            self._within = ["nsenter", f"--target={self._holder.pid}", "--net", *user]
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        for name in reversed(list(self._running)):
            await self.stop(name)
        await self._holder.communicate(b"")

    async def start(self, name: str, *words: str, code: Path = ROOT) -> None:
        """Starts a master or an agent. code: the checkout whose version it is."""
        with self.log(name).open("ab") as log:
            self._running[name] = await self._spawn(code, words, log.fileno())

    async def _spawn(
        self, code: Path, words: Sequence[str], output: int = asyncio.subprocess.PIPE
    ) -> asyncio.subprocess.Process:
        path = f"{code}:{code / 'agents'}"
        return await asyncio.create_subprocess_exec(
            *self._within, sys.executable, "-c", ORCHESTRA, *words,
            stdin=asyncio.subprocess.DEVNULL, stdout=output, stderr=output, cwd=self.directory,
            env={**os.environ, "PYTHONPATH": path, "ORCHESTRA_CONFIG": str(self.config)},
        )  # fmt: skip

    async def python(self, program: str, *words: str) -> asyncio.subprocess.Process:
        """Starts a program of the test's own there."""
        return await asyncio.create_subprocess_exec(
            *self._within,
            sys.executable,
            "-c",
            program,
            *words,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
        )

    def log(self, name: str) -> Path:
        """Where a process says what it does."""
        return self.directory / f"{name}.log"

    async def stop(self, name: str) -> None:
        """Ends a process as an operator does, and waits until it has."""
        process = self._running.pop(name)
        if process.returncode is None:
            process.send_signal(signal.SIGTERM)
        await asyncio.wait_for(process.wait(), DEADLINE_SECONDS)

    async def run(self, *words: str, code: Path = ROOT) -> tuple[int, str, str]:
        """Types a command there: its exit code, its output and its errors."""
        process = await self._spawn(code, words)
        out, err = await process.communicate()
        assert process.returncode is not None
        return process.returncode, out.decode(), err.decode()

    async def until_done(self, *words: str, code: Path = ROOT) -> str:
        """What a command prints once it succeeds: what it needs may be starting yet."""
        _, out, _ = await until(lambda: self.run(*words, code=code), lambda ended: ended[0] == 0)
        return out

    async def printed(self, *words: str, code: Path = ROOT) -> str:
        """What a command prints, having succeeded."""
        ended, out, err = await self.run(*words, code=code)
        assert ended == 0, f"{' '.join(words)}: {err}{out}"
        return out
