"""The life of one test cluster. Everything here runs on the cluster's own event loop."""

import asyncio
import contextlib
import os
import re
import socket
import tempfile
import time
from collections.abc import Sequence
from dataclasses import dataclass
from ipaddress import ip_network
from pathlib import Path
from typing import Final

from orchestra.aio.waiting import first_of
from orchestra.base.addresses import host_and_port
from orchestra.base.errors import ApiError, DeadlineExceeded, Unavailable
from orchestra.client import Client, Credentials
from orchestra.client.waiting.watches import watch_objects_until
from orchestra.hosts.local.addresses import MASTERS_MAX
from orchestra.images.cache.registry_settings import registries_file
from orchestra.objects.kinds import NODE, POD
from orchestra.objects.pods.network import NO_RANGE, POD_NETWORK
from orchestra.objects.pods.readiness import is_ready
from orchestra.objects.selectors import selector_from_map
from orchestra.pb import core
from orchestra.pb.faults_v1_pb2 import FaultSpec
from orchestra.testing import access, services
from orchestra.testing.cleaner import FOLDER_PREFIX, FOLDER_VARIABLE, Cleaner, Settings
from orchestra.testing.errors import ClusterError, FaultError
from orchestra.testing.faults import ActiveFault, Faults, Variant
from orchestra.testing.machines import switch
from orchestra.testing.machines.daemons import Daemons
from orchestra.testing.machines.machine import Machine
from orchestra.testing.probes import RunningProbe
from orchestra.testing.relays import Relays, Way, Ways
from orchestra_agent.runtime.spawner.linux import syscalls

# How long the cluster may take to start, to elect a leader, or to recover from a fault, on a busy host.
_READY_SECONDS: Final = 120.0
_POLL_SECONDS: Final = 0.02
# The timeout of a status request, which a frozen master would never answer.
_STATUS_SECONDS: Final = 2.0


@dataclass(frozen=True)
class Options:
    """The arguments of `Cluster`."""

    nodes: int
    masters: int
    data_dir: Path | None
    internet: bool
    master_flags: Sequence[str]
    agent_flags: Sequence[str]


def _is_usable(node: core.Node) -> bool:
    """Whether a node is Ready, and has set up its pod network if it can."""
    conditions = [each for each in node.status.conditions if each.type == POD_NETWORK]
    return is_ready(node) and bool(conditions) and NO_RANGE not in conditions[0].message


