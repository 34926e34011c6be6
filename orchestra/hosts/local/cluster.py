"""Runs a whole cluster on this machine: starts, restarts and stops a process for each master and agent.

The masters are named m1, m2, ..., and the agents n1, n2, .... A "member" is any of these processes, or the
masters' load balancer.

To imitate separate machines, each master and agent gets its own loopback address from an `AddressBlock`. By
default, however, the masters serve the Kubernetes API on 127.0.0.1, each on its own port.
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
from orchestra.aio.waiting import clean_up_within, spawn
from orchestra.base.errors import ApiError, OrchestraError
from orchestra.base.log import get_logger
from orchestra.base.system import private_paths
from orchestra.base.system.portability import try_lock
from orchestra.hosts.local.addresses import (
    DEFAULT_PORT,
    ETCD_PORT,
    PEER_PORT,
    AddressBlock,
    api_addresses,
    balancer_address,
    reserve_for_masters,
)
from orchestra.hosts.local.process import LocalProcess, descendants
from orchestra.hosts.local.records import LOCK_FILE
from orchestra.hosts.local.temporary import TEMPORARY_PREFIX, remove_temporary

log = get_logger("up")

# An agent that cannot give pods their own IP addresses runs them on the machine's network, and assigns them
# ports from this range. Each agent gets a separate part. It lies below the NodePorts and ephemeral ports.
FIRST_POD_PORT = 10_000
LAST_POD_PORT = 29_999
POD_PORTS_PER_AGENT_MAX = 1_000
# A master is not restarted any more after this many failures in a row, each within EARLY_FAILURE_SECONDS of
# its start. That happens with a corrupt write-ahead log, for example.
MASTER_FAILURES_MAX = 3
EARLY_FAILURE_SECONDS = 30.0
# How long a process gets to exit after SIGTERM, before it is killed.
STOP_SECONDS = 22.0
# How long `leader` waits for an election.
LEADER_SECONDS = 30.0
# The first and the longest delay before a restart. An agent's is long, to imitate the reboot of a node.
MASTER_RESTART_MS = (50, 5_000)
AGENT_RESTART_MS = (5_000, 30_000)
# The exit code of a command whose flags are invalid. A restart would not help.
_USAGE_EXIT_CODE = 2
# The module that runs the load balancer in front of several masters.
_BALANCER_MODULE = "orchestra.cli.verbs.up_balancer"


class LocalCluster:
    """Starts, watches and stops a cluster's processes. As an async context manager, it stops them on exit.

    Args:
        agents, masters: How many of each to run.
        data_dir: The folder for all data and logs. With None, a temporary one is used, and removed
            at the end.
        port: The first master's API port on 127.0.0.1. The other masters get the following ports. If it is 0
            or in use, free ports or the masters' own loopback addresses are used instead.
        exact_port: Whether a port that is in use is an error instead.
        capacity, runtime: The values of the agents' flags --capacity (the node's resources) and --runtime
            (how pods are isolated).
        master_flags, agent_flags: Further command-line arguments for each master and each agent.
        store: The etcd:// URL of an external etcd cluster. Without it, the masters store the data themselves.
        etcd: Whether the masters also serve an etcd-compatible API.
        keep: Whether to keep the processes running, by restarting each one that exits.
        keeps_volumes: Whether a temporary data directory is left in place if persistent volumes have data.
        balanced: Whether several masters get a load balancer, which then is the cluster's public address.
        own_ports: Whether the agents after the first run their hostNetwork pods in a network namespace each,
            where the machine allows it. Otherwise these pods share the machine's ports.
        verbosity: The log level of the processes (-v).
        report: Receives messages for the user, such as about a crash. By default they are logged.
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
        own_ports: bool = False,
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
        self._auto_restart = keep
        self._keeps_volumes = keeps_volumes
        self._balanced = balanced
        self._own_ports = own_ports
        self._verbosity = verbosity
        self._report = report or log.info
        # The reserved loopback addresses, between `start` and `stop`.
        self._block: AddressBlock | None = None
        # `start` sets the actual data directory.
        self.data_dir = Path()
        # The API addresses of all masters, separated by commas, as --server takes them.
        self.server = ""
        # The same addresses, by the master's name.
        self.servers: dict[str, str] = {}
        # The file descriptor that locks the data directory, or -1.
        self._lock = -1
        # This event is set when so many masters have failed to start that no majority is left, or when an
        # agent rejects its flags.
        self.failed = asyncio.Event()
        # The names of the masters that are not restarted any more.
        self._given_up: set[str] = set()
        # The name of an agent that has rejected its flags at its first start, or "".
        self._misconfigured_agent = ""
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
            self.data_dir = Path(tempfile.mkdtemp(prefix=TEMPORARY_PREFIX))
        else:
            self.data_dir = self._given_dir.absolute()
        self._lock_data_dir()
        self._block, self.servers = self._reserve_addresses()
        self.server = ",".join(self.servers.values())
        if self._balanced and self._master_count > 1:
            addresses = list(self.servers.values())
            front_address = balancer_address(self._block, addresses)
            self._master_flags = [*self._master_flags, f"--cluster-address={front_address}"]
            log_path = self.data_dir / "balancer.log"
            self.balancer = LocalProcess(
                "balancer", [front_address, *addresses], log_path, MASTER_RESTART_MS, _BALANCER_MODULE
            )
            await self._start_member(self.balancer)
        for name in self.servers:
            await self._start_member(self._create_master(name))
        for number in range(1, self._agent_count + 1):
            await self._start_member(self._create_agent(number))

    def _reserve_addresses(self) -> tuple[AddressBlock, dict[str, str]]:
        """Returns the cluster's block, and the API address of each master."""
        count = self._master_count
        block = reserve_for_masters(self.data_dir, masters=count)
        return block, api_addresses(block, count, self._wanted_port, exact=self._exact_port)

    def members(self) -> list[LocalProcess]:
        """The masters, the agents, and the load balancer if there is one."""
        return [*self.masters.values(), *self.agents.values(), *filter(None, [self.balancer])]

    @property
    def is_temporary(self) -> bool:
        """Whether the cluster creates its own data directory, and removes it at the end."""
        return self._given_dir is None

    @property
    def master(self) -> LocalProcess | None:
        """The first master."""
        return next(iter(self.masters.values()), None)

    def _create_master(self, name: str, *, join: bool = False) -> LocalProcess:
        """Creates and registers a master's process, without starting it.

        With `join`, the master joins the running cluster instead of being listed in --initial-cluster.
        """
        assert self._block is not None
        peer_host = self._block.master_address(int(name.removeprefix("m")))
        # --with-parent makes a process exit when its standard input closes, and so when this process exits.
        arguments = ["master", "--name", name, "--listen", self.servers[name], "--with-parent"]
        arguments += ["--data-dir", str(self.data_dir / name)]
        if self._store:
            arguments += ["--store", self._store]
        if join:
            others = [server for other, server in self.servers.items() if other != name]
            arguments += ["--peer-listen", f"{peer_host}:{PEER_PORT}", "--join", ",".join(others)]
        elif self._master_count > 1 and not self._store:
            peers = [
                f"m{number}={self._block.master_address(number)}:{PEER_PORT}"
                for number in range(1, self._master_count + 1)
            ]
            arguments += ["--initial-cluster", ",".join(peers), "--initial-cluster-token", str(self.data_dir)]
        if self._etcd:
            arguments += ["--etcd-listen", f"{peer_host}:{ETCD_PORT}"]
        if self._verbosity:
            arguments += ["-v", str(self._verbosity)]
        arguments += self._master_flags
        member = LocalProcess(name, arguments, self.data_dir / f"{name}.log", MASTER_RESTART_MS)
        self.masters[name] = member
        return member

    async def join_master(self, name: str) -> LocalProcess:
        """Starts a master, such as `m4`, that joins the cluster. Restarts it if it exists."""
        assert self._block is not None
        before = self.masters.get(name)
        if before is not None:
            await self._stop_member(before)
        number = int(name.removeprefix("m"))
        self.servers.setdefault(name, f"{self._block.master_address(number)}:{DEFAULT_PORT}")
        joining = self._create_master(name, join=True)
        await self._start_member(joining)
        return joining

    def etcd_address(self, name: str) -> str:
        """The address of a master's etcd API."""
        assert self._block is not None
        return f"{self._block.master_address(int(name.removeprefix('m')))}:{ETCD_PORT}"

    async def leader(self, *, but: str = "") -> LocalProcess:
        """Waits until the masters have elected a leader not named `but`, and returns it.

        Raises: OrchestraError after LEADER_SECONDS.
        """
        from orchestra.client import Client, Credentials

        backoff = Backoff(initial_ms=5, limit_ms=50)
        # A master needs no credentials from a process that runs on the same machine as the same Unix user.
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
        """Locks the data directory, because a second cluster in it would stop the first one's pods."""
        try:
            self.data_dir.mkdir(parents=True, exist_ok=True)
            private_paths.record(self.data_dir)
            self._lock = os.open(self.data_dir / LOCK_FILE, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
            if not try_lock(self._lock):
                raise OrchestraError(f"{self.data_dir}: in use by another `orchestra up`")
        except OSError as error:
            raise OrchestraError(
                f"{self.data_dir}: cannot be used as data directory ({error.strerror})"
            ) from error

    def _create_agent(self, number: int) -> LocalProcess:
        """Creates and registers an agent's process, without starting it."""
        assert self._block is not None
        name = f"n{number}"
        port_count = min(POD_PORTS_PER_AGENT_MAX, (LAST_POD_PORT - FIRST_POD_PORT + 1) // self._agent_count)
        first_port = FIRST_POD_PORT + (number - 1) * port_count
        arguments = [
            "agent",
            "--name",
            name,
            "--master",
            self.server,
            "--data-dir",
            str(self.data_dir / name),
        ]
        arguments += ["--address", self._block.address(number), "--runtime", self._runtime]
        arguments += ["--port-range", f"{first_port}-{first_port + port_count - 1}"]
        # With --stop-pods, an agent stops its pods when it stops itself.
        arguments += ["--with-parent", "--stop-pods"]
        if self._own_ports and number > 1:
            arguments.append("--host-network=namespace")
        if self._capacity:
            arguments += ["--capacity", self._capacity]
        if self._verbosity:
            arguments += ["-v", str(self._verbosity)]
        arguments += self._agent_flags
        member = LocalProcess(name, arguments, self.data_dir / f"{name}.log", AGENT_RESTART_MS)
        self.agents[name] = member
        return member

    def address(self, agent: str) -> str:
        """Returns the node address of the agent with this name."""
        assert self._block is not None
        return self._block.address(int(agent.removeprefix("n")))

    async def _start_member(self, member: LocalProcess) -> None:
        await member.spawn()
        member.watcher = spawn(self._watch(member), f"up/{member.name}", on_failure=self.failed.set)

    async def _watch(self, member: LocalProcess) -> None:
        """Reports each exit of a process, and restarts it with a backoff, until the cluster stops."""
        low, high = member.restart_ms or (1, 1)
        backoff = Backoff(low, high)
        # The number of consecutive runs that have ended with an error soon after their start.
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
            failures = failures + 1 if code > 0 and uptime < EARLY_FAILURE_SECONDS else 0
            # After a run of more than HEALTHY_SECONDS, the next restart has the shortest delay again.
            if uptime > HEALTHY_SECONDS:
                backoff.reset()
            if member.name in self.masters and failures >= MASTER_FAILURES_MAX:
                self._give_up(member.name)
                return
            if not self._auto_restart or member.restart_ms is None:
                return
            if member.name in self.agents and code == _USAGE_EXIT_CODE and not member.restarts:
                self._misconfigured_agent = member.name
                self.failed.set()
                return
            # `spawn` sets the event again, so that other tasks can wait for the restart.
            member.started.clear()
            if not await self._restart(member, backoff):
                return
            member.restarts += 1
            self._report(f"{member.name} restarted")

    def _give_up(self, name: str) -> None:
        """Stops restarting a master. The cluster fails if no majority is left."""
        self._given_up.add(name)
        remaining = len(self.masters) - len(self._given_up)
        # With an external store, the masters need no majority.
        needed = 1 if self._store else len(self.masters) // 2 + 1
        if remaining < needed:
            self.failed.set()
        else:
            self._report(f"{name} does not start: the cluster runs without it")

    def start_error(self) -> OrchestraError:
        """Returns the error to report once `failed` is set."""
        if self._misconfigured_agent:
            return OrchestraError(
                f"the agent {self._misconfigured_agent} does not start: see the error above"
            )
        if len(self.masters) == 1:
            return OrchestraError("the master does not start: see the error above")
        return OrchestraError("too few masters start for a majority: see the errors above")

    async def _restart(self, member: LocalProcess, backoff: Backoff) -> bool:
        """Starts a process again, and retries until that works. Returns False if it is stopped meanwhile."""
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
        """Kills the process and all its descendants with SIGKILL, as a power failure would."""
        for pid in self._processes_of(member):
            try:
                os.kill(pid, signal.SIGKILL)
            except ProcessLookupError:
                continue

    def pids(self) -> list[int]:
        """Returns the ids of all processes of the cluster, including those of pods."""
        return [pid for member in self.members() for pid in self._processes_of(member)]

    def _processes_of(self, member: LocalProcess) -> list[int]:
        """Returns the ids of a member's process and of its descendants.

        When not run as root, the spawner forks and its first process exits, so it is no descendant of the
        agent. Nor is it one of a restarted agent. So it is found in /proc by the node's tag.
        """
        from orchestra_agent.runtime.launcher import SpawnerFiles
        from orchestra_agent.runtime.spawner.linux.process_tags import netds, spawners

        roots = [member.pid] if member.pid else []
        files = SpawnerFiles(self.data_dir / member.name)
        if roots and (os.geteuid() or member.restarts) and files.tag.exists():
            roots += spawners(files.node_tag()) + netds(files.node_tag())
        return list(dict.fromkeys(pid for root in roots for pid in (root, *descendants(root))))

    async def restart(self, member: LocalProcess) -> None:
        """Starts a process that has exited, in a cluster that does not restart it automatically."""
        if member.watcher is not None:
            await member.watcher
        member.restarts += 1
        await self._start_member(member)

    async def stop(self) -> None:
        """Stops the agents, which stop their pods, then stops the masters, and frees all resources."""
        await asyncio.gather(*(self._stop_member(agent) for agent in self.agents.values()))
        others = filter(None, [*self.masters.values(), self.balancer])
        await asyncio.gather(*map(self._stop_member, others))
        await self._stop_orphaned_pods()
        if self._block is not None:
            self._block.lock.close()
            self._block = None
        if self._lock >= 0:
            os.close(self._lock)
            self._lock = -1
        if self._given_dir is None and self.data_dir != Path():
            message = await asyncio.to_thread(remove_temporary, self.data_dir, self._keeps_volumes)
            if message:
                self._report(message)

    async def _stop_orphaned_pods(self) -> None:
        """Stops the pods of agents that were killed and not restarted."""
        from orchestra_agent.daemon.cleanup import stop_leftovers

        for agent in self.agents.values():
            stopped = await stop_leftovers(self.data_dir / agent.name)
            if stopped:
                log.info("stopped pods of a killed agent", agent=agent.name, processes=stopped)

    async def _stop_member(self, member: LocalProcess) -> None:
        """Stops a process permanently: with SIGTERM, and with SIGKILL after STOP_SECONDS."""
        member.stopping = True
        process = member.process
        if process is not None and process.returncode is None:
            process.terminate()
            try:
                await clean_up_within(STOP_SECONDS, process.wait())
            except TimeoutError:
                self._report(f"{member.name} did not stop in {STOP_SECONDS:g} s: killed")
                process.kill()
                await process.wait()
        if member.watcher is not None:
            member.watcher.cancel()
            await asyncio.wait([member.watcher])
        member.close_stdin()
