"""The masters and agents of one trial, each in its own network namespace."""

import asyncio
import os
import random
import shutil
import sys
from collections.abc import Iterable, Sequence
from pathlib import Path

from orchestra.aio.rpc.contract import CallError
from orchestra.aio.rpc.services import stub
from orchestra.client import Client
from orchestra.pb import etcd_cluster_pb2 as cluster_pb
from orchestra.security.auth.tokens import JOIN_VARIABLE
from orchestra_agent.daemon.cleanup import remove_network, stop_leftovers
from scripts.chaos_scenarios.dialling import dial
from scripts.chaos_scenarios.network import Network
from scripts.chaos_scenarios.processes import Program

API = 7070
PEER = 7071
ETCD = 7072
# For everything that has to happen. A busy machine needs a dozen seconds to start a master.
READY_SECONDS = 120.0
STATUS_SECONDS = 5.0
POLL_SECONDS = 0.02
RETRY_SECONDS = 0.1
_CREDENTIALS = {
    "ORCHESTRA_CA_FILE": "ca.crt",
    "ORCHESTRA_CERT_FILE": "client.crt",
    "ORCHESTRA_KEY_FILE": "client.key",
}


class Cluster:
    """Programs by name: masters m1, m2, …; agents n1, n2, …."""

    def __init__(self, network: Network, folder: Path, agents: int, grace: str, rng: random.Random) -> None:
        self._network = network
        self._folder = folder
        self._rng = rng
        self._grace = grace
        self.masters: dict[str, Program] = {}
        self.agents: dict[str, Program] = {}
        self._for_masters = ""
        secret = os.urandom(16).hex()
        first = [f"m{number}" for number in (1, 2, 3)]
        self._initial = ",".join(f"{name}={network.address(name)}:{PEER}" for name in first)
        for name in first:
            self._master(name, ["--initial-cluster", self._initial, "--token", secret])
        for number in range(1, agents + 1):
            name = f"n{number}"
            words = ["agent", "--name", name, "--master", self.api(first), "--stop-pods"]
            words += ["--address", network.address(name), "--data-dir", str(folder / name)]
            words += ["--capacity", "cpu=4,memory=4Gi,pods=110", "--max-container-restart-period", "400ms"]
            self.agents[name] = self._program(name, words)

    def _master(self, name: str, how: Sequence[str]) -> Program:
        at = self._network.address(name)
        words = ["master", "--name", name, "--data-dir", str(self.data_dir(name))]
        words += ["--listen", f"{at}:{API}", "--peer-listen", f"{at}:{PEER}", "--etcd-listen", f"{at}:{ETCD}"]
        words += [*(["--node-eviction-grace", self._grace] if self._grace else []), *how]
        self.masters[name] = made = self._program(name, words)
        return made

    def _program(self, name: str, words: Sequence[str]) -> Program:
        return Program(name, words, self._network.namespace(name), self._folder / f"{name}.log")

    @property
    def programs(self) -> list[Program]:
        """All masters and agents."""
        return [*self.masters.values(), *self.agents.values()]

    @property
    def initial(self) -> str:
        """--initial-cluster of the first three."""
        return self._initial

    def data_dir(self, name: str) -> Path:
        """The data directory of a program."""
        return self._folder / name

    def api(self, names: Iterable[str] = ()) -> str:
        """The value of --server for some masters, by default for all."""
        return ",".join(f"{self._network.address(name)}:{API}" for name in names or self.masters)

    def peer(self, name: str) -> str:
        """The address of a master for its peers."""
        return f"{self._network.address(name)}:{PEER}"

    def etcd(self, name: str) -> str:
        """The address of a master's etcd API."""
        return f"{self._network.address(name)}:{ETCD}"

    async def start(self) -> None:
        """Starts all programs and waits for a leader. Raises: TimeoutError."""
        for name in (*_CREDENTIALS, JOIN_VARIABLE):
            os.environ.pop(name, None)
        await asyncio.gather(*(master.start() for master in self.masters.values()))
        folder = self._folder / "client"
        await self.retry_orchestra(
            "user", "create", "chaos", "--groups=system:masters", f"--certificate-dir={folder}", on="m1"
        )
        os.environ.update({name: str(folder / file) for name, file in _CREDENTIALS.items()})
        async with self.client() as client:
            os.environ[JOIN_VARIABLE] = (await client.create_join_token()).join_string
            self._for_masters = (await client.create_join_token(master=True)).join_string
        await asyncio.gather(*(agent.start() for agent in self.agents.values()))
        await self.leader()

    async def stop(self) -> None:
        """Stops the agents with their pods, then the masters."""
        for program in self.programs:
            program.thaw()
        await asyncio.gather(*(agent.terminate() for agent in self.agents.values()))
        for name in self.agents:
            await stop_leftovers(self.data_dir(name))
            self.lose_network(name)
        await asyncio.gather(*(master.kill() for master in self.masters.values()))

    def lose_network(self, agent: str) -> None:
        """Removes an agent's devices, routes and rules, as a reboot does."""
        with self._network.entered(agent):
            remove_network(self.data_dir(agent))

    async def lose_masters(self) -> None:
        """Kills all masters and deletes their data."""
        for name, master in self.masters.items():
            await master.kill()
            await asyncio.to_thread(shutil.rmtree, self.data_dir(name))

    async def restart(self) -> None:
        """Continues stopped programs and starts dead ones."""
        for program in self.programs:
            if program.stopped:
                program.thaw()
            await program.start()

    def forget(self, name: str) -> None:
        """Drops a master that has left the group."""
        del self.masters[name]

    async def join(self, name: str, *, learner: bool = False) -> Program:
        """Joins a master with an empty disk to the running group."""
        shutil.rmtree(self.data_dir(name), ignore_errors=True)
        others = [other for other in self.masters if other != name]
        how = ["--join", self.api(others), "--token", self._for_masters, *(["--learner"] if learner else [])]
        joining = self._master(name, how)
        await joining.start()
        return joining

    async def status(self, name: str) -> cluster_pb.StatusResponse | None:
        """The status of a master, None if it does not answer."""
        async with dial(self.etcd(name)) as channel:
            maintenance = stub(channel, cluster_pb.DESCRIPTOR.services_by_name["Maintenance"])
            try:
                return await maintenance.Status(cluster_pb.StatusRequest(), timeout=STATUS_SECONDS)
            except CallError:
                return None

    async def leader(self, *, among: Iterable[str] = (), seconds: float = READY_SECONDS) -> str:
        """Waits for a leader, and returns the one of the newest term. Raises: TimeoutError."""
        names = list(among or self.masters)
        async with asyncio.timeout(seconds):
            while True:
                answers = await asyncio.gather(*(self.status(name) for name in names if self._answers(name)))
                asked = [name for name in names if self._answers(name)]
                leading = [
                    (each.raftTerm, name)
                    for name, each in zip(asked, answers, strict=False)
                    if each is not None and each.leader and each.leader == each.header.member_id
                ]
                if leading:
                    return max(leading)[1]
                await asyncio.sleep(POLL_SECONDS)

    def _answers(self, name: str) -> bool:
        program = self.masters[name]
        return bool(program.pid) and not program.stopped

    async def follower(self) -> str:
        """A random follower."""
        leader = await self.leader()
        return self._rng.choice([name for name in self.masters if name != leader])

    def client(self, names: Iterable[str] = ()) -> Client:
        """A client of some masters, by default of all."""
        return Client(self.api(names), deadline_seconds=10.0)

    async def orchestra(self, *words: str, seconds: float = READY_SECONDS, on: str = "") -> str:
        """Runs `orchestra …` and returns its output. on: a master's machine. Raises: OSError when it fails."""
        process = await asyncio.create_subprocess_exec(
            *(("nsenter", f"--net={self._network.namespace(on)}") if on else ()),
            sys.executable,
            "-m",
            "orchestra.cli.main",
            *words,
            "--server",
            self.api([on] if on else ()),
            stdin=asyncio.subprocess.DEVNULL,
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.STDOUT,
        )
        try:
            async with asyncio.timeout(seconds):
                output, _ = await process.communicate()
        except TimeoutError:
            process.kill()
            raise
        if process.returncode:
            raise OSError(f"orchestra {' '.join(words)}: {output.decode(errors='replace').strip()}")
        return output.decode()

    async def retry_orchestra(self, *words: str, seconds: float = READY_SECONDS, on: str = "") -> str:
        """Runs `orchestra …` until it succeeds. Raises: OSError, the last one, after `seconds`."""
        loop = asyncio.get_running_loop()
        end = loop.time() + seconds
        while True:
            try:
                return await self.orchestra(*words, on=on)
            except OSError:
                if loop.time() > end:
                    raise
            await asyncio.sleep(RETRY_SECONDS)
