"""`Cluster` and `AsyncCluster`, the public faces of a test cluster."""

import asyncio
import contextlib
import os
from collections.abc import Callable, Coroutine, Mapping, Sequence
from contextlib import AbstractContextManager
from functools import wraps
from pathlib import Path
from types import TracebackType
from typing import TYPE_CHECKING, Concatenate, Final, ParamSpec, Self, TypeVar

from orchestra.aio.waiting import in_thread
from orchestra.client import Client, Credentials
from orchestra.hosts.local.addresses import MASTERS_MAX
from orchestra.pb.faults_v1_pb2 import FaultSpec
from orchestra.testing.errors import ClusterError, FaultError, NeedsRoot
from orchestra.testing.faults import Variant
from orchestra.testing.handles import AsyncFault, Fault, FaultMethods, Probe
from orchestra.testing.loop_thread import LoopThread
from orchestra.testing.machines.machine import Machine
from orchestra.testing.machines.switch import GATEWAY
from orchestra.testing.operations import Operations
from orchestra.testing.probes import RunningProbe
from orchestra.testing.running import Options, RunningCluster

if TYPE_CHECKING:
    from orchestra.client import SyncClient

P = ParamSpec("P")
T = TypeVar("T")
NODES_MAX: Final = 50

# The clusters that have started and not stopped, for the pytest plugin.
RUNNING: Final[list["BaseCluster"]] = []


class BaseCluster:
    """A throw-away cluster on this machine, with the masters m1, m2, … and the nodes n1, n2, ….

    Args:
        data_dir: A new folder for the data and the logs, which then stay. By default nothing does.
        internet: Whether the pods of an isolated cluster reach other machines than this one.
        master_flags, agent_flags: Further flags of `orchestra master` and `orchestra agent`.
    """

    def __init__(
        self,
        nodes: int = 3,
        *,
        masters: int = 1,
        data_dir: str | os.PathLike[str] | None = None,
        internet: bool = True,
        master_flags: Sequence[str] = (),
        agent_flags: Sequence[str] = (),
    ) -> None:
        if not (0 <= nodes <= NODES_MAX and 1 <= masters <= MASTERS_MAX):
            raise ValueError(f"a test cluster has up to {NODES_MAX} nodes, and 1 to {MASTERS_MAX} masters")
        if isinstance(master_flags, str) or isinstance(agent_flags, str):
            raise TypeError('flags are a list of strings, such as ["--labels=disk=ssd"]')
        folder = None if data_dir is None else Path(data_dir)
        self._options = Options(nodes, masters, folder, internet, master_flags, agent_flags)
        self._state: tuple[LoopThread, RunningCluster] | None = None

    def __repr__(self) -> str:
        return f"<{type(self).__name__} of {self._options.nodes} nodes>"

    def _started(self) -> tuple[LoopThread, RunningCluster]:
        if self._state is None:
            raise ClusterError("the cluster does not run: use it in a `with` block, or call start()")
        return self._state

    @property
    def _running(self) -> RunningCluster:
        return self._started()[1]

    def _create(self) -> tuple[LoopThread, RunningCluster]:
        if self._state is not None:
            raise ClusterError("the cluster runs already")
        cluster = RunningCluster(self._options)
        self._state = (LoopThread(), cluster)
        return self._state

    def _start(self) -> None:
        __tracebackhide__ = True
        loop, cluster = self._create()
        try:
            loop.block_on(cluster.start())
        except BaseException:
            self._stop()
            raise
        RUNNING.append(self)

    def _stop(self) -> None:
        __tracebackhide__ = True
        if self._state is None:
            return
        loop, cluster = self._state
        self._state = None
        if self in RUNNING:
            RUNNING.remove(self)
        with contextlib.closing(loop):
            loop.block_on(cluster.stop())

    def _explain(self, error: BaseException | None) -> None:
        """Adds the diagnosis to an error that leaves the cluster's `with` block."""
        if isinstance(error, Exception) and self._state is not None:
            error.add_note(f"\n{diagnosis_of(self)}")

    @property
    def nodes(self) -> list[str]:
        return list(self._running.daemons.agents)

    @property
    def masters(self) -> list[str]:
        return list(self._running.daemons.masters)

    def machine(self, name: str) -> Machine:
        """Returns the machine of a node or a master."""
        return self._running.faults.machine(name)

    def _is_master(self, machine: str) -> bool:
        return machine in self.masters

    @property
    def server(self) -> str:
        """The address of the API, for `Client` together with `credentials`."""
        return self._running.server

    @property
    def credentials(self) -> Credentials:
        """An administrator's credentials."""
        return self._running.credentials

    @property
    def kubeconfig(self) -> Path:
        """An administrator's kubeconfig, for kubectl, helm and Kubernetes' client libraries."""
        return Path(self.environment["KUBECONFIG"])

    @property
    def environment(self) -> Mapping[str, str]:
        """The variables that lead `orchestra`, its clients and Kubernetes' tools to this cluster."""
        return self._running.environment

    @property
    def is_isolated(self) -> bool:
        """Whether each machine has its own network, as network faults require. That needs root."""
        return self._running.switch is not None

    @property
    def host_address(self) -> str:
        """The address at which pods reach the TCP servers on this machine's localhost. Raises: NeedsRoot."""
        if not self.is_isolated:
            raise NeedsRoot(
                f"pods reach the test only in an isolated cluster, but {self._running.why_shared}"
            )
        return GATEWAY

    def network(self) -> AbstractContextManager[None]:
        """Moves this thread into the cluster's network during a `with` block.

        There it reaches each `Machine.address` directly, but not the ports of `url` on localhost.
        """
        switch = self._running.switch
        return switch.network() if switch else contextlib.nullcontext()

    def probe(
        self,
        service: str,
        port: int | str | None = None,
        *,
        namespace: str = "default",
        path: str | None = "/",
        interval: float = 0.05,
        timeout: float = 3.0,
    ) -> Probe:
        """Returns a probe that requests a Service every `interval` seconds, each time on a new connection.

        A request fails on an error, after `timeout` seconds, or with a status of 500 or more. With the `path`
        None, it is only a TCP connection.
        """
        loop, cluster = self._started()

        async def start() -> RunningProbe:
            ways, _ = await cluster.ways_to(namespace, service, port)
            probe = RunningProbe(service, ways, path or "", interval, timeout)
            await probe.start()
            cluster.probes.append(probe)
            return probe

        return Probe(loop, start)


