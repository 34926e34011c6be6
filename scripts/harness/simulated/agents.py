"""Simulated agents for benchmarks and tests of the control plane. One process can run many of them.

Each has a real session, but runs no containers. A pod is Running and ready as soon as the master has sent it
and the call for its ServiceAccount token, if it needs one, has ended. It gets the same status and Events as
from a real agent, and an address of the node's pod CIDR. A deleted pod is gone at once.

A cluster is called *open* if it runs without TLS and authentication.
"""

import asyncio
import contextlib
import os
from collections.abc import AsyncIterator, Iterator, Mapping, Sequence
from ipaddress import IPv4Address
from typing import TYPE_CHECKING, Any

from orchestra.aio.rpc.channel import open_channel
from orchestra.aio.rpc.contract import CallError, Channel, Code, Tls
from orchestra.aio.rpc.limits import AGENT_KEEPALIVE
from orchestra.aio.rpc.services import channel_of
from orchestra.aio.rpc.services import stub as stub_of
from orchestra.aio.waiting import first_of
from orchestra.base.addresses import CLUSTER_TLS_NAME
from orchestra.base.clock import Clock, SystemClock
from orchestra.objects.nodes.declared_features import DECLARED_FEATURES
from orchestra.objects.pods.network import NETWORK_LABEL, POD_NETWORK, PODS, POLICIES_ENFORCED
from orchestra.objects.pods.service_accounts import account_of
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import core
from orchestra.pb import identity_v1_pb2 as identity
from orchestra.pb import metrics_v1_pb2 as metrics
from orchestra.security.pki.keys import new_key, public_key_of
from orchestra_agent.masters.session.master_session import MasterSession
from orchestra_agent.masters.session.shared_updates import Bookmark
from orchestra_agent.node import facts as node
from orchestra_agent.server.autoscaling.reporter import LoadReporter
from orchestra_agent.server.monitoring.history_readings import named_reading
from scripts.harness.simulated.loads import LoadFunction, SimulatedSampler, idle
from scripts.harness.simulated.pods import SimulatedPods

if TYPE_CHECKING:
    from orchestra.pb.agent_v1_pb2_grpc import AgentsAsyncStub

CAPACITY: Mapping[str, str] = {"cpu": "32", "memory": "128Gi", "pods": "250"}
# How many agents connect at the same time. With all at once, benchmarks would measure TLS handshakes.
_DIAL_AT_ONCE = 10
_IDENTITY = identity.DESCRIPTOR.services_by_name["Identity"]
# The start of the range that RFC 2544 sets aside for benchmarks.
_FIRST_ADDRESS = IPv4Address("198.18.0.1")
_CALL_TIMEOUT_SECONDS = 3.0
# The conditions of a healthy node. `_conditions` adds POD_NETWORK, which is true with a pod CIDR.
_CONDITIONS = {
    **dict.fromkeys(("MemoryPressure", "DiskPressure", "PIDPressure", "NetworkUnavailable"), False),
    # Orchestra's own conditions: pods get Linux namespaces, and limits and NetworkPolicies are enforced.
    **dict.fromkeys(("PodsIsolated", "LimitsEnforced", POLICIES_ENFORCED), True),
}


def address_of(number: int) -> str:
    """The address of the simulated node with this number."""
    return str(_FIRST_ADDRESS + number)


