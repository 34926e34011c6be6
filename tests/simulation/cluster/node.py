"""A machine with an agent: the real session, and simulated pods (pods.py)."""

import asyncio
import random
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from functools import partial
from typing import Any

from orchestra.aio.waiting import first_of
from orchestra.base.units import NS_PER_SECOND as NS
from orchestra.objects.network.sites import SITE_LABEL
from orchestra.objects.nodes.declared_features import DECLARED_FEATURES
from orchestra.objects.pods.fencing import needs_lease, needs_long_lease
from orchestra.objects.pods.network import NETWORK_LABEL, PODS
from orchestra.objects.pods.readiness import is_marked_node_lost, is_ready
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import core
from orchestra_agent.masters.session.master_session import MasterSession
from orchestra_agent.masters.session.shared_updates import SharedUpdateDecoder
from orchestra_agent.pod_model.lifecycle import events, instructions
from orchestra_agent.pod_model.lifecycle.machine import PodMachine
from orchestra_agent.pod_model.lifecycle.plans import BackoffPlan, plan_of
from orchestra_agent.pod_model.lifecycle.states import Termination
from orchestra_agent.server.autoscaling.reporter import LoadReporter
from scripts.harness.simulated.loads import (
    LoadFunction,
    SimulatedContainer,
    SimulatedSampler,
    idle,
)
from tests.simulation.cluster.leases import Lease, LongLease
from tests.simulation.cluster.masters import RATE_ERROR, MachineClock
from tests.simulation.cluster.pods import ModelPod
from tests.simulation.cluster.wire import Wire
from tests.simulation.processes import Process, ProcessLoop
from tests.simulation.trace import Trace

BACKOFF = BackoffPlan(500_000_000, 8_000_000_000, 20_000_000_000)
RESTART_SECONDS = 60
# The reason of a pod that its node refused.
REFUSED = "NodePorts"
START_SECONDS = 0.05
_ORPHAN_GRACE_NS = NS


async def _doubted(connection: Any) -> None:
    await connection.doubted()