def diagnosis_of(cluster: BaseCluster) -> str:
    loop, running = cluster._started()
    return loop.block_on(Operations(running).diagnose())


def _blocking(
    method: Callable[Concatenate[Operations, P], Coroutine[object, object, T]],
) -> Callable[Concatenate[BaseCluster, P], T]:
    @wraps(method)
    def call(self: BaseCluster, /, *args: P.args, **kwargs: P.kwargs) -> T:
        __tracebackhide__ = True
        loop, cluster = self._started()
        return loop.block_on(method(Operations(cluster), *args, **kwargs))

    return call


def _awaitable(
    method: Callable[Concatenate[Operations, P], Coroutine[object, object, T]],
) -> Callable[Concatenate[BaseCluster, P], Coroutine[object, object, T]]:
    @wraps(method)
    async def call(self: BaseCluster, /, *args: P.args, **kwargs: P.kwargs) -> T:
        __tracebackhide__ = True
        loop, cluster = self._started()
        return await loop.wait_for(method(Operations(cluster), *args, **kwargs))

    return call


class Cluster(BaseCluster, FaultMethods[Fault]):
    """A test cluster for plain code: `with Cluster(nodes=3) as cluster`. `BaseCluster` has the arguments."""

    _client: "SyncClient | None" = None

    def start(self) -> None:
        """Returns when all nodes are ready. Raises: ClusterError, and then leaves nothing."""
        __tracebackhide__ = True
        self._start()

    def stop(self) -> None:
        """Removes the cluster. Raises: ClusterError."""
        if self._client is not None:
            self._client.close()
            self._client = None
        self._stop()

    def __enter__(self) -> Self:
        __tracebackhide__ = True
        self.start()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        try:
            self._explain(error)
        finally:
            self.stop()

    @property
    def client(self) -> "SyncClient":
        """An administrator's client."""
        if self._client is None:
            from orchestra.client import SyncClient

            self._client = SyncClient(self.server, credentials=self.credentials)
        return self._client

    def _inject(self, spec: FaultSpec, variant: Variant = Variant.PLAIN) -> Fault:
        __tracebackhide__ = True
        return Fault(*self._started(), spec, variant)

    run = _blocking(Operations.run)
    run_on = _blocking(Operations.run_on)
    apply = _blocking(Operations.apply)
    load_image = _blocking(Operations.load_image)
    wait_ready = _blocking(Operations.wait_ready)
    address = _blocking(Operations.address)
    url = _blocking(Operations.url)
    node_of = _blocking(Operations.node_of)
    leader = _blocking(Operations.leader)
    heal = _blocking(Operations.heal)
    add_master = _blocking(Operations.add_master)
    discard_master = _blocking(Operations.discard_master)
    diagnose = _blocking(Operations.diagnose)