class SimulatedAgent:
    """One simulated agent, a `SessionHandler`.

    master: the masters' addresses, separated by commas.
    pods: the pods of an earlier agent of the same node, to simulate a restart.
    handshakes: limits how many agents of one process connect at the same time.
    """

    def __init__(
        self,
        name: str,
        address: str,
        master: str,
        *,
        clock: Clock | None = None,
        pods: SimulatedPods | None = None,
        handshakes: asyncio.Semaphore | None = None,
    ) -> None:
        self.name = name
        self.address = address
        self.session = MasterSession(
            master.split(","),
            self,
            dial=self._dial,
            wait_until_silent=lambda stub: channel_of(stub).wait_until_unresponsive(),
        )
        # The node's credentials, once it has joined a cluster that uses TLS.
        self.tls: Tls | None = None
        self.pods = pods or SimulatedPods(address)
        # For benchmarks: how many connections the agent has opened, and when it last received a complete
        # snapshot, by the monotonic clock.
        self.connections = self.synced_ns = 0
        self._clock = clock or SystemClock()
        # Returns a container's simulated usage in millicores and bytes of memory. Callers may replace it.
        self.load: LoadFunction = idle
        sampler = SimulatedSampler(self.pods.containers, self._load_now, self._clock)
        self._loads = LoadReporter(sampler, self._clock, self.session.outbox.report_loads)
        # The stub of the Identity service on the session's connection.
        self._identity: Any = None
        self._handshakes = handshakes or contextlib.nullcontext()
        # Identifies this run of the agent, so that the master can detect a second machine with the same name.
        self._instance = os.urandom(8).hex()
        # The pods that wait to start, each with the pending call for its token. There is no call (None) if
        # the master has sent the token with the pod, or if `_ask_for_token` has returned None.
        self._starting: asyncio.Queue[tuple[core.Pod, Any]] = asyncio.Queue()
        # While a session's initial snapshot arrives: the uids of its pods so far. Otherwise None.
        self._listed: set[str] | None = None
        # When the current session began, by the event loop's clock.
        self._session_started_at = 0.0
        self._bookmark = Bookmark()

    async def run(self) -> None:
        """Runs the session, starts pods, and reports their usage for autoscalers, until it is cancelled."""
        await first_of(self.session.run(), self._loads.run(), self._start_pods())

    async def join(self, admin_channel: Channel) -> None:
        """Gets a client certificate, unless the cluster is open.

        admin_channel: a channel without TLS to a master on this machine. The master treats the caller as an
        administrator if both processes run as the same Unix user.
        """
        key = new_key()
        try:
            certificate = await stub_of(admin_channel, _IDENTITY).Join(
                identity.JoinRequest(name=self.name, public_key=public_key_of(key))
            )
        except CallError as error:
            # The master of an open cluster answers UNIMPLEMENTED.
            if error.code is not Code.UNIMPLEMENTED:
                raise
        else:
            self.tls = Tls(
                certificate.authorities, certificate.certificate, key, server_name=CLUSTER_TLS_NAME
            )

    @contextlib.asynccontextmanager
    async def _dial(self, master: str) -> AsyncIterator["AgentsAsyncStub"]:
        async with open_channel(master, keepalive=AGENT_KEEPALIVE, tls=self.tls) as channel:
            async with self._handshakes:
                await channel.connected()
            self.connections += 1
            yield stub_of(channel, wire.DESCRIPTOR.services_by_name["Agents"])

    def register(self) -> wire.Register:
        """Returns the first message of a session, with a fixed capacity."""
        self._listed = set()
        self._session_started_at = asyncio.get_running_loop().time()
        labels = {"orchestra.dev/runtime": "simulated", "kubernetes.io/hostname": self.name}
        # This value says that each pod on the node gets its own address.
        labels[NETWORK_LABEL] = PODS
        info = core.NodeSystemInfo(operatingSystem="linux", architecture="amd64", kubeletVersion="simulated")
        register = wire.Register(
            name=self.name,
            instance=self._instance,
            labels=labels,
            node_info=info,
            follows_loads=True,
            takes_tokens=True,
            prepares_claims=True,
            declared_features=DECLARED_FEATURES,
            bookmark=self._bookmark.start_session(),
            pods=self.pods.reports(),
            conditions=self._conditions(),
            addresses=node.addresses(self.name, self.address),
            pod_cidrs=filter(None, [self.pods.cidr]),
        )
        for resource, quantity in node.quantities(CAPACITY).items():
            register.capacity[resource].CopyFrom(quantity)
            register.allocatable[resource].CopyFrom(quantity)
        return register

    def _conditions(self) -> list[core.NodeCondition]:
        is_true = {**_CONDITIONS, POD_NETWORK: bool(self.pods.cidr)}
        return [
            core.NodeCondition(
                type=kind, status=str(holds), reason="Simulated", message="the node is simulated"
            )
            for kind, holds in is_true.items()
        ]

    def heartbeat(self) -> wire.Heartbeat:
        """Reports an idle machine."""
        return wire.Heartbeat(cpu_millis=100, memory_bytes=1 << 30, pods=len(self.pods.running))

    async def apply_updates(self, orders: wire.Orders) -> None:
        """Starts or removes pods, and takes the node's own pod CIDR. It ignores all other objects."""
        # The bookmark is unset between `begin` and `end` if the batch brings a new one, because neither the
        # old nor the new one describes a half-applied batch.
        self._bookmark.begin(orders)
        for order in orders.orders:
            changed = order.object
            match changed.WhichOneof("object"):
                case "pod":
                    self._update_pod(changed.pod, order.removed, has_token=bool(order.token))
                # In a snapshot, this means "keep all pods that you have", so that the master need not send
                # them again.
                case "keeps_pods" if self._listed is not None:
                    self._listed.update(self.pods.manifests)
                case "node_network" if changed.node_network.name == self.name:
                    self._update_pod_cidr(changed.node_network)
        self._bookmark.end(orders)
        if orders.synced:
            self.synced_ns = self._clock.monotonic_ns()
            if self._listed is not None:
                for uid in self.pods.manifests.keys() - self._listed:
                    self.pods.remove(uid)
                self._listed = None

    def _update_pod_cidr(self, network: wire.NodeNetwork) -> None:
        if network.pod_cidrs and network.pod_cidrs[0] != self.pods.cidr:
            self.pods.cidr = network.pod_cidrs[0]
            self.session.outbox.report_node(wire.NodeReport(conditions=self._conditions()))

    def _update_pod(self, pod: core.Pod, removed: bool, *, has_token: bool) -> None:
        metadata = pod.metadata
        uid = metadata.uid
        if self._listed is not None and not removed:
            self._listed.add(uid)
        if removed:
            self.pods.remove(uid)
        elif metadata.HasField("deletionTimestamp"):
            report = self.pods.remove(uid) or wire.PodReport(
                namespace=metadata.namespace, name=metadata.name, uid=uid, status=pod.status
            )
            # This tells the master that the pod's processes have ended, so that it can remove the Pod object.
            report.finished = True
            self.session.outbox.report(report)
        elif uid not in self.pods.manifests:
            self.pods.manifests[uid] = pod.SerializeToString()
            self._starting.put_nowait((pod, None if has_token else self._ask_for_token(pod)))

    def _ask_for_token(self, pod: core.Pod) -> Any:
        """Starts the call for a new pod's token, as a real agent does. Returns None in an open cluster."""
        if self.tls is None or self.session.stub is None:
            return None
        metadata = pod.metadata
        request = identity.TokenRequest(
            namespace=metadata.namespace,
            service_account=account_of(pod),
            pod=metadata.name,
            pod_uid=metadata.uid,
            # With this, the answer is empty if the ServiceAccount has `automountServiceAccountToken: false`.
            automatic=True,
        )
        channel = channel_of(self.session.stub)
        if self._identity is None or channel_of(self._identity) is not channel:
            self._identity = stub_of(channel, _IDENTITY)
        return self._identity.CreateToken(request, timeout=_CALL_TIMEOUT_SECONDS)

    async def _start_pods(self) -> None:
        """Starts each pod when the call for its token has ended, whatever the answer."""
        while True:
            pod, token_call = await self._starting.get()
            if token_call is not None:
                await token_call.code()
            if pod.metadata.uid in self.pods.manifests:
                report, events = self.pods.start(pod, self._clock.wall_ns())
                self.session.outbox.report(report)
                for event in events:
                    self.session.outbox.record(event)

    def handle_drained(self, uid: str) -> None:
        """Ignores the notice that no new connections go to a deleted pod, since that pod is gone already."""

    def reboot(self, order: wire.Reboot) -> None:
        """Ignores the command to reboot, because a simulated node has no machine."""

    async def follow_loads(self, uids: Sequence[str]) -> None:
        """Starts to report the usage of these pods for autoscalers, with the values from `load`."""
        self._loads.follow(uids)

    async def handle_load_query(self, query: wire.LoadQuery) -> None:
        """Reports the current usage of the pods that were passed to `follow_loads`."""
        self._loads.answer(query)

    def _load_now(self, pod: core.Pod, container: str) -> tuple[int, int]:
        return self.load(pod, container)

    def handle_idle_query(self, query: wire.IdleQuery) -> None:
        """Tells the leader for how long the Services in the query have had no traffic on this node.

        A simulated node has no traffic, so the answer is always the age of the session.
        """
        idle_ms = int((asyncio.get_running_loop().time() - self._session_started_at) * 1000)
        self.session.outbox.report_idle(query.id, dict.fromkeys(query.services, idle_ms))

    def open_stream(self, order: wire.MasterMessage, stub: "AgentsAsyncStub") -> None:
        """Handles a request that a real agent answers in a separate gRPC call, such as one for logs.

        Only requests for the pods' usage are answered. The others time out.
        """
        # `measure` is empty in other requests. READINGS asks for each pod's CPU and memory usage.
        is_usage_request = order.measure.detail == metrics.READINGS
        if is_usage_request:
            stub.PushUsage(
                wire.UsageReport(id=order.measure.id, readings=self._readings()),
                timeout=_CALL_TIMEOUT_SECONDS,
            )

    def _readings(self) -> Iterator[metrics.Reading]:
        """Yields the CPU and memory usage of each running pod, labeled with the pod and its controller."""
        for uid in self.pods.running:
            pod = core.Pod.FromString(self.pods.manifests[uid])
            reading = named_reading(pod)
            loads = [self.load(pod, each.name) for each in pod.spec.containers]
            reading.cores = sum(millicores for millicores, _ in loads) / 1000
            reading.memory_bytes = sum(memory_bytes for _, memory_bytes in loads)
            yield reading


async def run_agents(
    agents: Sequence[SimulatedAgent], master: str, *, ready: asyncio.Event | None = None
) -> None:
    """Runs agents until cancelled. An agent without a certificate first joins the cluster at `master`."""
    dialling = asyncio.Semaphore(_DIAL_AT_ONCE)

    async def start(agent: SimulatedAgent) -> None:
        async with dialling:
            if agent.tls is None:
                await agent.join(admin_channel)
            tasks.create_task(agent.run(), name=agent.name)
            await agent.session.synced.wait()

    async with open_channel(master) as admin_channel, asyncio.TaskGroup() as tasks:
        await asyncio.gather(*(start(agent) for agent in agents))
        if ready is not None:
            ready.set()
