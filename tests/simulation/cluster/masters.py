"""The masters of a simulated cluster: real members and the real control plane, on simulated disks and
network.
"""

import asyncio
import random
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path

from orchestra.aio.supervisor import Supervisor
from orchestra.aio.waiting import first_of
from orchestra.api.grpc.agent_service import AgentsService
from orchestra.apiserver import ObjectStore
from orchestra.base.errors import ApiError, DeadlineExceeded, Unavailable
from orchestra.base.units import NS_PER_SECOND
from orchestra.control.agents.hub import AgentHub
from orchestra.control.controllers.framework.settings import ControllerSettings
from orchestra.control.controllers.manager import ControllerGroup
from orchestra.master.control_plane import ControlPlane
from orchestra.master.embedded_backend import EmbeddedBackend
from orchestra.master.membership.hello import HelloResponder
from orchestra.master.settings import MasterSettings
from orchestra.master.tree.election import LeaderRunner
from orchestra.pb import raft_v1_pb2 as pb
from orchestra.store.mvcc.retention import Retention
from orchestra.store.persistence.errors import StorageError
from orchestra.store.raft.model import Configuration
from orchestra.store.replication.network.hello import HELLO_SECONDS
from orchestra.store.replication.settings import MemberSettings
from orchestra.store.replication.storage.bootstrap import Bootstrap
from tests.simulation.cluster.committed import Committed
from tests.simulation.cluster.wire import Wire, WireForwarding
from tests.simulation.group import world as group
from tests.simulation.processes import Process, Timeline
from tests.store_hashes import state_hash
from tests.unit.store.samples import default_cidr
from tests.virtual_loop import WALL_START_NS, UnsteadyClock
from tests.webhook_servers import Servers

SETTINGS = MemberSettings(
    segment_bytes=128 * 1024,
    snapshot_log_bytes=256 * 1024,
    snapshot_log_entries=400,
    snapshot_catch_up_entries=100,
    retention=Retention(),
)
# The clock error of a master: some decisions compare times of several machines.
SKEW_NS_MAX = 400_000_000
# The rate error of a machine's clock.
RATE_ERROR = 0.02


class MachineClock:
    """The clocks of a machine: monotonic since its process started, and a wall clock with an error."""

    def __init__(self, process: Process, timeline: Timeline, skew_ns: Callable[[], int]) -> None:
        self._process = process
        self._timeline = timeline
        self._skew_ns = skew_ns

    def monotonic_ns(self) -> int:
        return round(self._process.loop.time() * NS_PER_SECOND)

    def wall_ns(self) -> int:
        return WALL_START_NS + round(self._timeline.now * NS_PER_SECOND) + self._skew_ns()


async def _store_ranges(objects: ObjectStore) -> None:
    """Like MasterNetwork.keep_initializing, without a look at the real machine."""
    while True:
        try:
            await objects.apply(default_cidr("10.96.0.0/26", "10.244.0.0/16"))
            return
        except (Unavailable, DeadlineExceeded):
            await asyncio.sleep(0.2)


class _AgentsEndpoint:
    """Replaces the API server, without gRPC."""

    def __init__(self, service: AgentsService) -> None:
        self._service = service

    def serve_agents(self, hub: AgentHub) -> None:
        self._service.open(hub)

    def stop_agents(self) -> None:
        self._service.close()


