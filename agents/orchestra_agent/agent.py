"""The agent of one node: assembles its parts, and connects them to the session with the master."""

import asyncio
import os
from collections.abc import Sequence
from functools import cached_property, partial
from typing import TYPE_CHECKING

from orchestra.aio import notify
from orchestra.aio.rpc.services import channel_of
from orchestra.aio.supervisor import SupervisedFailure, Supervisor
from orchestra.aio.waiting import first_of
from orchestra.base.clock import Clock, SystemClock
from orchestra.base.live import Live
from orchestra.base.log import get_logger
from orchestra.objects.pods.isolation import NAMESPACES
from orchestra.objects.pods.phases import FINISHED
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import core
from orchestra_agent.address_change import AddressChangeHandler
from orchestra_agent.identity.node import NodeIdentity
from orchestra_agent.identity.tokens import NodeTokens
from orchestra_agent.images.in_cluster import ClusterImages
from orchestra_agent.lease import NodeLease
from orchestra_agent.life import instructions
from orchestra_agent.life.environment import NodeFacts
from orchestra_agent.link.death_notice import DeathNoticeUpdater
from orchestra_agent.link.session import MasterSession
from orchestra_agent.network.node_network import NetworkListener, NodeNetwork
from orchestra_agent.node import facts, memory
from orchestra_agent.node.address import LOOPBACK, NodeAddress, is_assigned
from orchestra_agent.node.damaged_files import move_damaged_files
from orchestra_agent.node.local_store import LocalStore, boot_id
from orchestra_agent.node.metering import PodMeter
from orchestra_agent.node.reboots import Rebooter
from orchestra_agent.node.status import NodeStatus
from orchestra_agent.orders import OrderHandler
from orchestra_agent.persistence import Persistence
from orchestra_agent.pods.allocatable import Allocatable
from orchestra_agent.pods.context import WorkerContext
from orchestra_agent.pods.event_correlator import EventCorrelator
from orchestra_agent.pods.evictions import Evictions
from orchestra_agent.pods.launch import base_environment, exit_event
from orchestra_agent.pods.registry import PodRegistry
from orchestra_agent.pods.static import StaticPods
from orchestra_agent.proxy_switch import ProxySwitch
from orchestra_agent.recovery import recover_pods
from orchestra_agent.rootless import ids
from orchestra_agent.runtime.contract import RuntimeLost
from orchestra_agent.runtime.local import LocalRuntime
from orchestra_agent.services.fallback.switch import Fallback
from orchestra_agent.services.host_ports import PortReservations
from orchestra_agent.services.port_events import port_event
from orchestra_agent.services.proxy import NodePortProxy
from orchestra_agent.settings import AgentSettings
from orchestra_agent.shared_orders import SharedOrders
from orchestra_agent.shutdown import RESTART_SECONDS, AgentShutdown
from orchestra_agent.sleep_switch import SleepSwitch
from orchestra_agent.streams.server import StreamServer
from orchestra_agent.volumes.disk_meter import DiskMeter
from orchestra_agent.volumes.folders import DiskFolders
from orchestra_agent.volumes.freezer import LOCK_FILE, thaw_abandoned
from orchestra_agent.volumes.held import HeldVolumes
from orchestra_agent.volumes.keeper import VolumeKeeper

if TYPE_CHECKING:
    from orchestra.pb.agent_v1_pb2_grpc import AgentsAsyncStub
    from orchestra_agent.loads.reporter import LoadReporter

log = get_logger("agent")

# With stop_pods_on_exit: how long the spawner of a killed agent waits for a new one before it stops the pods.
_LINGER_SECONDS = 15.0


