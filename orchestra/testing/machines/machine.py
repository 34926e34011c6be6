"""A test cluster's machine that shares the host's namespaces. It is the base class of `IsolatedMachine`."""

import asyncio
import contextlib
import os
import shlex
import signal
import socket
import tempfile
from collections.abc import Iterable, Mapping, Sequence
from contextlib import AbstractContextManager
from pathlib import Path
from typing import BinaryIO, Final

from orchestra.hosts.local.process import ChildProcess, LocalProcess, descendants, launch_here
from orchestra.testing.access import without_other_cluster
from orchestra.testing.errors import ClusterError, CommandError, FaultError

# How long signalled processes may take to stop or to die, on a busy host.
_SIGNAL_SECONDS: Final = 30.0
_POLL_SECONDS: Final = 0.005


class Machine:
    """The machine of one master or one node. Its methods without a docstring are the cluster's own."""

    def __init__(self, daemon: LocalProcess, address: str, variables: Mapping[str, str]) -> None:
        self.name = daemon.name
        # As root, only the cluster's own network reaches it: see `Cluster.network`.
        self.address = address
        self.data_dir = daemon.log_path.parent / daemon.name
        self.log_path = daemon.log_path
        self.daemon = daemon
        self.is_on = False
        self._variables = variables

    def __repr__(self) -> str:
        return f"<Machine {self.name} at {self.address}>"

    @property
    def pid(self) -> int:
        """The process id of its master or agent, or 0 while that does not run."""
        return self.daemon.pid

    @property
    def crash(self) -> str:
        """How its master or agent has ended without a fault, with the end of its log. Usually empty."""
        process = self.daemon.process
        if process is None or process.returncode is None or self.daemon.stopping:
            return ""
        return f"{self.name} ended by itself with code {process.returncode}: {self.daemon.log_tail()}"

    def pids(self) -> list[int]:
        """Returns the ids of its processes, including those of pods."""
        from orchestra_agent.runtime.launcher import SpawnerFiles
        from orchestra_agent.runtime.spawner.linux import process_tags

        roots = [self.pid] if self.pid else []
        files = SpawnerFiles(self.data_dir)
        if files.tag.exists():
            roots += process_tags.spawners(files.node_tag()) + process_tags.netds(files.node_tag())
        return list(dict.fromkeys(pid for root in roots for pid in (root, *descendants(root))))

    def network(self) -> AbstractContextManager[None]:
        """Moves this thread into the machine's network during a `with` block, which must not await."""
        return contextlib.nullcontext()

    def open_socket(self, kind: socket.SocketKind = socket.SOCK_STREAM) -> socket.socket:
        """Returns a new IPv4 socket in the machine's network."""
        with self.network():
            return socket.socket(socket.AF_INET, kind)

    async def launch(
        self, command: Sequence[str], environment: Mapping[str, str], stdin: int, output: BinaryIO
    ) -> ChildProcess:
        return await launch_here(command, self._environment(environment), stdin, output)

    async def execute(self, command: Sequence[str], seconds: float) -> str:
        if not self.is_on:
            raise ClusterError(f"{self.name} is powered off")
        with tempfile.TemporaryFile() as output:
            try:
                process = await self.launch(command, os.environ, asyncio.subprocess.DEVNULL, output)
            except OSError as error:
                raise ClusterError(f"{command[0]} does not start on {self.name}: {error.strerror}") from None
            try:
                async with asyncio.timeout(seconds):
                    code = await process.wait()
            except TimeoutError:
                raise ClusterError(f"`{shlex.join(command)}` has not ended after {seconds:g} s") from None
            finally:
                if process.returncode is None:
                    # It leads a process group, which has a shell's children too.
                    with contextlib.suppress(ProcessLookupError):
                        os.killpg(process.pid, signal.SIGKILL)
                    await process.wait()
            output.seek(0)
            text = output.read().decode(errors="replace")
        if code:
            raise CommandError(shlex.join(command), code, text, "")
        return text

    def _environment(self, inherited: Mapping[str, str]) -> dict[str, str]:
        return {**without_other_cluster(inherited), **self._variables}

    async def power_on(self) -> None:
        # The daemon that `power_off` has frozen.
        await self.kill_daemon()
        self.is_on = True

    async def power_off(self) -> None:
        # The end of the daemon would close its connections, which a power cut does not. So it is frozen.
        self.is_on = False
        await self.freeze()
        pids = await asyncio.to_thread(self.pids)
        await _signal_until((pid for pid in pids if pid != self.pid), signal.SIGKILL, b"Z")

    async def kill_daemon(self, signal_number: int = signal.SIGKILL) -> None:
        self.daemon.stopping = True
        if self.pid:
            os.kill(self.pid, signal_number)
        if self.daemon.watcher is not None:
            await asyncio.wait([self.daemon.watcher])

    async def terminate_daemon(self) -> None:
        try:
            async with asyncio.timeout(_SIGNAL_SECONDS):
                await self.kill_daemon(signal.SIGTERM)
        except TimeoutError:
            await self.kill_daemon()
            raise FaultError(f"{self.name} has not ended {_SIGNAL_SECONDS:g} s after SIGTERM") from None

    async def freeze(self) -> None:
        # A process may fork just before it stops.
        stopped: set[int] = set()
        while running := [pid for pid in await asyncio.to_thread(self.pids) if pid not in stopped]:
            await _signal_until(running, signal.SIGSTOP, b"TtZD")
            stopped.update(running)

    async def freeze_daemon(self) -> None:
        await _signal_until([self.pid], signal.SIGSTOP, b"TtZD")

    async def thaw(self, *, except_daemon: bool = False) -> None:
        # Children first, so that no parent sees a stopped child.
        for pid in reversed(await asyncio.to_thread(self.pids)):
            if except_daemon and pid == self.pid:
                continue
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGCONT)


async def _signal_until(pids: Iterable[int], signal_number: int, states: bytes) -> None:
    """Signals processes, and waits until each is gone or in one of these states of /proc/PID/stat."""
    pending = list(pids)
    for pid in pending:
        try:
            os.kill(pid, signal_number)
        except ProcessLookupError:
            continue
        except PermissionError:
            # It runs under one of the user's subordinate ids.
            raise FaultError(f"process {pid} belongs to another user: run the test as root") from None
    try:
        async with asyncio.timeout(_SIGNAL_SECONDS):
            while pending := [pid for pid in pending if _state_of(pid) not in states]:  # noqa: ASYNC110
                await asyncio.sleep(_POLL_SECONDS)
    except TimeoutError:
        raise FaultError(f"the processes {pending} ignore {signal.Signals(signal_number).name}") from None


def _state_of(pid: int) -> bytes:
    try:
        return Path(f"/proc/{pid}/stat").read_bytes().rpartition(b") ")[2][:1]
    except (FileNotFoundError, ProcessLookupError):
        return b"Z"
