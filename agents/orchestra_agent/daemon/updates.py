"""Carries out the master's orders: which pods, Services, ConfigMaps and Secrets this node has."""

import asyncio
from collections.abc import Callable

from orchestra.base.log import get_logger
from orchestra.base.units import NS_PER_MS, NS_PER_SECOND
from orchestra.objects.pods.phases import FINISHED
from orchestra.objects.pods.static_pods import is_static, mirrored_hash
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import core, discovery
from orchestra_agent.daemon.restore_grace import Bridge
from orchestra_agent.network.node_network import NodeNetwork
from orchestra_agent.pod_model.lifecycle import events
from orchestra_agent.pod_model.lifecycle.unknown_exits import SPAWNER_LOST, UnknownExit
from orchestra_agent.pods.context import WorkerContext
from orchestra_agent.pods.messages import PodChanged
from orchestra_agent.pods.registry import PodRegistry
from orchestra_agent.pods.worker_factory import new_worker
from orchestra_agent.volumes.directory import PodDirectory, remove_others

log = get_logger("agent")

# For a pod whose object is gone from the API.
_ORPHAN_GRACE_NS = 1 * NS_PER_SECOND


class _InitialList:
    """The objects that a new session lists first. The node removes what is not in it."""

    def __init__(self) -> None:
        self.pods: set[str] = set()
        # They start after unwanted pods were told to stop, whose ports they may need.
        self.new: dict[str, core.Pod] = {}
        self.services: set[tuple[str, str]] = set()
        self.slices: set[tuple[str, str]] = set()