class Agent:
    """One node. `run` serves until it is cancelled or stopped."""

    def __init__(self, settings: AgentSettings, clock: Clock | None = None) -> None:
        self._settings = settings
        self._clock = clock or SystemClock()
        self._instance = os.urandom(8).hex()
        self._supervisor = Supervisor(f"agent/{settings.name}")
        self._registry = PodRegistry(self._supervisor)
        self._ports = PortReservations(settings.port_range)
        self._proxy = NodePortProxy(settings.name, settings.address or LOOPBACK)
        self._identity = identity = NodeIdentity(settings)
        self._tokens = NodeTokens(identity)
        self._session = MasterSession(
            settings.masters,
            self,
            known=identity.masters,
            unauthorized=identity.refused,
            dial=identity.dial,
            doubted=lambda stub: channel_of(stub).doubted(),
            has_streams=lambda: self._streams.is_busy,
        )
        self._sleep = SleepSwitch(self._proxy.catalog, self._session.outbox)
        self._proxy.wake_by(lambda: self._sleep.sleepers)
        self._images = ClusterImages(settings, self._session, identity, self._node_changed)
        self._streams = StreamServer(self._registry.get, self._images, lambda: self._context)
        self._events = EventCorrelator(settings.name, self._clock)
        self._store = LocalStore(settings.data_dir / "kept")
        self._fallback = Fallback(
            settings, self._proxy, self._registry.on_host_network, self.record, self._store.save_loopback
        )
        self._memory = memory.MemoryTrimmer()
        self._rebooter = Rebooter(settings.reboot_command, boot_id(), self._node_changed)
        self._shared = SharedOrders()
        self._stopping = False
        self.ready = asyncio.Event()

    # -- run -----------------------------------------------------------------------------------------

    async def run(self, stop: asyncio.Event, live: Live[AgentSettings] | None = None) -> None:
        """Opens the runtime, takes over running pods, and serves until `stop` is set.

        Raises: RuntimeFailure when containers cannot be run here, RuntimeLost when the spawner dies.
        """
        settings = self._settings
        settings.data_dir.mkdir(parents=True, exist_ok=True)
        thaw_abandoned(settings.data_dir / LOCK_FILE)
        mended = await asyncio.to_thread(move_damaged_files, settings.data_dir)
        linger_s = settings.linger_seconds
        if linger_s is None:
            linger_s = _LINGER_SECONDS if settings.stop_pods_on_exit else -1.0
        runtime = await LocalRuntime.open(settings.data_dir, settings.runtime, linger_s)
        stop_containers, network = False, None
        try:
            recovered = await runtime.recover()
            stored = await asyncio.to_thread(self._store.load, boot_id())
            self._images.only_folders = runtime.isolation != NAMESPACES
            idle = not recovered.running
            await self._images.open(ids.own.maps if idle and ids.machine_user() else None)
            self._address = NodeAddress(settings.address, settings.masters, stored.address, idle=idle)
            await self._address.find()
            self._proxy.use_sockets(runtime)
            await self._proxy.move(self._address.value)
            self._proxy.on_port = self._record_port
            if stored.routes:
                self._proxy.catalog.load(stored.routes)
            self._assemble(runtime, recovered.lease_ns)
            await asyncio.to_thread(self._held.load)
            self._fallback.restore(stored.loopback, idle=idle)
            network = self._network
            await network.open(stored.network, stored.policies, has_pods=bool(recovered.sandboxes))
            # Without stored routes, a sync would close the earlier agent's sockets.
            if stored.routes:
                await self._proxy.sync()
            await self._allocatable.enforce(runtime)
            async with self._supervisor:
                await recover_pods(recovered, self._context, self._registry)
                await self._orders.fail_stranded()
                network.start(self._supervisor, self._session.synced)
                for message in (*mended, *stored.damaged):
                    self.record(None, instructions.RecordEvent("Warning", "DamagedFile", message, ""))
                self._persistence.start(stored, self._supervisor)
                self._edge.start(stored.proxy, self._supervisor, self._orders.start_static, self.record)
                self._supervisor.start("address", partial(self._follow_address, stored.address))
                self._supervisor.start("address-change", self._address_change.run)
                self._supervisor.start("exits", self._handle_exits, restart=False)
                self._supervisor.start("lease", self._lease.run)
                death_notice = self._death_notice(linger_s)
                self._supervisor.start("death-notice", death_notice.run)
                self._supervisor.start("name", self._stop_if_displaced)
                # Before the session, because a master already has their mirrors.
                await self._static.sync()
                self._supervisor.start("static", self._static.run)
                self._supervisor.start("session", self._session.run)
                self._supervisor.start(
                    "masters", partial(self._identity.remember_masters, self._session.registration)
                )
                self._supervisor.start(
                    "identity", partial(self._identity.run, self._session, self._tokens.renew)
                )
                self._supervisor.start("volumes", self._keeper.run)
                self._supervisor.start("disks", self._disks.run)
                self._supervisor.start("held-volumes", self._held.run)
                self._supervisor.start("bridge", self._orders.run)
                self._supervisor.start("sleepers", self._sleep.run)
                self._supervisor.start("pressure", self._evictions.run)
                if settings.reboot_command:
                    self._supervisor.start("reboots", self._rebooter.run)
                if settings.metrics_listen:
                    self._supervisor.start("metrics", self._serve_metrics, restart=False)
                self.ready.set()
                notify.ready(f"node {settings.name}")
                self._memory.schedule()
                log.info("agent started", name=settings.name, runtime=runtime.isolation)
                try:
                    with (live or Live(settings)).following(self._reconfigure):
                        await self._wait_for_stop(stop, has_pods=bool(stored.pods))
                except RuntimeLost:
                    # The next agent starts the pods here again: the master need not replace them.
                    await self._session.say_goodbye(restarting_s=RESTART_SECONDS)
                    raise
                self._store.save_routes(self._proxy.catalog.dump)
                shutdown = AgentShutdown(
                    self._settings,
                    self._session,
                    self._registry,
                    self._context.volumes,
                    self._store,
                    death_notice,
                    self._close,
                )
                stop_containers = await shutdown.run()
        finally:
            self._memory.close()
            self._tokens.close()
            await self._images.close()
            await self._streams.close()
            await self._proxy.close()
            if network is not None:
                await network.close(remove=stop_containers)
            await runtime.close(stop=stop_containers)
            self._ports.close()

    def _reconfigure(self, settings: AgentSettings) -> None:
        if settings.labels != self._settings.labels:
            # Only a registration carries labels.
            self._session.replace_stream()
        self._settings = self._context.settings = self._status.settings = settings
        self._images.registries, self._images.eviction = settings.registries, settings.eviction

    def _close(self) -> None:
        """Starts no more pods, and reports no pod that stops only because the agent does."""
        self._stopping = self._orders.closed = True

    def _death_notice(self, linger_s: float) -> DeathNoticeUpdater:
        awaited_s = RESTART_SECONDS if linger_s < 0 else min(RESTART_SECONDS, int(linger_s))
        vouch = wire.VouchRequest(
            node=self._settings.name, instance=self._instance, restart_seconds=awaited_s
        )
        return DeathNoticeUpdater(self._session, self._runtime, vouch, self._identity.tls_files)

    async def _follow_address(self, former: str) -> None:
        """Tells the other parts of a new node address. Endless. former: the address of the previous agent."""
        if former and former != self._address.value:
            await self._address_change.address_changed(former)
            await self._network.sync()
        self._store.save_address(self._address.value)
        async for before in self._address.changes():
            now = self._context.node.address = self._address.value
            self._store.save_address(now)
            await self._proxy.move(now)
            await self._network.configure()
            await self._network.sync()
            self._node_changed()
            if now != before:
                await self._address_change.address_changed(before)
                if not is_assigned(before):
                    self._session.reconnect()

    async def _stop_if_displaced(self) -> None:
        """Stops the pods when another machine has this node's name, for example a clone of its disk."""
        registration = self._session.registration
        while True:
            seen = registration.version
            if registration.displaced:
                await self._orders.stop_duplicates()
            await registration.wait_for_change(seen)

    async def _wait_for_stop(self, stop: asyncio.Event, *, has_pods: bool) -> None:
        """Returns once `stop` is set. Raises the error of a part that failed for good."""
        try:
            await first_of(
                stop.wait(), self._supervisor.failed(), self._identity.fail_if_refused(has_pods=has_pods)
            )
        except SupervisedFailure as error:
            raise error.__cause__ or error from None

    def _assemble(self, runtime: LocalRuntime, lease_ns: int) -> None:
        """Creates the parts that need the runtime and the node's address."""
        settings = self._settings
        self._runtime = runtime
        capacity = facts.capacity(settings.capacity, settings.data_dir)
        self._allocatable = Allocatable(capacity, settings.reserved, self._registry)
        node_facts = NodeFacts(
            settings.name,
            self._address.value,
            self._allocatable.amounts["cpu"],
            self._allocatable.amounts["memory"],
            base_environment(),
        )
        listener = NetworkListener(
            self._node_changed,
            self._store.save_network,
            self._store.save_policies,
            self.record,
            self._ranges_changed,
            lambda: self.connected,
        )
        self._network = NodeNetwork(settings, runtime, self._address, self._proxy, self._fallback, listener)
        self._sleep.hold_in(self._network.pods.rules, partial(self.record, None))
        lease = NodeLease(self._session, runtime, self._registry, lease_ns)
        self._context = WorkerContext(
            settings,
            runtime,
            node_facts,
            self._ports,
            self,
            self._clock,
            settings.backoff,
            services=self._proxy.catalog.services,
            resources_for=self._allocatable.resources_for,
            leased=lease.wait_until_held,
            address_assigned=self._address.assigned,
            tokens=self._tokens,
            images=self._images,
            mount_namespace=runtime.mount_namespace,
            network=self._network.pods,
            loopback_places=self._fallback.places,
            write_names=self._fallback.write_names,
        )
        self._address_change = AddressChangeHandler(self._address, self._registry, self.record)
        self._lease = lease
        folders = DiskFolders(settings.data_dir, are_mounted=bool(runtime.spawner_root))
        self._keeper = VolumeKeeper(
            settings.name, self._context.volumes, folders, self._session.outbox.report_volume
        )
        self._disks = DiskMeter(self._session.outbox.report_disks)
        self._held = HeldVolumes(
            settings.name, settings.data_dir, self._context.volumes, self._session.outbox.report_volume
        )
        self._orders = OrderHandler(self._context, self._registry, self._network, self._session.outbox.report)
        self._edge = ProxySwitch(
            self._context, self._registry, self._network, self._store, self._session.outbox, self._sleep
        )
        self._static = StaticPods(
            settings.manifest_dir or settings.data_dir / "manifests",
            settings.name,
            self._registry,
            self._orders.stored,
            self._orders.start_static,
            partial(self.record, None),
        )
        self._pod_meter = PodMeter(runtime, self._clock)
        self._evictions = Evictions(self._context, self._registry, self._pod_meter, self._node_changed)
        self._status = NodeStatus(
            settings,
            runtime,
            self._allocatable.capacity,
            self._allocatable.quantities,
            self._address,
            self._network,
            self._clock,
            lambda: [*self._evictions.conditions(), *self._rebooter.conditions(self._clock.wall_ns())],
            self._images.report,
        )
        self._persistence = Persistence(
            self._store,
            self._orders,
            self._context.configs,
            self._context.volumes,
            self._proxy.catalog,
            self._session,
            settings.master_wait_seconds,
        )

    async def _serve_metrics(self) -> None:
        from orchestra_agent.node.metrics import serve

        settings = self._settings
        await serve(settings.name, settings.metrics_listen, self._pod_meter.runtime, self._registry)

    async def _handle_exits(self) -> None:
        async for exit_ in self._runtime.exits():
            worker = self._registry.get(exit_.pod)
            if worker is not None:
                await self._registry.tell(worker, exit_event(exit_))

    # -- SessionHandler --------------------------------------------------------------------------------

    def register(self) -> wire.Register:
        """Builds the first message of a session."""
        self._orders.start_session()
        self._edge.start_session()
        self._sleep.start_session()
        register = self._status.register(self._instance, self._registry.reports())
        register.bookmark = self._shared.start_session()
        return register

    def heartbeat(self) -> wire.Heartbeat:
        """Measures the node's resource usage."""
        return self._status.heartbeat(len(self._registry))

    async def orders(self, orders: wire.Orders) -> asyncio.Task[None] | None:
        """Carries out orders. Returns what NodeNetwork.sync returns."""
        self._memory.schedule()
        sent, orders = orders, self._shared.unpack(orders)
        self._images.follow_tags(orders, self._registry)
        for order in orders.orders:
            if order.object.HasField("node_resources"):
                self._allocatable.set_extended(order.object.node_resources.extended)
                self._disks.follow(order.object.node_resources.folders)
        settling = await self._orders.handle(orders)
        if orders.synced:
            self._store.delete_other_pods(self._registry.uids())
        settling = self._edge.handle(orders, settling)
        self._shared.end(sent)
        return settling

    def drained(self, uid: str) -> None:
        """Lets a pod stop that no agent routes to."""
        worker = self._registry.get(uid)
        if worker is not None:
            worker.drained()

    def reboot(self, order: wire.Reboot) -> None:
        """Reboots the machine, if this agent may."""
        self._rebooter.take(order)

    def follow_loads(self, uids: Sequence[str]) -> None:
        """Measures the pods that autoscalers follow."""
        self._loads.follow(uids)

    def ask_loads(self, query: wire.LoadQuery) -> None:
        """Reports what followed pods use."""
        self._loads.answer(query)

    @cached_property
    def _loads(self) -> "LoadReporter":
        from orchestra_agent.loads.reporter import LoadReporter
        from orchestra_agent.loads.sampler import NodeSampler, running_in

        sampler = NodeSampler(self._runtime, partial(running_in, self._registry, self._clock), self._clock)
        reporter = LoadReporter(sampler, self._clock, self._session.outbox.report_loads)
        self._supervisor.start("loads", reporter.run)
        return reporter

    def ask_idle(self, query: wire.IdleQuery) -> None:
        """Reports for how long Services whose pods may sleep have been unused."""
        self._sleep.ask(query)

    def open_stream(self, order: wire.MasterMessage, stub: "AgentsAsyncStub") -> None:
        """Dials the stream of a command, log or port-forward, or sends the pods' usage."""
        if order.HasField("measure"):
            self._pod_meter.answer(order.measure, stub, self._context, self._registry)
        else:
            self._streams.handle(order, stub)

    # -- Reporter --------------------------------------------------------------------------------------

    @property
    def connected(self) -> bool:
        """Whether a master is connected, which can drain pods."""
        return self._session.connected and not self._stopping

    def report(self, report: wire.PodReport) -> None:
        """Sends and stores a pod's new status."""
        self._address_change.pod_changed()
        if not self._stopping:
            self._session.outbox.report(report)
            worker = self._registry.get(report.uid)
            if worker is not None and not report.finished:
                self._store.save_pod(worker.pod, report.status)
        if report.status.phase in FINISHED:
            self._allocatable.pod_ended()

    def record(self, about: core.Pod | core.Service | None, event: instructions.RecordEvent) -> None:
        """Sends an event about a pod or a Service, or with None about the node."""
        if not self._stopping:
            self._session.outbox.record(self._events.event(about, event))

    def _record_port(self, service: core.Service, port: int, why: str) -> None:
        event = port_event(self._settings.name, port, why)
        self._session.outbox.record(self._events.event(service, event))

    async def _ranges_changed(self) -> None:
        await self._orders.fail_stranded()

    def _node_changed(self) -> None:
        self._session.outbox.report_node(self._status.report())

    def finished(self, uid: str) -> None:
        """Forgets a pod whose processes and files are gone."""
        self._registry.remove(uid)
        self._allocatable.pod_ended()
        self._static.schedule_sync()
        if not self._stopping:
            self._store.delete_pod(uid)

    def pods(self) -> list[str]:
        """The node's pods, as namespace/name."""
        return [f"{each.namespace}/{each.name}" for each in self._registry.reports()]

    @property
    def supervisor(self) -> Supervisor:
        """Supervises the agent's parts and pod workers."""
        return self._supervisor
