"""Simulated agents for benchmarks of the control plane: real sessions, no containers, many in one process.

A pod is Running and ready as soon as it is ordered, with the status of the real state machine, and gone as
soon as it is deleted.
"""

import asyncio
import contextlib
import os
from collections.abc import AsyncIterator, Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, Any

from orchestra.aio.rpc.channel import open_channel
from orchestra.aio.rpc.contract import CallError, Channel, Code, Tls
from orchestra.aio.rpc.services import stub as stub_of
from orchestra.aio.waiting import first_of
from orchestra.base.addresses import CLUSTER_NAME
from orchestra.base.clock import Clock, SystemClock
from orchestra.objects.pods.service_accounts import account_of
from orchestra.objects.times import ns_of
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import core
from orchestra.pb import identity_v1_pb2 as identity
from orchestra.security.pki.keys import new_key, public_key_of
from orchestra_agent.life import events, instructions
from orchestra_agent.life.environment import HostPort
from orchestra_agent.life.machine import PodMachine
from orchestra_agent.life.plans import BackoffPlan, plan_of
from orchestra_agent.life.status import StatusFacts, status_of
from orchestra_agent.link.session import MasterSession
from orchestra_agent.loads.reporter import LoadReporter
from orchestra_agent.loads.simulated import Load, Running, SimulatedSampler, idle
from orchestra_agent.node import facts as node

if TYPE_CHECKING:
    from orchestra.pb.agent_v1_pb2_grpc import AgentsAsyncStub

CAPACITY: Mapping[str, str] = {"cpu": "32", "memory": "128Gi", "pods": "250"}
# Agents that connect at the same time. With all at once, benchmarks would measure handshakes.
_DIAL_AT_ONCE = 50
_IDENTITY = identity.DESCRIPTOR.services_by_name["Identity"]