class AsyncCluster(BaseCluster, FaultMethods[AsyncFault]):
    """A test cluster for asyncio: `async with AsyncCluster(nodes=3) as cluster`. It suits any event loop.

    A plain `with` works too, so a fixture of any scope can provide it.
    """

    # The client of the event loop that has last asked for one, and the task that closes it with that loop.
    _client: tuple[Client, asyncio.Task[None]] | None = None
    _faults: tuple[AsyncFault, ...] = ()

    async def start(self) -> None:
        """Returns when all nodes are ready. Raises: ClusterError, and then leaves nothing."""
        __tracebackhide__ = True
        loop, cluster = self._create()
        try:
            await loop.wait_for(cluster.start())
        except BaseException:
            await in_thread(self._stop)
            raise
        RUNNING.append(self)

    async def stop(self) -> None:
        """Removes the cluster. Raises: ClusterError."""
        if self._client is not None and self._client[1].get_loop() is asyncio.get_running_loop():
            self._client[1].cancel()
            await asyncio.wait([self._client[1]])
        await in_thread(self._stop)
        self._check_faults()

    def _check_faults(self) -> None:
        forgotten = [each for each in self._faults if not each.was_awaited]
        self._faults = ()
        if forgotten:
            raise FaultError(f"the fault {forgotten[0]} never took effect: it needs `await` or `async with`")

    async def __aenter__(self) -> Self:
        __tracebackhide__ = True
        await self.start()
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        try:
            await in_thread(self._explain, error)
        finally:
            await self.stop()

    def __enter__(self) -> Self:
        __tracebackhide__ = True
        self._start()
        return self

    def __exit__(self, *_: object) -> None:
        self._stop()
        self._check_faults()

    @property
    def client(self) -> Client:
        """An administrator's client, for the running event loop."""
        loop = asyncio.get_running_loop()
        if self._client is None or self._client[1].get_loop() is not loop or self._client[1].done():
            client = Client(self.server, credentials=self.credentials)
            self._client = (client, loop.create_task(_close_when_cancelled(client)))
        return self._client[0]

    def _inject(self, spec: FaultSpec, variant: Variant = Variant.PLAIN) -> AsyncFault:
        fault = AsyncFault(*self._started(), spec, variant)
        self._faults = (*(each for each in self._faults if not each.was_awaited), fault)
        return fault

    run = _awaitable(Operations.run)
    run_on = _awaitable(Operations.run_on)
    apply = _awaitable(Operations.apply)
    load_image = _awaitable(Operations.load_image)
    wait_ready = _awaitable(Operations.wait_ready)
    address = _awaitable(Operations.address)
    url = _awaitable(Operations.url)
    node_of = _awaitable(Operations.node_of)
    leader = _awaitable(Operations.leader)
    heal = _awaitable(Operations.heal)
    add_master = _awaitable(Operations.add_master)
    discard_master = _awaitable(Operations.discard_master)
    diagnose = _awaitable(Operations.diagnose)


async def _close_when_cancelled(client: Client) -> None:
    """Runs until its event loop ends, which cancels all tasks."""
    async with client:
        await asyncio.Event().wait()