class Master(group.Node):
    """A machine with a disk, and the master process on it, which may be restarted."""

    def __init__(self, world: "Masters", number: int, bootstrap: Bootstrap) -> None:
        super().__init__(world, number, bootstrap)
        self.disk_slowness = self._rng.choice((1, 1, 10)) if world.slow_disks else 1
        self.address = f"10.0.0.{number}:7070"
        self.skew_ns = 0
        self.agents: AgentsService | None = None
        self.runner: LeaderRunner | None = None
        self.objects: ObjectStore | None = None
        self.supervisor: Supervisor | None = None
        self._masters = world
        self._stop = asyncio.Event()

    @property
    def control_plane(self) -> ControlPlane | None:
        """The control plane of its term; None while it does not lead."""
        return self.runner.control_plane if self.runner is not None else None

    @property
    def controllers(self) -> ControllerGroup:
        """Those of its control plane. It leads."""
        assert self.control_plane is not None
        return self.control_plane.controllers

    @property
    def stopped(self) -> bool:
        """Whether its process is paused."""
        return self.process is not None and self.process.stopped

    def boot(self) -> None:
        """Starts the process."""
        assert self.process is None
        self.lives += 1
        self.ended = ""
        error = RATE_ERROR if self._masters.skewed else 0.0
        rate = self._rng.uniform(1 - error, 1 + error)
        process = self.process = self._masters.timeline.process(f"{self.name}.{self.lives}", rate)
        self._masters.say(f"{process.name} starts")
        process.start(self._live(process), "main")

    def kill(self, *, power: bool = False) -> None:
        process = self.process
        self.agents = self.runner = self.objects = self.supervisor = None
        super().kill(power=power)
        if process is not None:
            self._masters.wire.master_gone(process)

    def stop(self) -> None:
        """Requests an orderly stop."""
        self._stop.set()

    async def _live(self, process: Process) -> None:
        self._stop = asyncio.Event()
        try:
            await self._serve(process)
        except StorageError as error:
            self._fails(process, error)
        except Exception as error:  # noqa: BLE001 - any error ends the process
            self._fails(process, error)
        else:
            self.kill()

    async def _serve(self, process: Process) -> None:
        """Like orchestra.master.run.serve, without gRPC."""
        world = self._masters
        member = self.member = await self._open(process, SETTINGS)
        world.say(f"{process.name} is open at {member.status().applied_index}")
        settings = MasterSettings(self.name, Path("/data"), self.address, 400)
        backend = EmbeddedBackend(settings, member, None, self._ask_hello)
        seed = self._rng.getrandbits(64)
        clock = UnsteadyClock(MachineClock(process, world.timeline, lambda: self.skew_ns), seed)
        rng = random.Random(seed)
        try:
            async with Supervisor("master", rng=rng) as supervisor:
                objects = ObjectStore(backend.store, clock=clock, rng=rng)
                objects.remote.transport = world.transport
                election = backend.election
                forwarding = WireForwarding(world.wire, self.name, process, lambda: election.leader)
                agents = AgentsService(self.name, lambda: election.leader, election.changed, forwarding)

                def start_term(plane: ControlPlane, term: Supervisor) -> None:
                    backend.lead(term, plane.recorder)
                    world.maintenance(backend, plane, term)

                runner = LeaderRunner(
                    election,
                    objects,
                    _AgentsEndpoint(agents),
                    self.name,
                    clock,
                    world.controller_settings,
                    masters=backend.addresses,
                    on_term=start_term,
                    members=backend.members,
                    set_cold=backend.set_cold,
                )
                try:
                    await backend.start(supervisor, self.address)
                    supervisor.start("ranges", lambda: _store_ranges(objects))
                    supervisor.start("definitions", objects.crd_cache.run)
                    supervisor.start("control-plane", runner)
                    self.supervisor = supervisor
                    self.agents, self.runner, self.objects = agents, runner, objects
                    await first_of(self._stop.wait(), member.failed())
                    await backend.transfer_leadership()
                finally:
                    self.agents = self.objects = None
                    agents.stop()
        finally:
            await backend.close()

    async def _ask_hello(
        self,
        addresses: Sequence[str],
        *,
        cluster: str = "",
        member: int = 0,
        timeout_seconds: float = HELLO_SECONDS,
    ) -> Mapping[str, pb.HelloResponse | ApiError]:
        """Asks over the simulated network. A master that does not answer costs the whole timeout."""
        answers = {address: self._hello_from(address) for address in addresses}
        silent = any(isinstance(answer, DeadlineExceeded) for answer in answers.values())
        await asyncio.sleep(timeout_seconds if silent else 2 * self._masters.network.delay)
        return answers

    def _hello_from(self, address: str) -> pb.HelloResponse | ApiError:
        number = int(address.partition(":")[0].rpartition(".")[2])
        other = self._masters.nodes.get(number)
        cuts = self._masters.network.cuts
        if other is None or other.stopped or {(self.id, other.id), (other.id, self.id)} & cuts:
            return DeadlineExceeded(f"no answer from {address}")
        if other.member is None:
            return Unavailable(f"{address} refuses the connection")
        responder = HelloResponder(is_new=False)
        responder.member = other.member
        return responder.hello()


