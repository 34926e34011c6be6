"""Starts the servers of the store benchmarks: Orchestra, etcd and an echo server."""

import asyncio
import contextlib
import os
import subprocess
import sys
import tempfile
from collections.abc import AsyncIterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from orchestra.aio.rpc.channel import open_channel
from orchestra.aio.rpc.contract import CallError
from orchestra.aio.rpc.services import stub
from orchestra.hosts.local.addresses import free_ports
from orchestra.pb import etcd_cluster_pb2 as cluster_pb
from scripts.benchmarks.tools import install
from scripts.installer.programs import TOOLS

START_SECONDS = 30.0
POLL_SECONDS = 0.05
_ORCHESTRA = str(Path(sys.executable).with_name("orchestra"))


@dataclass(slots=True)
class Running:
    """A running store. The lists have one entry for each member, in the same order."""

    # These are the addresses of the members' etcd APIs.
    addresses: list[str]
    processes: list[subprocess.Popen[bytes]]
    commands: list[list[str]] = field(default_factory=list)
    # All members write their logs to this file.
    log: Path = Path(os.devnull)

    async def restart(self, at: int) -> None:
        """Starts a killed member again, and waits until it has caught up."""
        self.processes[at].wait(10)
        self.processes[at] = _spawn(self.commands[at], self.log)
        await self.wait_for_all()

    async def wait_for_all(self) -> None:
        """Waits until every member answers, knows a leader and has applied nearly all entries.

        A leader alone does not tell that: a majority elects it, and the others may open their ports later.
        Raises: RuntimeError if a member has ended, or after START_SECONDS.
        """
        loop = asyncio.get_running_loop()
        end = loop.time() + START_SECONDS
        while True:
            applied = {}
            for address, process in zip(self.addresses, self.processes, strict=True):
                if process.poll() is not None:
                    raise self._failure(f"the member at {address} has ended with status {process.returncode}")
                answer = await status(address)
                if answer is not None and answer.leader:
                    applied[address] = answer.raftAppliedIndex
            if len(applied) == len(self.addresses) and max(applied.values()) - min(applied.values()) < 10:
                return
            if loop.time() > end:
                raise self._failure(f"not all members follow a leader; they have applied {applied}")
            await asyncio.sleep(POLL_SECONDS)

    def _failure(self, what: str) -> RuntimeError:
        return RuntimeError(
            f"{what}; the members' log ends with\n{self.log.read_text(errors='replace')[-2000:]}"
        )

    async def leader(self, seconds: float = START_SECONDS) -> int:
        """Waits for a leader and returns its index. Raises: TimeoutError."""
        loop = asyncio.get_running_loop()
        end = loop.time() + seconds
        while loop.time() < end:
            for at, address in enumerate(self.addresses):
                if self.processes[at].poll() is None:
                    answer = await status(address)
                    if answer is not None and answer.leader and answer.leader == answer.header.member_id:
                        return at
            await asyncio.sleep(POLL_SECONDS)
        raise TimeoutError("no member leads")


def _spawn(command: Sequence[str], log: Path = Path(os.devnull)) -> subprocess.Popen[bytes]:
    with log.open("ab") as errors:
        return subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, stderr=errors)


async def status(address: str) -> cluster_pb.StatusResponse | None:
    """The status of a member, None if it does not answer."""
    async with open_channel(address) as channel:
        maintenance = stub(channel, cluster_pb.DESCRIPTOR.services_by_name["Maintenance"])
        try:
            return await maintenance.Status(cluster_pb.StatusRequest(), timeout=1.0)
        except CallError:
            return None


@contextlib.asynccontextmanager
async def orchestra(members: int) -> AsyncIterator[Running]:
    """Runs masters with empty data directories."""
    ports = free_ports(3 * members)
    names = [f"m{number}" for number in range(1, members + 1)]
    peers = [f"127.0.0.1:{port}" for port in ports[:members]]
    initial = ",".join(f"{name}={peer}" for name, peer in zip(names, peers, strict=True))
    with tempfile.TemporaryDirectory(prefix="orchestra-bench-") as folder:
        commands = []
        addresses = []
        for at, name in enumerate(names):
            etcd = f"127.0.0.1:{ports[2 * members + at]}"
            command = [
                _ORCHESTRA,
                "master",
                "--name",
                name,
                "--data-dir",
                f"{folder}/{name}",
                "--with-parent",
            ]
            command += ["--listen", f"127.0.0.1:{ports[members + at]}", "--etcd-listen", etcd]
            # Like etcd, it serves every client over TCP and without credentials.
            command += ["--insecure", "--trust-local=false"]
            if members > 1:
                command += ["--peer-listen", peers[at], "--initial-cluster", initial]
            commands.append(command)
            addresses.append(etcd)
        async with _start(commands, addresses, Path(folder, "log")) as running:
            yield running


@contextlib.asynccontextmanager
async def etcd(members: int, program: str = "") -> AsyncIterator[Running]:
    """Runs etcd: by default version 3.6, which it installs first."""
    if not program:
        install("etcd-3.6")
        program = str(TOOLS / "etcd-3.6")
    ports = free_ports(2 * members)
    names = [f"e{number}" for number in range(members)]
    peers = [f"http://127.0.0.1:{port}" for port in ports[:members]]
    initial = ",".join(f"{name}={peer}" for name, peer in zip(names, peers, strict=True))
    with tempfile.TemporaryDirectory(prefix="orchestra-bench-") as folder:
        commands = []
        addresses = []
        for at, name in enumerate(names):
            address = f"127.0.0.1:{ports[members + at]}"
            command = [program, "--name", name, "--data-dir", f"{folder}/{name}", "--log-level", "error"]
            command += ["--listen-client-urls", f"http://{address}"]
            command += ["--advertise-client-urls", f"http://{address}"]
            command += ["--listen-peer-urls", peers[at], "--initial-advertise-peer-urls", peers[at]]
            commands.append([*command, "--initial-cluster", initial])
            addresses.append(address)
        async with _start(commands, addresses, Path(folder, "log")) as running:
            yield running


@contextlib.asynccontextmanager
async def _start(commands: list[list[str]], addresses: list[str], log: Path) -> AsyncIterator[Running]:
    processes = [_spawn(command, log) for command in commands]
    running = Running(addresses, processes, commands, log)
    try:
        await running.wait_for_all()
        yield running
    finally:
        for process in running.processes:
            process.kill()
            process.wait(10)


@contextlib.asynccontextmanager
async def bare_server(module: str, *arguments: str) -> AsyncIterator[Running]:
    """Runs a server of this package, such as echo_server."""
    (port,) = free_ports(1)
    command = [sys.executable, "-m", f"scripts.benchmarks.{module}", str(port), *arguments]
    async with _process(command) as process, open_channel(f"127.0.0.1:{port}") as channel:
        async with asyncio.timeout(START_SECONDS):
            while True:
                with contextlib.suppress(ConnectionRefusedError):
                    await channel.connected()
                    break
                await asyncio.sleep(POLL_SECONDS)
        yield Running([f"127.0.0.1:{port}"], [process])


@contextlib.asynccontextmanager
async def _process(command: Sequence[str]) -> AsyncIterator[subprocess.Popen[bytes]]:
    process = _spawn(command)
    try:
        yield process
    finally:
        process.kill()
        process.wait(10)