class RunningCluster:
    """`start` sets the attributes that have no value before. `stop` is needed after a failed start too."""

    folder: Path
    cleaner: Cleaner
    daemons: Daemons
    faults: Faults
    server: str
    credentials: Credentials
    client: Client
    environment: dict[str, str]

    def __init__(self, options: Options) -> None:
        self._options = options
        self._resources = contextlib.AsyncExitStack()
        self._relays = Relays()
        self._addresses: dict[tuple[str, int], str] = {}
        self._started_at = time.monotonic()
        self._crashed = asyncio.Event()
        self.why_shared = switch.why_unavailable()
        self.switch: switch.Switch | None = None
        self.probes: list[RunningProbe] = []
        # What has happened, for the report of a failed test.
        self.timeline: list[str] = []
        self.had_faults = False
        # The images that `load_image` has stored on the masters, by their qualified names.
        self.pushed_images: set[str] = set()

    def _note(self, text: str) -> None:
        self.timeline.append(f"{time.monotonic() - self._started_at:6.1f} s  {text}")

    def _note_crash(self, text: str) -> None:
        self._note(text)
        self._crashed.set()

    async def start(self) -> None:
        """Returns when all nodes are ready. Raises: ClusterError."""
        try:
            async with asyncio.timeout(_READY_SECONDS):
                await first_of(self._start(), self._crashed.wait())
        except TimeoutError:
            logs = (f"{each.name}: {each.log_tail()}" for each in self.daemons.members())
            raise ClusterError(
                "\n".join([f"the cluster is not ready after {_READY_SECONDS:g} s", *logs])
            ) from None
        except OSError as error:
            raise ClusterError(f"the cluster does not start: {error}") from error
        if self._crashed.is_set():
            raise ClusterError(f"the cluster does not start: {self.timeline[0].partition(' s  ')[2]}")
        self._note("the cluster is ready")

    async def _start(self) -> None:
        options = self._options
        if not self.why_shared:
            self.switch = switch.Switch()
            self._resources.callback(self.switch.close)
        registries = await self._start_cleaner()
        no_proxy = ",".join(
            filter(None, [os.environ.get("no_proxy") or os.environ.get("NO_PROXY"), switch.GATEWAY])
        )
        self.daemons = Daemons(
            nodes=options.nodes,
            masters=options.masters,
            data_dir=self.folder,
            master_flags=options.master_flags,
            agent_flags=[f"--registries={registries}", *options.agent_flags],
            variables={FOLDER_VARIABLE: str(self.folder), "no_proxy": no_proxy, "NO_PROXY": no_proxy},
            switch=self.switch,
            report=self._note_crash,
        )
        self._resources.push_async_callback(self.daemons.stop)
        self.faults = Faults(self.daemons, self.switch, self.why_shared)
        self._resources.callback(self.faults.close)
        self._resources.push_async_callback(self._relays.close)
        await self.daemons.start()
        await self._connect()
        await self._wait_for_nodes(list(self.daemons.agents))
        nodes = (await self.client.list(NODE)).items
        self.faults.pod_ranges = {
            each.metadata.name: [*map(ip_network, each.spec.podCIDRs)] for each in nodes
        }

    async def _start_cleaner(self) -> Path:
        """Creates the folder and the gateway's sockets. Returns the path of the agents' registries.yaml."""
        options = self._options
        if options.data_dir is None:
            self.folder = Path(tempfile.gettempdir(), f"{FOLDER_PREFIX}{os.urandom(8).hex()}").resolve()
        else:
            self.folder = options.data_dir.resolve()
            self.folder.mkdir(mode=0o700, parents=True, exist_ok=True)
            if any(self.folder.iterdir()):
                raise ClusterError(f"{self.folder} is not empty: give a test cluster a new folder")
        secret = os.urandom(16).hex()
        with contextlib.ExitStack() as inherited:
            test_process = syscalls.pidfd_open(os.getpid())
            inherited.callback(os.close, test_process)
            outbound = dns = -1
            with self.switch.network() if self.switch else contextlib.nullcontext():
                host = switch.GATEWAY if self.switch else "127.0.0.1"
                cache = inherited.enter_context(socket.create_server((host, 0)))
                cache_port = cache.getsockname()[1]
                if self.switch is not None:
                    listener = inherited.enter_context(socket.create_server((host, 0), backlog=1024))
                    self.switch.redirect_outbound(listener.getsockname()[1], spared_port=cache_port)
                    datagrams = inherited.enter_context(socket.socket(type=socket.SOCK_DGRAM))
                    datagrams.bind((host, 53))
                    outbound = listener.fileno()
                    dns = datagrams.fileno()
            settings = Settings(
                str(self.folder), options.data_dir is not None, secret, options.internet,
                test_process, cache.fileno(), outbound, dns,
            )  # fmt: skip
            self.cleaner = await Cleaner.start(settings)
            self._resources.push_async_callback(_clean_up, self.cleaner)
        self.folder.mkdir(mode=0o700, exist_ok=True)
        registries = self.folder / "registries.yaml"
        access.write_secret(registries, registries_file(f"{host}:{cache_port}", secret))
        return registries

    async def _connect(self) -> None:
        self.credentials = await self.daemons.bootstrap()
        if self.switch is not None:
            self.server = rest_address = self._relays.listen(self._ways_to_masters, tries_all=True)
        else:
            self.server = self.daemons.server
            rest_address = self.daemons.balancer.arguments[0] if self.daemons.balancer else self.server
        self.environment = access.write_files(self.folder, self.server, rest_address, self.credentials)
        self.client = Client(self.server, credentials=self.credentials)
        self._resources.push_async_callback(self.client.close)

    def _ways_to_masters(self) -> list[Way]:
        assert self.switch is not None
        servers = self.daemons.servers
        return [
            Way(each.name, self.switch.open_socket, host_and_port(servers[each.name]))
            for each in self.faults.by_health(list(self.daemons.masters))
        ]

    async def _wait_for_nodes(self, names: Sequence[str]) -> None:
        if names:
            await watch_objects_until(
                self.client, NODE, "",
                lambda nodes: {each.metadata.name for each in nodes.values() if _is_usable(each)} >= {*names},
                seconds=None,
            )  # fmt: skip

    async def stop(self) -> None:
        """Removes the cluster. Raises: ClusterError if something is left."""
        await asyncio.gather(*(probe.stop() for probe in self.probes), return_exceptions=True)
        await self._resources.aclose()

    async def run(self, arguments: Sequence[str], stdin: bytes = b"", seconds: float = _READY_SECONDS) -> str:
        return await access.run_command(arguments, self.environment, stdin, seconds)

    async def leader(self) -> str:
        """Waits until a master without a fault knows a leader that runs. Raises: ClusterError."""
        deadline = time.monotonic() + _READY_SECONDS
        while time.monotonic() < deadline:
            with contextlib.suppress(Unavailable, DeadlineExceeded):
                name = (await self.client.status(timeout=_STATUS_SECONDS)).leader
                machine = self.daemons.machines.get(name)
                if machine is not None and machine.pid and name not in self._unusable_machines():
                    return name
            await asyncio.sleep(_POLL_SECONDS)
        raise ClusterError(f"no master leads after {_READY_SECONDS:g} s")

    def _unusable_machines(self) -> set[str]:
        return {*self.faults.silent_machines(), *filter(self.faults.lacks_majority, self.daemons.masters)}

    async def add_master(self, name: str, flags: Sequence[str]) -> Machine:
        if not re.fullmatch(f"m[1-{MASTERS_MAX}]", name):
            raise ValueError(f"a master's name is one of m1 to m{MASTERS_MAX}, not {name!r}")
        token = await self.client.create_join_token(master=True)
        if name in self.daemons.masters:
            await self.discard_master(name)
        async with self.faults.changing:
            await self.daemons.add_master(name, token.join_string, flags)
        self._note(f"{name} joins")
        return self.daemons.machines[name]

    async def discard_master(self, name: str) -> None:
        async with self.faults.changing:
            self.faults.forget(name)
            await self.daemons.discard_master(name)
        # They would hang.
        for task in self._relays.connections_through(name):
            task.cancel()
        self._note(f"{name} is discarded")

    async def inject(self, spec: FaultSpec, variant: Variant) -> ActiveFault:
        if spec.leader:
            spec.master = await self.leader()
        fault = await self.faults.inject(spec, self._in_flight, variant)
        self.had_faults = True
        for name in self._unusable_machines():
            # They would hang.
            for task in self._relays.connections_through(name):
                task.cancel()
        self._note(str(fault))
        return fault

    def _in_flight(self, machine: str) -> list[asyncio.Task[object]]:
        """Returns the test's connections and requests that enter the cluster through a machine."""
        requests = [task for probe in self.probes for task in probe.requests_through(machine)]
        return [*self._relays.connections_through(machine), *requests]

    async def undo(self, faults: Sequence[ActiveFault], *, wait: bool) -> None:
        """Ends faults. Raises: FaultError if `wait` is set, and the machines do not come back."""
        ended = [fault for fault in faults if await self.faults.undo(fault)]
        for fault in ended:
            self._note(f"end of the {fault}")
        # While another fault lasts, the machine may be unable to come back, or nobody may be able to tell.
        is_blocked = any(each.spec.master or each.spec.peers for each in self.faults.active)
        names = sorted({each.machine.name for each in ended if not self.faults.of(each.machine.name)})
        if wait and names and not is_blocked:
            try:
                async with asyncio.timeout(_READY_SECONDS):
                    await self._wait_for_recovery(names)
            except TimeoutError:
                logs = (f"{name}: {self.daemons.machines[name].daemon.log_tail()}" for name in names)
                problem = f"{', '.join(names)} has not recovered after {_READY_SECONDS:g} s"
                raise FaultError("\n".join([problem, *logs])) from None

    async def _wait_for_recovery(self, names: Sequence[str]) -> None:
        """Waits until each of these masters and agents answers the leader."""
        for name in names:
            machine = self.daemons.machines.get(name)
            while machine is not None and not await self._answers(name):
                if not machine.pid:
                    raise FaultError(f"{name} does not start again: {machine.daemon.log_tail()}")
                await asyncio.sleep(_POLL_SECONDS)
        await self._wait_for_nodes([name for name in names if name in self.daemons.agents])

    async def _answers(self, name: str) -> bool:
        # A Node's conditions may be from before the fault, so the process itself is asked.
        try:
            if name in self.daemons.agents:
                await self.client.actors(node=name, timeout=_STATUS_SECONDS)
            else:
                await self.client.actors(master=name, timeout=_STATUS_SECONDS)
        except ApiError:
            return False
        return True

    async def ways_to(
        self, namespace: str, name: str, port: int | str | None
    ) -> tuple[Ways, tuple[str, int]]:
        """Returns the ways to a Service's port, and a key that identifies that port."""
        service = await services.find_service(self.client, namespace, name)
        selector = str(selector_from_map(service.spec.selector))
        pods = (await self.client.list(POD, namespace, labels=selector, limit=1)).items
        chosen = services.choose_port(service, pods, port)
        ways = await services.ways_to(
            self.client, service, chosen, lambda: self.faults.by_health(list(self.daemons.agents)),
            is_isolated=self.switch is not None,
        )  # fmt: skip
        return ways, (service.metadata.uid, chosen.port)

    async def address(self, namespace: str, name: str, port: int | str | None) -> str:
        ways, key = await self.ways_to(namespace, name, port)
        if key not in self._addresses:
            await services.wait_until_served(name, ways)
            self._addresses[key] = self._relays.listen(ways)
        return self._addresses[key]


async def _clean_up(process: Cleaner) -> None:
    if problem := await process.clean_up():
        raise ClusterError(f"the cluster cannot be removed: {problem}")