class SimulatedAgent:
    """One simulated agent: a SessionHandler without a machine."""

    def __init__(self, name: str, address: str, master: str, *, clock: Clock | None = None) -> None:
        self.name = name
        self.address = address
        self.session = MasterSession([master], self, dial=self._dial)
        self._tls: Tls | None = None
        self._identity: Any = None
        self.pods: dict[str, wire.PodReport] = {}
        self._clock = clock or SystemClock()
        # What its containers use. It may be set at any time.
        self.load: Load = idle
        sampler = SimulatedSampler(self._containers, self._load_now, self._clock)
        self._loads = LoadReporter(sampler, self._clock, self.session.outbox.report_loads)
        # By uid: each pod's encoded manifest, which takes less memory than a message does.
        self._manifests: dict[str, bytes] = {}
        self._instance = os.urandom(8).hex()
        self._backoff = BackoffPlan()
        # The uids in the initial list of a session, while that arrives.
        self._listed: set[str] | None = None
        # When the current session began, by the loop's clock.
        self._began = 0.0

    async def run(self) -> None:
        """Keeps the session, and reports the loads of followed pods, until it is cancelled."""
        await first_of(self.session.run(), self._loads.run())

    async def join(self, owner: Channel) -> None:
        """Gets a certificate, unless the cluster is open. owner: a connection by the peer rule."""
        key = new_key()
        try:
            made = await stub_of(owner, _IDENTITY).Join(
                identity.JoinRequest(name=self.name, public_key=public_key_of(key))
            )
        except CallError as error:
            if error.code is not Code.UNIMPLEMENTED:
                raise
        else:
            self._tls = Tls(made.authorities, made.certificate, key, server_name=CLUSTER_NAME)

    @contextlib.asynccontextmanager
    async def _dial(self, master: str) -> AsyncIterator["AgentsAsyncStub"]:
        async with open_channel(master, session=True, tls=self._tls) as channel:
            await channel.connected()
            self._identity = stub_of(channel, _IDENTITY)
            yield stub_of(channel, wire.DESCRIPTOR.services_by_name["Agents"])

    async def _fetch_token(self, pod: core.Pod) -> None:
        """Asks for a new pod's token, as a real agent does. The pod starts whatever the answer."""
        metadata = pod.metadata
        if self._tls is not None and metadata.uid and metadata.uid not in self.pods:
            request = identity.TokenRequest(
                namespace=metadata.namespace,
                service_account=account_of(pod),
                pod=metadata.name,
                pod_uid=metadata.uid,
            )
            await self._identity.CreateToken(request).code()

    def register(self) -> wire.Register:
        """Registers with a fixed capacity."""
        self._listed, self._began = set(), asyncio.get_running_loop().time()
        labels = {"orchestra.dev/runtime": "simulated", "kubernetes.io/hostname": self.name}
        info = core.NodeSystemInfo(operatingSystem="linux", architecture="amd64", kubeletVersion="simulated")
        found = wire.Register(
            name=self.name,
            instance=self._instance,
            labels=labels,
            node_info=info,
            follows_loads=True,
            pods=list(self.pods.values()),
        )
        found.addresses.add(type="InternalIP", address=self.address)
        for resource, quantity in node.quantities(CAPACITY).items():
            found.capacity[resource].CopyFrom(quantity)
            found.allocatable[resource].CopyFrom(quantity)
        return found

    def heartbeat(self) -> wire.Heartbeat:
        """Reports an idle machine."""
        return wire.Heartbeat(cpu_millis=100, memory_bytes=1 << 30, pods=len(self.pods))

    async def orders(self, orders: wire.Orders) -> None:
        """Runs or ends pods at once. Ignores Services and ConfigMaps."""
        for order in orders.orders:
            await self._fetch_token(order.object.pod)
            if order.object.HasField("pod"):
                self._pod(order.object.pod, order.removed)
        if orders.synced and self._listed is not None:
            wanted, self._listed = self._listed, None
            for uid in [uid for uid in self.pods if uid not in wanted]:
                del self.pods[uid], self._manifests[uid]

    def _pod(self, pod: core.Pod, removed: bool) -> None:
        uid = pod.metadata.uid
        if self._listed is not None and not removed:
            self._listed.add(uid)
        if removed or pod.metadata.HasField("deletionTimestamp"):
            self._manifests.pop(uid, None)
        if removed:
            self.pods.pop(uid, None)
        elif pod.metadata.HasField("deletionTimestamp"):
            report = self.pods.pop(uid, None) or self._report(pod, pod.status)
            report.finished = True
            self.session.outbox.report(report)
        elif uid not in self.pods:
            self._manifests[uid] = pod.SerializeToString()
            self.pods[uid] = self._report(pod, self._running(pod))
            self.session.outbox.report(self.pods[uid])

    def _running(self, pod: core.Pod) -> core.PodStatus:
        now_ns = self._clock.wall_ns()
        now = events.Moment(now_ns, now_ns)
        machine = PodMachine(plan_of(pod, self._backoff))
        machine.begin(now)
        pending: list[instructions.Instruction] = machine.step(events.SandboxOpened(), now)
        while pending:
            match pending.pop(0):
                case instructions.Start() as start:
                    pending += machine.step(events.Started(start.container, start.run, now_ns), now)
                    state = machine.state.container(start.container)
                    if state is not None and state.plan.init_only:
                        pending += machine.step(events.Exited(start.container, start.run, 0, 0, now_ns), now)
                case instructions.StartProbes() as probes:
                    state = machine.state.container(probes.container)
                    for kind, plan in state.plan.probes.items() if state is not None else ():
                        for _ in range(plan.success_threshold):
                            result = events.ProbeResult(probes.container, probes.run, kind, True)
                            pending += [
                                i for i in machine.step(result, now) if not isinstance(i, type(probes))
                            ]
                case instructions.RunHook() as hook:
                    pending += machine.step(events.PostStartDone(hook.container, hook.run), now)
                case _:
                    pass
        ports = {
            c.name: [HostPort(p.name, p.containerPort, p.containerPort) for p in c.ports]
            for c in pod.spec.containers
        }
        return status_of(machine.state, pod, StatusFacts(self.address, ports), pod.status, now_ns)

    @staticmethod
    def _report(pod: core.Pod, status: core.PodStatus) -> wire.PodReport:
        meta = pod.metadata
        return wire.PodReport(namespace=meta.namespace, name=meta.name, uid=meta.uid, status=status)

    def drained(self, uid: str) -> None:
        """Nothing to do: deleted pods are gone at once."""

    def reboot(self, order: wire.Reboot) -> None:
        """A simulated node has no machine, and does not offer reboots."""

    def follow_loads(self, uids: Sequence[str]) -> None:
        """Reports `load` for these pods, as a real agent reports what it measures."""
        self._loads.follow(uids)

    def ask_loads(self, query: wire.LoadQuery) -> None:
        """Reports what followed pods use."""
        self._loads.answer(query)

    def _load_now(self, pod: core.Pod, container: str) -> tuple[int, int]:
        return self.load(pod, container)

    def _containers(self, uid: str) -> Iterator[Running]:
        if uid in self.pods:
            pod, status = core.Pod.FromString(self._manifests[uid]), self.pods[uid].status
            for each in (*status.initContainerStatuses, *status.containerStatuses):
                if each.state.HasField("running"):
                    yield pod, each.name, 1, ns_of(each.state.running.startedAt)

    def ask_idle(self, query: wire.IdleQuery) -> None:
        """Answers that this node has carried no connection in this session."""
        idle_ms = int((asyncio.get_running_loop().time() - self._began) * 1000)
        self.session.outbox.report_idle(query.id, dict.fromkeys(query.services, idle_ms))

    def open_stream(self, order: wire.MasterMessage, stub: "AgentsAsyncStub") -> None:
        """Nothing to do: there are no containers, and callers time out."""


async def run_simulated(
    master: str, count: int, prefix: str = "sim-", *, ready: asyncio.Event | None = None
) -> None:
    """Runs `count` agents until cancelled. ready: is set once all have received their orders."""
    agents = [
        SimulatedAgent(f"{prefix}{i}", f"10.{i >> 16 & 255}.{i >> 8 & 255}.{i & 255}", master)
        for i in range(count)
    ]
    dialling = asyncio.Semaphore(_DIAL_AT_ONCE)

    async def dial(agent: SimulatedAgent) -> None:
        async with dialling:
            await agent.join(owner)
            tasks.create_task(agent.run(), name=agent.name)
            await agent.session.synced.wait()

    async with open_channel(master) as owner, asyncio.TaskGroup() as tasks:
        await asyncio.gather(*(dial(agent) for agent in agents))
        if ready is not None:
            ready.set()