class OrderHandler:
    """Starts and stops pods and passes Services on to the network.

    report: sends a pod's status. closed: set when the agent ends, so that no pod starts.
    """

    def __init__(
        self,
        context: WorkerContext,
        registry: PodRegistry,
        network: NodeNetwork,
        report: Callable[[wire.PodReport], None],
    ) -> None:
        self._context = context
        self._registry = registry
        self._network = network
        self._report = report
        self._initial: _InitialList | None = None
        # Pods that ran before a reboot, until a master has listed the node's pods.
        self._stored: dict[str, core.Pod] = {}
        self._lost = SPAWNER_LOST
        self._bridge = Bridge(network.catalog, context.volumes)
        self.closed = False

    def restore(self, pods: dict[str, core.Pod], lost: UnknownExit) -> None:
        """Takes the pods of the local store. lost: the exit to record for their containers."""
        self._stored = {uid: pod for uid, pod in pods.items() if self._registry.get(uid) is None}
        self._lost = lost
        for uid, pod in self._stored.items():
            if pod.status.phase not in FINISHED:
                from orchestra_agent.pod_model.lifecycle import checkpoint

                self._network.pods.pool.reserve(uid, checkpoint.addresses_in(pod.status))

    def stored(self, uid: str) -> core.Pod | None:
        """A pod that ran here before a reboot."""
        return self._stored.get(uid)

    def start_static(self, pod: core.Pod) -> None:
        """Starts a pod of the manifest folder."""
        if not self.closed:
            self._start(pod)

    def start_stored(self) -> None:
        """Starts the pods that ran here before a reboot, without a master."""
        for uid, pod in tuple(self._stored.items()):
            if pod.metadata.HasField("deletionTimestamp") or is_static(pod):
                continue
            if self._registry.get(uid) is None:
                log.info(
                    "starting a pod without a master", pod=f"{pod.metadata.namespace}/{pod.metadata.name}"
                )
                self._start(pod)

    async def stop_duplicates(self) -> None:
        """Stops all pods but static ones, because another machine with this node's name runs them."""
        self._stored.clear()
        for worker in self._registry:
            if not worker.state.deleted and not is_static(worker.pod):
                log.error(
                    "stopping a pod: another machine has this node's name and runs it. To run pods here, "
                    "give this agent its own --name and --data-dir",
                    pod=worker.title,
                )  # fmt: skip
                await self._registry.tell(worker, events.Delete(worker.state.plan.grace_ns, undrained=True))

    def _start(self, pod: core.Pod) -> None:
        """Starts a pod. The stored status is used if there is one: it is newer than the master's."""
        # This imports the pods' state machine, which a node without pods does not need.
        from orchestra_agent.pod_model.lifecycle import checkpoint

        known = self._stored.pop(pod.metadata.uid, None)
        before = pod
        if known is not None and known is not pod:
            before = core.Pod(metadata=pod.metadata, spec=pod.spec, status=known.status)
        now_ns = self._context.clock.wall_ns()
        machine = checkpoint.from_status(before, self._context.backoff, now_ns, self._lost)
        self._registry.add(new_worker(pod, self._context, machine))

    async def _start_ordered(self, pod: core.Pod) -> None:
        """Starts a pod that the master has ordered."""
        for uid in self._bridge.displaced_by(pod):
            await self._stop_unlisted(uid)
        if not self.closed and self._registry.get(pod.metadata.uid) is None:
            self._start(pod)

    async def _stop_unlisted(self, uid: str) -> None:
        if (worker := self._registry.get(uid)) is not None:
            log.info("stopping a pod that the master does not list", pod=worker.title)
            await self._registry.tell(worker, events.Delete(worker.state.plan.grace_ns, undrained=True))

    async def run(self) -> None:
        """Does what is due some time after a restore of the masters' store. Endless."""
        await self._bridge.run(self._start_ordered, self._route, self._stop_unlisted)

    async def _route(self) -> None:
        # The end of an initial list does it anyway.
        if self._initial is None:
            await self._network.sync()

    def start_session(self) -> None:
        """Expects the initial list of a new session."""
        self._bridge.deferred.clear()
        self._initial = _InitialList()
        self._context.configs.start_list()
        self._context.volumes.start_list()
        self._network.topology.start_list()
        self._network.policies.start_list()

    async def handle(self, orders: wire.Orders) -> asyncio.Task[None] | None:
        """Carries out orders. Returns what NodeNetwork.sync returns."""
        routes = False
        self._context.drain_delay_ns = orders.drain_delay_ms * NS_PER_MS
        # First, because pods refer to them.
        self._context.volumes.handle(orders)
        for order in orders.orders:
            self._context.configs.handle(order)
        if orders.synced:
            self._context.configs.end_list()
        for order in orders.orders:
            match order.object.WhichOneof("object"):
                case "restored":
                    self._bridge.begin(order.object.restored.age_ms / 1000)
                case "keeps_pods" if self._initial is not None:
                    self._initial.pods.update(self._registry.uids())
                case "service":
                    routes = True
                    self._service(order.object.service, order.removed)
                case "endpoint_slice":
                    routes = True
                    self._slice(order.object.endpoint_slice, order.removed)
        initial = self._initial if orders.synced else None
        if initial is not None:
            routes = True
            if not orders.resumed:
                self._network.catalog.keep_only(initial.services, initial.slices | self._bridge.kept_slices())
        routes |= await self._network.handle(orders)
        await self._network.policies.handle(orders)
        for order in orders.orders:
            if order.object.HasField("pod"):
                if order.token and self._registry.get(uid := order.object.pod.metadata.uid) is None:
                    self._context.tokens.offer(uid, order.token)
                await self._pod(order.object.pod, order.removed)
        if initial is not None:
            self._initial = None
            await self._sync(initial)
        # Half of a list may have a Service without its slices.
        return await self._network.sync() if routes and self._initial is None else None

    async def fail_stranded(self) -> None:
        """Fails the pods whose addresses lead nowhere, so that their controllers replace them."""
        for worker in self._registry if self._network.is_mode_known else ():
            if worker.network.is_stranded:
                why = f"Pod has lost its address {worker.network.addresses[0]}: the node's network changed"
                await self._registry.tell(worker, events.PodFailed("PodNetworkLost", why))

    def _service(self, service: core.Service, removed: bool) -> None:
        key = (service.metadata.namespace, service.metadata.name)
        if removed:
            self._network.catalog.remove_service(*key)
            return
        self._network.catalog.set_service(service)
        if self._initial is not None:
            self._initial.services.add(key)

    def _slice(self, found: discovery.EndpointSlice, removed: bool) -> None:
        key = (found.metadata.namespace, found.metadata.name)
        if removed:
            self._bridge.remove_slice(key)
            return
        self._bridge.set_slice(found)
        if self._initial is not None:
            self._initial.slices.add(key)

    async def _sync(self, initial: _InitialList) -> None:
        """Stops the pods that are not in a complete initial list, then starts its new pods."""
        self._registry.unpack(but=initial.pods)
        for worker in self._registry:
            if worker.uid not in initial.pods and not is_static(worker.pod):
                self._context.volumes.unlist(worker.uid)
                if not self._bridge.lingers(worker.pod, worker.network.addresses):
                    await self._stop_unlisted(worker.uid)
        for uid, pod in initial.new.items():
            if (running := self._registry.get(uid)) is not None:
                # Started meanwhile, without a master.
                await self._registry.tell(running, PodChanged(pod))
            elif not self._bridge.defers(pod):
                await self._start_ordered(pod)
        self._stored.clear()
        self._network.pods.pool.keep_only(self._registry.uids())
        await asyncio.to_thread(remove_others, self._context.settings.data_dir, self._registry.uids)

    def _mirror(self, pod: core.Pod) -> None:
        """Handles a mirror pod, which shows a static pod in the API."""
        worker = self._registry.add_mirror(pod.metadata.uid, mirrored_hash(pod))
        if worker is not None and not pod.metadata.HasField("deletionTimestamp"):
            return
        # Deleted, or its file is gone. The report removes it; a static pod that runs gets a new mirror.
        meta = pod.metadata
        self._report(wire.PodReport(namespace=meta.namespace, name=meta.name, uid=meta.uid, finished=True))

    async def _pod(self, pod: core.Pod, removed: bool) -> None:
        uid = pod.metadata.uid
        if mirrored_hash(pod):
            self._mirror(pod)
            return
        if removed and (static := self._registry.remove_mirror(uid)) is not None:
            # The static pod keeps running: the report creates a new mirror.
            self._report(static.pod_report())
            return
        if self._registry.is_packed(uid) and not removed and not pod.metadata.HasField("deletionTimestamp"):
            # Only its deletion concerns a pod that has ended.
            if self._initial is not None:
                self._initial.pods.add(uid)
            return
        worker = self._registry.get(uid)
        was_deferred = self._bridge.deferred.pop(uid, None) is not None
        if self._initial is not None:
            self._initial.new.pop(uid, None)
        if removed:
            if worker is not None:
                self._context.volumes.unlist(uid)
                await self._registry.tell(worker, events.Delete(_ORPHAN_GRACE_NS, undrained=True))
            return
        if self._initial is not None:
            self._initial.pods.add(uid)
        if worker is not None:
            await self._registry.tell(worker, PodChanged(pod))
        elif pod.metadata.HasField("deletionTimestamp"):
            await asyncio.to_thread(PodDirectory.of(self._context.settings.data_dir, pod).remove)
            # It is not here. An earlier session may have ended before it reported that.
            meta = pod.metadata
            self._report(
                wire.PodReport(
                    namespace=meta.namespace, name=meta.name, uid=uid, status=pod.status, finished=True
                )
            )
        elif self._initial is not None:
            self._initial.new[uid] = pod
        elif not (was_deferred and self._bridge.defers(pod)):
            await self._start_ordered(pod)
