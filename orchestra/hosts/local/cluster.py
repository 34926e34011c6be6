"""A whole cluster on this machine: starts, restarts and stops a process for each master and agent.

The processes are `orchestra master` and `orchestra agent`, as on separate machines. Used by `orchestra up`,
the demo, the benchmarks and the tests.
"""

import asyncio
import os
import signal
import tempfile
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from types import TracebackType
from typing import Self

from orchestra.aio.backoff import Backoff
from orchestra.aio.supervisor import HEALTHY_SECONDS
from orchestra.base.errors import ApiError, OrchestraError
from orchestra.base.log import get_logger
from orchestra.base.system.portability import try_lock
from orchestra.hosts.local.addresses import (
    DEFAULT_PORT,
    ETCD_PORT,
    MASTERS_MAX,
    PEER_PORT,
    Block,
    api_addresses,
    balancer_address,
    free_port,
    reserve_for_masters,
)
from orchestra.hosts.local.process import LocalProcess, descendants
from orchestra.hosts.local.temporary import remove_temporary

__all__ = ["DEFAULT_PORT", "MASTERS_MAX", "LocalCluster", "LocalProcess", "descendants", "free_port"]

log = get_logger("up")

# Ports of the host for pods, disjoint for each agent, below the node ports and the kernel's ephemeral range.
FIRST_POD_PORT = 10_000
LAST_POD_PORT = 29_999
POD_PORTS_EACH_MAX = 1_000
# A master that fails this often within this time of its start, as on a damaged log, is not restarted.
MASTER_TRIES = 3
MASTER_TRY_SECONDS = 30.0
STOP_SECONDS = 15.0
LEADER_SECONDS = 30.0
# Back-off of restarts, the first and the longest. An agent restarts as late as a machine that boots.
MASTER_RESTART_MS = (50, 5_000)
AGENT_RESTART_MS = (5_000, 30_000)
_BALANCER = "orchestra.cli.verbs.up_balancer"