class Masters(group.World):
    """All masters. skewed: whether their clocks have errors."""

    nodes: dict[int, Master]  # type: ignore[assignment]

    def __init__(self, seed: int, number: int, settings: ControllerSettings, *, skewed: bool) -> None:
        self.skewed = skewed
        self.doubt_seconds = 2 * SKEW_NS_MAX / NS_PER_SECOND if skewed else 0.0
        # Only stories about it start it: its random draws would change what every seed shows.
        self.maintenance: Callable[..., None] = lambda backend, plane, supervisor: None
        self.controller_settings = settings
        # Answers the masters' calls of webhooks.
        self.transport = Servers()
        super().__init__(seed, number)
        self.watchers.clear()
        self.network.usual_delay = self.network.delay = self.chance("delay").choice((0.002, 0.002, 0.02))
        self.settings = SETTINGS
        self.slow_disks = skewed and self.slow_disks
        self.record = Committed(lambda: self.timeline.now)
        self.wire = Wire(self.timeline, self.chance("wire"))
        self.wire.masters = {master.address: master for master in self.nodes.values()}
        self.wire.are_apart = self._are_apart

    def _are_apart(self, one: str, other: str) -> bool:
        if not self.network.cuts:
            return False
        ids = tuple(master.id for master in self.nodes.values() if master.name in (one, other))
        return bool({ids, ids[::-1]} & self.network.cuts)

    def add_node(self, number: int, id_: int, configuration: Configuration) -> Master:
        """Adds a machine that is off."""
        bootstrap = Bootstrap(group.CLUSTER_ID, id_, f"m{number}", configuration)
        node = self.nodes[number] = Master(self, number, bootstrap)
        return node

    def leader(self) -> Master | None:
        """The master whose term is the newest in the store, if its control plane runs."""
        term = self.record.leader_term
        for master in self.nodes.values():
            control_plane = master.control_plane
            if term is None or control_plane is None or master.agents is None or master.agents.hub is None:
                continue
            guards = control_plane.objects._guarded_store.guards
            if master.name == term.name and all(each.value == term.revision for each in guards):
                return master
        return None

    def is_steady(self) -> bool:
        """Whether there is a leader that can write."""
        master = self.leader()
        if master is None or master.stopped or self.network.drop or self.network.late:
            return False
        if not master.disk.is_well:
            return False
        with_it = 1 + sum(
            other is not master
            and other.member is not None
            and not other.stopped
            and other.disk.is_well
            and not {(master.id, other.id), (other.id, master.id)} & self.network.cuts
            for other in self.nodes.values()
        )
        return with_it > len(self.nodes) // 2

    def heal(self) -> None:
        """Ends all faults, and starts all masters."""
        self.network.calm()
        self.network.repair()
        for master in self.nodes.values():
            master.disk.repair()
            if master.process is not None:
                master.process.stopped = False
        self.boot_all()

    def boot_all(self) -> None:
        """Starts the masters that are down."""
        for master in self.nodes.values():
            if not master.up:
                master.boot()

    def missing(self) -> list[str]:
        """Differences between the masters, as text."""
        return [] if self._settled() else [f"the masters do not agree: {self.describe()}"]

    def check(self) -> None:
        """Checks that all masters have the committed state. Raises: Violation."""
        machines = [master.member.machine for master in self.nodes.values() if master.member is not None]
        if len({state_hash(machine) for machine in machines}) != 1:
            raise group.Violation(f"one index, several states: {self.describe()}")
        self.record.check(machines[0])
