"""A network of its own with nothing but loopback, so that released data finds the addresses that are in it."""

import asyncio
import os
import re
import signal
import socket
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path
from types import TracebackType
from typing import Self

from scripts.installer.programs import ROOT
from tests.waiting import DEADLINE_SECONDS, until

ORCHESTRA = "import sys; from orchestra.cli.entry import main; sys.exit(main())"
# Brings loopback up (SIOCSIFFLAGS), and ends with the process that holds its standard input.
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
        # If it is set, the file that an older release's commands use instead.
        self.old_config: Path | None = None
        # The words that run a program in this network.
        self.within: list[str] = []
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
            self.within = ["nsenter", f"--target={self._holder.pid}", "--net", *user]
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self.stop_all()
        await self._holder.communicate(b"")

    async def stop_all(self) -> None:
        """Stops the masters and agents, in the reverse order of their starts."""
        for name in reversed(list(self._running)):
            await self.stop(name)

    async def start(self, name: str, *words: str, code: Path = ROOT) -> None:
        """Starts a master or an agent. code: the checkout whose version it is."""
        with self.log(name).open("ab") as log:
            self._running[name] = await self._spawn(code, words, log.fileno())

    async def _spawn(
        self, code: Path, words: Sequence[str], output: int = asyncio.subprocess.PIPE
    ) -> asyncio.subprocess.Process:
        path = f"{code}:{code / 'agents'}"
        config = self.old_config if self.old_config and code != ROOT else self.config
        return await asyncio.create_subprocess_exec(
            *self.within, sys.executable, "-c", ORCHESTRA, *words,
            stdin=asyncio.subprocess.DEVNULL, stdout=output, stderr=output, cwd=self.directory,
            env={**os.environ, "PYTHONPATH": path, "ORCHESTRA_CONFIG": str(config)},
        )  # fmt: skip

    async def python(self, program: str, *words: str) -> asyncio.subprocess.Process:
        """Starts a program of the test's own there."""
        return await asyncio.create_subprocess_exec(
            *self.within,
            sys.executable,
            "-c",
            program,
            *words,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
        )

    async def program(self, *words: str | Path) -> tuple[int, str]:
        """Runs a third-party program there. Returns its exit code, and its output and errors as one text."""
        process = await asyncio.create_subprocess_exec(
            *self.within, *words,
            stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, cwd=self.directory,
        )  # fmt: skip
        output, _ = await process.communicate()
        return await process.wait(), output.decode()

    async def connect(self, address: str, other: Self, other_address: str) -> None:
        """Joins two sites with a veth pair, whose ends get these addresses in CIDR notation. It needs root."""
        await self.output_of(
            "ip", "link", "add", "lan", "type", "veth", "peer", "lan", "netns", str(other._holder.pid)
        )
        for site, own_address in ((self, address), (other, other_address)):
            await site.output_of("ip", "address", "add", own_address, "dev", "lan")
            await site.output_of("ip", "link", "set", "lan", "up")

    async def output_of(self, *words: str | Path) -> str:
        """Returns the output of a third-party program that must succeed."""
        code, output = await self.program(*words)
        assert code == 0, f"{words}: {output}"
        return output

    async def until_listening(self, address: str, port: int) -> None:
        """Waits for a TCP listener. That costs far less than repeating a command until it reaches the server."""
        # The holder has exited if the site is in the machine's own network.
        tables = Path(f"/proc/{self._holder.pid if self.within else 'self'}/net")
        number = int.from_bytes(socket.inet_aton(address), sys.byteorder)
        # Local address, remote address, and the state LISTEN. Source: proc_net(5).
        listener = re.compile(f"{number:08X}:{port:04X} 0+:0000 0A")
        # With grpcio, a master listens on IPv4 addresses with IPv6 sockets.
        await until(
            lambda: any(listener.search(table.read_text()) for table in tables.glob("tcp*")),
            what=f"a listener on {address}:{port}",
        )

    async def until_answered(self, url: str, *curl_options: str | Path) -> str:
        """Waits until a GET of the URL succeeds, and returns the body."""
        curl = "curl", "--silent", "--show-error", "--fail", "--max-time", "10", "--noproxy", "*"
        _, body = await until(
            lambda: self.program(*curl, *curl_options, url),
            lambda result: result[0] == 0,
            what=f"an answer from {url}",
        )
        return body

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