class LocalCluster:
    """Starts, watches and stops the processes. An async context manager: leaving it stops everything.

    data_dir None: a temporary folder, removed at the end. port: of the first master's API on 127.0.0.1; the
    others follow. If it is 0, or in use without exact_port, free ports (for several masters: free addresses)
    are chosen. store: etcd://…, an external etcd cluster as the store. etcd: masters serve etcd's API too.
    keep: restart processes that end by themselves. balanced: several masters get a load balancer, whose port
    is the cluster's address.
    """

    def __init__(
        self,
        agents: int = 3,
        *,
        masters: int = 1,
        data_dir: Path | None = None,
        port: int = DEFAULT_PORT,
        exact_port: bool = False,
        capacity: str = "",
        runtime: str = "auto",
        master_flags: Sequence[str] = (),
        agent_flags: Sequence[str] = (),
        store: str = "",
        etcd: bool = False,
        keep: bool = True,
        keeps_volumes: bool = False,
        balanced: bool = False,
        verbosity: int = 0,
        report: Callable[[str], None] | None = None,
    ) -> None:
        self._agent_count = agents
        self._master_count = masters
        self._given_dir = data_dir
        self._wanted_port = port
        self._exact_port = exact_port
        self._capacity = capacity
        self._runtime = runtime
        self._master_flags = master_flags
        self._agent_flags = agent_flags
        self._store = store
        self._etcd = etcd
        self._keep = keep
        self._keeps_volumes = keeps_volumes
        self._balanced = balanced
        self._verbosity = verbosity
        self._report = report or log.info
        self._block: Block | None = None
        self.data_dir = Path()
        # The API addresses of all masters, as --server takes them, and by name.
        self.server = ""
        self.servers: dict[str, str] = {}
        self._lock = -1
        # Set when so many masters have failed to start that no majority is left.
        self.failed = asyncio.Event()
        self._given_up: set[str] = set()
        self.masters: dict[str, LocalProcess] = {}
        self.agents: dict[str, LocalProcess] = {}
        self.balancer: LocalProcess | None = None

    async def __aenter__(self) -> Self:
        try:
            await self.start()
        except BaseException:
            await self.stop()
            raise
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self.stop()

    async def start(self) -> None:
        """Starts all processes. Does not wait until they are ready."""
        if self._given_dir is None:
            self.data_dir = Path(tempfile.mkdtemp(prefix="orchestra-up-"))
        else:
            self.data_dir = self._given_dir.absolute()
            self._lock_data_dir()
        count = self._master_count
        self._block = reserve_for_masters(self.data_dir, count)
        self.servers = api_addresses(self._block, count, self._wanted_port, exact=self._exact_port)
        self.server = ",".join(self.servers.values())
        if self._balanced and count > 1:
            addresses = list(self.servers.values())
            front = balancer_address(self._block, addresses)
            self._master_flags = [*self._master_flags, f"--cluster-address={front}"]
            log_path = self.data_dir / "balancer.log"
            self.balancer = LocalProcess(
                "balancer", [front, *addresses], log_path, MASTER_RESTART_MS, _BALANCER
            )
            await self._run(self.balancer)
        for name in self.servers:
            await self._run(self._master(name))
        for number in range(1, self._agent_count + 1):
            await self._run(self._agent(number))

    def members(self) -> list[LocalProcess]:
        """The masters, the agents, and the load balancer if there is one."""
        return [*self.masters.values(), *self.agents.values(), *filter(None, [self.balancer])]

    @property
    def master(self) -> LocalProcess | None:
        """The first master."""
        return next(iter(self.masters.values()), None)

    def _master(self, name: str, *, join: bool = False) -> LocalProcess:
        """A master's process, not started yet."""
        assert self._block is not None
        own = self._block.master_address(int(name.removeprefix("m")))
        words = ["master", "--name", name, "--listen", self.servers[name], "--with-parent"]
        words += ["--data-dir", str(self.data_dir / name)]
        if self._store:
            words += ["--store", self._store]
        if join:
            others = [server for other, server in self.servers.items() if other != name]
            words += ["--peer-listen", f"{own}:{PEER_PORT}", "--join", ",".join(others)]
        elif self._master_count > 1 and not self._store:
            peers = [
                f"m{number}={self._block.master_address(number)}:{PEER_PORT}"
                for number in range(1, self._master_count + 1)
            ]
            words += ["--initial-cluster", ",".join(peers), "--initial-cluster-token", str(self.data_dir)]
        if self._etcd:
            words += ["--etcd-listen", f"{own}:{ETCD_PORT}"]
        if self._verbosity:
            words += ["-v", str(self._verbosity)]
        words += self._master_flags
        made = LocalProcess(name, words, self.data_dir / f"{name}.log", MASTER_RESTART_MS)
        self.masters[name] = made
        return made

    async def join_master(self, name: str) -> LocalProcess:
        """Starts a master, such as `m4`, that joins the cluster. Restarts it if it exists."""
        assert self._block is not None
        before = self.masters.get(name)
        if before is not None:
            await self._end(before)
        number = int(name.removeprefix("m"))
        self.servers.setdefault(name, f"{self._block.master_address(number)}:{DEFAULT_PORT}")
        joining = self._master(name, join=True)
        await self._run(joining)
        return joining

    def etcd_address(self, name: str) -> str:
        """The address of a master's etcd API."""
        assert self._block is not None
        return f"{self._block.master_address(int(name.removeprefix('m')))}:{ETCD_PORT}"

    async def leader(self, *, but: str = "") -> LocalProcess:
        """Waits until a master leads, other than `but`; returns it.

        Raises: OrchestraError after LEADER_SECONDS.
        """
        from orchestra.client import Client, Credentials

        backoff = Backoff(5, 50)
        async with Client(self.server, credentials=Credentials()) as client:
            try:
                async with asyncio.timeout(LEADER_SECONDS):
                    while True:
                        try:
                            name = (await client.status(timeout=1.0)).leader
                        except ApiError as error:
                            log.debug("no leader yet", why=error)
                        else:
                            if name in self.masters and name != but:
                                return self.masters[name]
                        await asyncio.sleep(backoff.next_ms() / 1000)
            except TimeoutError:
                raise OrchestraError(f"no master leads after {LEADER_SECONDS:g} s") from None

    def _lock_data_dir(self) -> None:
        """Locks the directory: a second cluster in it would stop the first one's pods."""
        try:
            self.data_dir.mkdir(parents=True, exist_ok=True)
            self._lock = os.open(self.data_dir / "lock", os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
            if not try_lock(self._lock):
                raise OrchestraError(f"{self.data_dir}: in use by another `orchestra up`")
        except OSError as error:
            raise OrchestraError(
                f"{self.data_dir}: cannot be used as data directory ({error.strerror})"
            ) from error

    def _agent(self, number: int) -> LocalProcess:
        assert self._block is not None
        name = f"n{number}"
        each = min(POD_PORTS_EACH_MAX, (LAST_POD_PORT - FIRST_POD_PORT + 1) // self._agent_count)
        first = FIRST_POD_PORT + (number - 1) * each
        member = LocalProcess(
            name,
            ["agent", "--name", name, "--master", self.server, "--data-dir", str(self.data_dir / name),
             "--address", self._block.address(number), "--runtime", self._runtime,
             "--port-range", f"{first}-{first + each - 1}", "--with-parent", "--stop-pods",
             *(["--capacity", self._capacity] if self._capacity else []),
             *(["-v", str(self._verbosity)] if self._verbosity else []), *self._agent_flags],
            self.data_dir / f"{name}.log",
            AGENT_RESTART_MS,
        )  # fmt: skip
        self.agents[name] = member
        return member

    def address(self, agent: str) -> str:
        """The node address of an agent."""
        assert self._block is not None
        return self._block.address(int(agent.removeprefix("n")))

    async def _run(self, member: LocalProcess) -> None:
        await member.spawn()
        self._start_watching(member)

    def _start_watching(self, member: LocalProcess) -> None:
        member.watcher = asyncio.create_task(self._watch(member), name=f"up/{member.name}")

    async def _watch(self, member: LocalProcess) -> None:
        low, high = member.restart_ms or (1, 1)
        backoff = Backoff(low, high)
        failures = 0
        while True:
            assert member.process is not None
            code = await member.process.wait()
            member.close_stdin()
            if member.stopping:
                return
            how = f"was killed by signal {-code}" if code < 0 else f"exited with code {code}"
            log_tail = f"; its log ends with:\n{member.log_tail()}" if code > 0 else ""
            self._report(f"{member.name} {how}{log_tail}")
            uptime = time.monotonic() - member.started_at
            failures = failures + 1 if code > 0 and uptime < MASTER_TRY_SECONDS else 0
            if uptime > HEALTHY_SECONDS:
                backoff.reset()
            if member.name in self.masters and failures >= MASTER_TRIES:
                self._give_up(member.name)
                return
            if not self._keep or member.restart_ms is None:
                return
            member.started.clear()
            if not await self._restart(member, backoff):
                return
            member.restarts += 1
            self._report(f"{member.name} restarted")

    def _give_up(self, name: str) -> None:
        """Stops restarting a master. The cluster fails if no majority is left."""
        self._given_up.add(name)
        left = len(self.masters) - len(self._given_up)
        if left <= (0 if self._store else len(self.masters) // 2):
            self.failed.set()
        else:
            self._report(f"{name} does not start: the cluster runs without it")

    def start_error(self) -> OrchestraError:
        """The error to report once `failed` is set."""
        if len(self.masters) == 1:
            return OrchestraError("the master does not start: see the error above")
        return OrchestraError("too few masters start for a majority: see the errors above")

    async def _restart(self, member: LocalProcess, backoff: Backoff) -> bool:
        """Starts a process again, and retries until that works. False: the cluster stops meanwhile."""
        while True:
            await asyncio.sleep(backoff.next_ms() / 1000)
            if member.stopping:
                return False
            try:
                await member.spawn()
                return True
            except OSError as error:
                # The machine may be short of processes, memory or file descriptors.
                self._report(f"{member.name} cannot be restarted yet: {error}")

    def kill(self, member: LocalProcess) -> None:
        """Kills the process with SIGKILL."""
        if member.pid:
            os.kill(member.pid, signal.SIGKILL)

    def kill_machine(self, member: LocalProcess) -> None:
        """Kills the process and all its child processes with SIGKILL, as a power failure would."""
        for pid in self._processes_of(member):
            try:
                os.kill(pid, signal.SIGKILL)
            except ProcessLookupError:
                continue

    def pids(self) -> list[int]:
        """The ids of all processes of the cluster, with those of pods."""
        return [pid for member in self.members() for pid in self._processes_of(member)]

    def _processes_of(self, member: LocalProcess) -> list[int]:
        """A process and its descendants. An ordinary user's spawner is no child of its agent."""
        from orchestra_agent.runtime.launcher import SpawnerFiles
        from orchestra_agent.runtime.spawner.linux.process_tags import spawners

        roots = [member.pid] if member.pid else []
        files = SpawnerFiles(self.data_dir / member.name)
        if roots and os.geteuid() and files.tag.exists():
            roots += spawners(files.node_tag())
        return list(dict.fromkeys(pid for root in roots for pid in (root, *descendants(root))))

    async def restart(self, member: LocalProcess) -> None:
        """Starts a process that has ended and is not restarted automatically."""
        if member.watcher is not None:
            await member.watcher
        member.restarts += 1
        await self._run(member)

    async def stop(self) -> None:
        """Stops the agents, which stop their pods, and then the masters. It kills after STOP_SECONDS."""
        await asyncio.gather(*(self._end(agent) for agent in self.agents.values()))
        others = filter(None, [*self.masters.values(), self.balancer])
        await asyncio.gather(*map(self._end, others))
        await self._clear_leftovers()
        if self._block is not None:
            self._block.lock.close()
            self._block = None
        if self._lock >= 0:
            os.close(self._lock)
            self._lock = -1
        if self._given_dir is None and self.data_dir != Path():
            why = await asyncio.to_thread(remove_temporary, self.data_dir, self._keeps_volumes)
            if why:
                self._report(why)

    async def _clear_leftovers(self) -> None:
        """Stops pods of agents that were killed and not restarted."""
        from orchestra_agent.daemon.cleanup import stop_leftovers

        for agent in self.agents.values():
            stopped = await stop_leftovers(self.data_dir / agent.name)
            if stopped:
                log.info("stopped pods of a killed agent", agent=agent.name, processes=stopped)

    async def _end(self, member: LocalProcess) -> None:
        member.stopping = True
        process = member.process
        if process is not None and process.returncode is None:
            process.terminate()
            try:
                await asyncio.wait_for(process.wait(), STOP_SECONDS)
            except TimeoutError:
                self._report(f"{member.name} did not stop in {STOP_SECONDS:g} s: killed")
                process.kill()
                await process.wait()
        if member.watcher is not None:
            member.watcher.cancel()
            await asyncio.wait([member.watcher])
        member.close_stdin()
