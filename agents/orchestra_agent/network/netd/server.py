"""netd's own side: its copy of the agent's catalog, its parts, and its life from the start to its exit."""

import asyncio
import logging
import socket
import time
from collections.abc import Callable, Collection, Mapping, Sequence
from typing import Any, Final

from orchestra.aio.supervisor import Supervisor
from orchestra.aio.waiting import first_of
from orchestra.linux.ip import IpNetwork
from orchestra.pb import agent_v1_pb2 as wire
from orchestra_agent.network.exposure.clients import Clients
from orchestra_agent.network.exposure.state import ExposureView, HostPorts
from orchestra_agent.network.kernel import netns
from orchestra_agent.network.netd import processes
from orchestra_agent.network.netd.link import Link
from orchestra_agent.network.netd.targets import LOG, SERVER, Stub
from orchestra_agent.network.services.catalog import (
    EncodedService,
    LocalComposePod,
    ServiceCatalog,
    ServiceKey,
)
from orchestra_agent.node.memory import MemoryTrimmer
from orchestra_agent.runtime.spawner.linux import process_tags

# A retired netd exits once it has this many successors, so that restarts cannot fill the memory.
_SUCCESSORS_MAX: Final = 4
# Posts are dropped while this much waits for a frozen agent.
_UNSENT_BYTES_MAX: Final = 1 << 20
# How often a netd without an agent looks at the spawner, and how soon it looks again before it exits.
_SPAWNER_POLL_S: Final = 0.25
_RECHECK_S: Final = 0.1


class Part:
    """A target of netd, which is created with the agent's first message to it."""

    # The crash of an essential part ends netd, so that it counts in the agent's supervision tree. Any other
    # part is restarted.
    is_essential = False

    async def run(self) -> None:
        """Serves until it is cancelled. It is called once netd has its whole state."""

    async def on_agent_exit(self) -> None:
        """No message will follow."""

    async def retire(self) -> None:
        """Leaves new clients to the successor, and returns when its own are served."""