class Node:
    """A machine. up: it has power. Its containers survive restarts of its agent."""

    def __init__(
        self,
        name: str,
        number: int,
        wire: Wire,
        rng: random.Random,
        trace: Trace,
        capacity: Mapping[str, str],
        *,
        skewed: bool,
    ) -> None:
        self.name = name
        self.address = f"127.77.0.{10 + number}"
        self.skew_ns = 0
        self.rng = rng
        self.pods: dict[str, ModelPod] = {}
        self.process: Process | None = None
        self.lives = 0
        self.slow = 1.0
        self.failures = 0.0
        # Whether it refuses a pod.
        self.refuses: Callable[[core.Pod], bool] = lambda pod: False
        # What its containers use. It may be set at any time.
        self.load: LoadFunction = idle
        self._loads: tuple[LoadReporter, asyncio.Task[None]] | None = None
        self.capacity = capacity
        # The node's label orchestra.dev/site, or "". `sites.py` sets it, and `run_beside_session`.
        self.site = ""
        self.run_beside_session: Callable[[MasterSession], Awaitable[None]] | None = None
        # The other nodes, and the names of those to which its packets are dropped.
        self.peers: dict[str, Node] = {}
        self.unreached: set[str] = set()
        self.version = ""
        self.conditions: list[core.NodeCondition] = []
        self.reboot: Callable[[wire.Reboot], None] = lambda order: None
        # Called when a pod changes.
        self.began: Callable[[ModelPod, str, int], None] = lambda pod, container, run: None
        self.told_to_stop: Callable[[ModelPod], None] = lambda pod: None
        # Called when a pod needs its volumes, with the function that continues the pod's start.
        self.set_up_volumes: Callable[[ModelPod, Callable[[], None]], None] = lambda pod, proceed: proceed()
        # Called with each batch of orders once it is applied, and with each query about idle Services.
        self.routed: Callable[[wire.Orders], None] = lambda orders: None
        self.handle_idle_query: Callable[[wire.IdleQuery], None] = lambda query: None
        # Since when neither the machine nor its network has had a fault; None during one.
        self.well_since: float | None = None
        self._skewed = skewed
        self._wire = wire
        self._trace = trace
        self._session: MasterSession | None = None
        self.lease: Lease | None = None
        self._task: asyncio.Task[None] | None = None
        self._instance = ""
        self._picture: set[str] | None = None
        self._ports = 20_000
        self._shared = SharedUpdateDecoder()

    # -- life ----------------------------------------------------------------------------------------

    @property
    def up(self) -> bool:
        """Whether it has power."""
        return self.process is not None

    @property
    def agent_runs(self) -> bool:
        return self._task is not None

    @property
    def stopped(self) -> bool:
        """Whether all its processes are paused."""
        return self.process is not None and self.process.stopped

    @property
    def loop(self) -> ProcessLoop:
        """The process whose time its containers use."""
        assert self.process is not None
        return self.process.loop

    @property
    def clock(self) -> MachineClock:
        """Its clocks."""
        assert self.process is not None
        return MachineClock(self.process, self._wire.timeline, lambda: self.skew_ns)

    def reaches(self, peer: str) -> bool:
        return peer not in self.unreached

    def _wall_ns(self) -> int:
        return self.clock.wall_ns()

    @property
    def session(self) -> MasterSession | None:
        """The session of its agent."""
        return self._session

    def start_agent(self) -> None:
        """Starts an agent process, which adopts running pods."""
        assert self._task is None
        process = self.process
        if process is None:
            self.lives += 1
            error = RATE_ERROR if self._skewed else 0.0
            rate = self.rng.uniform(1 - error, 1 + error)
            process = self.process = self._wire.timeline.process(f"{self.name}.{self.lives}", rate)
        self._instance = f"{self.rng.getrandbits(64):016x}"
        self._shared = SharedUpdateDecoder()
        known = list(self._wire.masters)
        self.rng.shuffle(known)
        # The first master that answers tells it the others.
        known = known[: self.rng.randint(1, len(known))]
        dial = partial(self._wire.dial, self.name, process)
        if self.lease is None:
            self.lease = Lease(self)
            self._long_lease = LongLease(self)
        registration = self.lease.registration()
        session = self._session = MasterSession(
            known,
            self,
            rng=self.rng,
            dial=dial,
            wait_until_silent=_doubted,
            registration=registration,
            wall_ns=self._wall_ns,
        )
        self._task = process.start(self._begin_agent(session), "agent")

    async def _begin_agent(self, session: MasterSession) -> None:
        # The masters notice the end of the old process before the new one has started.
        await asyncio.sleep(START_SECONDS)
        others = [self.run_beside_session(session)] if self.run_beside_session else []
        await first_of(self._long_lease.run(session), session.run(), *others)

    async def stop_agent(self) -> None:
        """Restarts the agent in an orderly way; the pods keep running."""
        if self._session is not None and self.process is not None:
            said = self.process.start(self._session.say_goodbye(restarting_s=RESTART_SECONDS), "goodbye")
            await self._ended(said)
        await self.kill_agent()

    async def shut_down(self, seconds: int = 30) -> None:
        """Shuts the machine down in an orderly way: its pods are moved first, within the shutdown time."""
        process, session = self.process, self._session
        if session is not None and process is not None:
            self.well_since = None
            session.outbox.announce_shutdown(seconds, seconds // 3)
            for _ in range(seconds * 10):
                if not self.pods or self._session is not session or not process.alive:
                    break
                await asyncio.sleep(0.1)
        if self._session is session and self.process is process and process is not None:
            if session is not None:
                await self._ended(process.start(session.say_goodbye(), "goodbye"))
            await self.lose_power(silently=False)

    async def kill_agent(self) -> None:
        """Kills the agent only: its stream breaks, and the pods keep running."""
        task, self._task, self._session = self._task, None, None
        self.well_since = None
        if self._loads is not None:
            self._loads[1].cancel()
            self._loads = None
        if task is not None:
            for link in self._wire.links(self.name):
                link.cut()
            task.cancel()
            await self._ended(task)

    async def _ended(self, task: asyncio.Task[None]) -> None:
        """Waits, in another process, for a task in this machine's."""
        process = self.process
        while process is not None and process.alive and not (task.done() or process.stopped):  # noqa: ASYNC110
            await asyncio.sleep(0.001)

    async def lose_power(self, *, silently: bool) -> None:
        """The machine fails. silently: its streams stay open until keep-alive fails."""
        process = self.process
        if process is None:
            return
        for pod in list(self.pods.values()):
            pod.vanish()
        self.pods.clear()
        self._task = self._session = self._loads = self.well_since = None
        for link in self._wire.links(self.name):
            if silently:
                link.silence()
            else:
                link.hang_up()
        process.kill()
        self.process = self.lease = None

    def look(self, now: float) -> None:
        """Updates since when the machine and its network have had no fault."""
        well = (
            self.agent_runs
            and not self.stopped
            and self.slow < 2
            and self._wire.slow.get(self.name, 1.0) < 20
        )
        if not well or any(node == self.name for node, _ in self._wire.cuts):
            self.well_since = None
        elif self.well_since is None:
            self.well_since = now

    def work_seconds(self, most_ms: float) -> float:
        """The duration of an operation on this machine, in its current state."""
        return (0.2 + self.rng.random() ** 2) * most_ms * self.slow / 1000

    def free_port(self) -> int:
        self._ports = 20_000 + (self._ports - 20_000 + 1) % 10_000
        return self._ports

    # -- for the session -------------------------------------------------------------------------

    def register(self) -> wire.Register:
        self._picture = set()
        said = wire.Register(
            name=self.name,
            instance=self._instance,
            declared_features=DECLARED_FEATURES,
            bookmark=self._shared.start_session(),
            labels={"zone": f"z{len(self.name) % 2}", NETWORK_LABEL: PODS},
            pods=[pod.report() for pod in self.pods.values()],
        )
        if self.site:
            said.labels[SITE_LABEL] = self.site
        said.addresses.add(type="InternalIP", address=self.address)
        for name in sorted(self.capacity):
            said.capacity[name].string = self.capacity[name]
            said.allocatable[name].string = self.capacity[name]
        if self.conditions:
            said.conditions.extend(self.conditions)
            said.node_info.bootID = str(self.lives)
        if self.version:
            said.node_info.kubeletVersion = self.version
        said.node_info.architecture = "amd64"
        said.node_info.operatingSystem = "linux"
        return said

    def heartbeat(self) -> wire.Heartbeat:
        return wire.Heartbeat(cpu_millis=100, pods=len(self.pods))

    async def apply_updates(self, orders: wire.Orders) -> None:
        sent, orders = orders, self._shared.unpack(orders)
        routes = orders.synced
        for order in orders.orders:
            if order.object.WhichOneof("object") == "pod":
                self._pod_order(order.object.pod, order.removed)
            elif order.object.keeps_pods and self._picture is not None:
                self._picture.update(self.pods)
            else:
                routes = True
        if orders.synced and self._picture is not None:
            wanted, self._picture = self._picture, None
            for uid in [uid for uid in self.pods if uid not in wanted]:
                pod = self.pods[uid]
                pod.step(events.PodDeleted(pod.machine.state.plan.grace_ns, skip_drain=True))
        if routes:
            await asyncio.sleep(self.work_seconds(2.0))
        self.routed(orders)
        self._shared.end(sent)

    def _pod_order(self, pod: core.Pod, removed: bool) -> None:
        uid = pod.metadata.uid
        known = self.pods.get(uid)
        if removed:
            if known is not None:
                known.step(events.PodDeleted(_ORPHAN_GRACE_NS, skip_drain=True))
            return
        if self._picture is not None:
            self._picture.add(uid)
        if known is not None:
            self._changed(known, pod)
        elif pod.metadata.HasField("deletionTimestamp"):
            meta = pod.metadata
            self.report(
                wire.PodReport(
                    namespace=meta.namespace, name=meta.name, uid=uid, status=pod.status, finished=True
                )
            )
        elif pod.status.phase not in ("Succeeded", "Failed"):
            self._begin(pod)

    def _changed(self, known: ModelPod, pod: core.Pod) -> None:
        old, known.pod = known.pod, pod
        if pod.metadata.HasField("deletionTimestamp"):
            grace_ns = pod.metadata.deletionGracePeriodSeconds * NS
            known.step(events.PodDeleted(grace_ns, not self.connected, is_ready(pod)))
        elif pod.metadata.generation != old.metadata.generation or is_marked_node_lost(pod):
            self.report(known.report())

    def _begin(self, pod: core.Pod) -> None:
        machine = PodMachine(plan_of(pod, BACKOFF))
        seen = {s.name: s for s in pod.status.containerStatuses if s.containerID}
        now = self.clock.wall_ns()
        if seen:
            # It ran before a power failure: reported as the real agent does.
            machine.state.start_time_ns = now
            for c in machine.state.app_containers:
                status = seen.get(c.plan.name)
                if status is None:
                    continue
                c.run = status.restartCount + 1
                c.started_ns = now
                c.termination = Termination(137, 9, "ContainerStatusUnknown", "", now, now, c.run)
        made = self.pods[pod.metadata.uid] = ModelPod(self, pod, machine)
        if self.refuses(pod):
            made.step(events.PodFailed(REFUSED, "Pod was rejected: the node has no port for it"))
            return
        if needs_long_lease(pod):
            self._long_lease.admit(made)
            return
        if needs_lease(pod) and self.lease is not None:
            self.lease.admit(made)
            return
        made.do(machine.begin(made.now()))

    def handle_drained(self, uid: str) -> None:
        pod = self.pods.get(uid)
        if pod is not None:
            pod.step(events.TimerFired(events.Timer.DRAIN))

    async def follow_loads(self, uids: Sequence[str]) -> None:
        if self._loads is None and uids and self._session is not None and self.process is not None:
            sampler = SimulatedSampler(self._containers, self._load_now, self.clock)
            reporter = LoadReporter(sampler, self.clock, self._session.outbox.report_loads)
            self._loads = reporter, self.process.start(reporter.run(), "loads")
        if self._loads is not None:
            self._loads[0].follow(uids)

    async def handle_load_query(self, query: wire.LoadQuery) -> None:
        if self._loads is not None:
            self._loads[0].answer(query)

    def _load_now(self, pod: core.Pod, container: str) -> tuple[int, int]:
        return self.load(pod, container)

    def _containers(self, uid: str) -> Iterator[SimulatedContainer]:
        if (pod := self.pods.get(uid)) is not None:
            for each in pod.machine.state.containers:
                if (each.plan.name, each.run) in pod.running:
                    yield pod.pod, each.plan.name, each.run, each.started_ns

    def open_stream(self, order: wire.MasterMessage, stub: Any) -> None:
        """Exec and logs are not simulated."""

    # -- for pods ---------------------------------------------------------------------------------

    @property
    def connected(self) -> bool:
        return self._session is not None and self._session.connected

    def report(self, report: wire.PodReport) -> None:
        if self._session is not None:
            self._session.outbox.report(report)

    def record(self, pod: core.Pod, said: instructions.RecordEvent) -> None:
        if self._session is None:
            return
        event = core.Event(type=said.type, reason=said.reason, message=said.message)
        event.involvedObject.kind, event.involvedObject.apiVersion = "Pod", "v1"
        event.involvedObject.name = pod.metadata.name
        event.involvedObject.namespace = pod.metadata.namespace
        event.involvedObject.uid = pod.metadata.uid
        self._session.outbox.record(event)

    def forget(self, pod: ModelPod) -> None:
        self.pods.pop(pod.pod.metadata.uid, None)