class NetdServer:
    """`loaders` create the parts, by the names of their targets."""

    def __init__(
        self,
        node: str,
        node_tag: int,
        connected: socket.socket,
        loaders: Mapping[str, Callable[["NetdServer"], Part]],
    ) -> None:
        self.node = node
        self.node_tag = node_tag
        self.catalog = ServiceCatalog()
        self._loaders = loaders
        self._parts: dict[str, Part] = {}
        self._link = Link(connected, self.target)
        self._supervisor = Supervisor("netd")
        # Set when the agent has sent its whole state.
        self._has_state = asyncio.Event()
        self._is_serving = asyncio.Event()
        self._successors = asyncio.Semaphore(0)
        self._memory_trimmer = MemoryTrimmer()
        self._pinged_at = time.monotonic()
        self._loop = asyncio.get_running_loop()

    def target(self, name: str) -> Any:
        if name == SERVER:
            return self
        if name not in self._parts:
            part = self._parts[name] = self._loaders[name](self)

            async def run() -> None:
                await self._is_serving.wait()
                await part.run()

            self._supervisor.start(name, run, restart=not part.is_essential)
        return self._parts[name]

    def posts(self, target: str) -> Any:
        """Returns a stub for an agent's methods without a result. They do nothing while it is away."""
        return Stub(self._post, target)

    def calls(self, target: str) -> Any:
        """Returns a stub for an agent's coroutine methods. They raise ConnectionError, or wait for it."""
        return Stub(self._call, target)

    def _post(self, target: str, method: str, *arguments: object) -> None:
        if self._link.unsent_bytes < _UNSENT_BYTES_MAX:
            self._link.post(target, method, *arguments)

    async def _call(self, target: str, method: str, *arguments: object) -> object:
        if self._link.unsent_bytes >= _UNSENT_BYTES_MAX:
            raise ConnectionRefusedError("the agent reads nothing")
        return await self._link.call(target, method, *arguments)

    @property
    def agent_silence_s(self) -> float:
        """The time since the agent's last sign of life. A healthy one gives one every few seconds."""
        return time.monotonic() - self._pinged_at

    def pass_to_agent(self, record: logging.LogRecord) -> bool:
        """A filter for netd's log, which lets a record through only if there is no agent to log it."""
        if self._link.is_closed:
            return True
        text = record.getMessage()
        if record.exc_info:
            text += "\n" + logging.Formatter().formatException(record.exc_info)
        values = {key: str(value) or repr(value) for key, value in getattr(record, "values", {}).items()}
        copy = logging.LogRecord(record.name, record.levelno, "", 0, text, None, None)
        copy.values = values
        self._loop.call_soon_threadsafe(self._post, LOG, "handle", copy)
        return False

    # -- the agent's messages --------------------------------------------------------------------

    def set_log_level(self, level: int) -> None:
        logging.getLogger().setLevel(level)

    def set_offline(self, offline: bool) -> None:
        self.catalog.offline = offline

    def set_exposure(self, view: ExposureView, clients: Clients) -> None:
        self.catalog.exposure.update(view, clients)

    def set_host_ports(self, host_ports: dict[str, HostPorts]) -> None:
        self.catalog.exposure.host_ports = host_ports

    def set_internal_ranges(self, ranges: Sequence[IpNetwork]) -> None:
        netns.pod_network.internal_ranges = ranges

    def set_service(self, key: ServiceKey, encoded: EncodedService | None) -> None:
        self.catalog.set_encoded(key, encoded)
        self._memory_trimmer.schedule()

    def set_compose_pods(
        self,
        changed: Mapping[str, wire.ComposePod],
        removed: Collection[str],
        local: Mapping[str, LocalComposePod],
    ) -> None:
        self.catalog.compose_pods.update(changed, removed, local)

    def start(self) -> None:
        self._has_state.set()

    async def ping(self) -> None:
        await self._is_serving.wait()
        self._pinged_at = time.monotonic()

    # -- its life --------------------------------------------------------------------------------

    async def run(self, predecessors: Collection[int], stop: asyncio.Event) -> None:
        """Serves until `stop` is set, the node's pods are gone, or it is retired and has no clients left."""
        async with self._supervisor:
            await first_of(
                stop.wait(),
                self._follow_agent(),
                self._serve(predecessors),
                self._supervisor.wait_for_failure(),
            )

    async def _follow_agent(self) -> None:
        await self._link.run()
        if self._has_state.is_set():
            for part in self._parts.values():
                await part.on_agent_exit()
            await self._wait_for_end_of_spawner()

    async def _wait_for_end_of_spawner(self) -> None:
        # The command line is empty for a moment while the spawner is upgraded.
        misses = 0
        while misses < 2:
            spawner = next(filter(processes.expects_netd, process_tags.spawners(self.node_tag)), 0)
            misses = 0 if spawner else misses + 1
            await asyncio.sleep(_RECHECK_S)
            while spawner and processes.expects_netd(spawner):  # noqa: ASYNC110 - nothing reports an execve
                await asyncio.sleep(_SPAWNER_POLL_S)

    async def _serve(self, predecessors: Collection[int]) -> None:
        await self._has_state.wait()
        # While netd was starting, a pod may have asked for a Service that the agent has sent since.
        await self._link.catch_up()
        self._loop.add_signal_handler(processes.RETIRE, self._successors.release)
        self._is_serving.set()
        processes.retire(predecessors, self.node_tag)
        await self._successors.acquire()
        retiring = asyncio.gather(*(part.retire() for part in self._parts.values()))
        await first_of(retiring, self._wait_for_last_successor())

    async def _wait_for_last_successor(self) -> None:
        for _ in range(_SUCCESSORS_MAX - 1):
            await self._successors.acquire()
