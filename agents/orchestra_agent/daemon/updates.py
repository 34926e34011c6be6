"""Applies the master's updates: pods, Services and more.

Each session begins with a snapshot of all objects that the node needs, which ends with the batch marked
`synced`. An object is "listed" if it is in that snapshot. A pod is "unlisted" if it is on the node, but the
master no longer has it.

For a short time after a restore from a backup, `RestoreGracePeriod` holds back the master's EndpointSlices,
lets unlisted pods that get traffic keep running, and delays the start of pods with PersistentVolumeClaims.
"""

import asyncio
from collections.abc import Callable
from typing import TYPE_CHECKING

from orchestra.aio.actor import actor_of
from orchestra.aio.waiting import spawn
from orchestra.base.log import get_logger
from orchestra.base.units import NS_PER_MS, NS_PER_SECOND
from orchestra.objects.pods.network import POD_NETWORK_LOST
from orchestra.objects.pods.phases import FINISHED
from orchestra.objects.pods.static_pods import is_static, mirrored_hash
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import core, discovery
from orchestra_agent.daemon.own_endpoints import OwnEndpoints
from orchestra_agent.daemon.restore_grace import RestoreGracePeriod
from orchestra_agent.network.node_network import NodeNetwork
from orchestra_agent.pod_model.lifecycle import events
from orchestra_agent.pod_model.lifecycle.states import Stage
from orchestra_agent.pod_model.lifecycle.unknown_exits import SPAWNER_LOST, UnknownExit
from orchestra_agent.pods.context import WorkerContext
from orchestra_agent.pods.messages import NetworkChanged, PodChanged
from orchestra_agent.pods.registry import PodRegistry
from orchestra_agent.pods.worker_factory import new_worker
from orchestra_agent.volumes.directory import PodDirectory, remove_orphaned_directories

if TYPE_CHECKING:
    from orchestra_agent.volumes.csi.manager import CsiManager

log = get_logger("agent")

# The grace period of a pod whose object is already gone from the API, as after a forced deletion.
_ORPHAN_GRACE_NS = 1 * NS_PER_SECOND


class _InitialSnapshot:
    """The objects received so far in a session's snapshot. When it ends, the node drops unlisted objects."""

    def __init__(self) -> None:
        # The uids of the listed pods.
        self.pods: set[str] = set()
        # By uid: the listed pods that do not run yet. They start only after the unlisted pods have been told
        # to stop, because they may need the same ports.
        self.new: dict[str, core.Pod] = {}
        # The (namespace, name) of the listed Services and EndpointSlices.
        self.services: set[tuple[str, str]] = set()
        self.slices: set[tuple[str, str]] = set()


class UpdateHandler:
    """Starts and stops pods and passes Services on to the network.

    `report` sends a pod's status to the master.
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
        # None except while a session's snapshot arrives.
        self._initial: _InitialSnapshot | None = None
        self._has_had_snapshot = False
        # By uid: the pods that the previous agent process saved on disk, and whose containers are gone, as
        # after a reboot. Each is kept until it starts again, or the first snapshot is complete.
        self._stored: dict[str, core.Pod] = {}
        # The exit status to report for a container that is gone, although its pod's status shows it running.
        self._unknown_exit = SPAWNER_LOST
        self._restore_grace = RestoreGracePeriod(network.catalog, context.volumes)
        self._own_endpoints = OwnEndpoints(
            context.settings.name, network.catalog, self._pods_at, self._restore_grace.set_slice
        )
        registry.observers.add(self._own_endpoints.pod_changed)
        # By uid: the tasks that wait for a CSI driver before they report a deleted pod without a worker.
        self._unpublishing: dict[str, asyncio.Task[None]] = {}
        # Set when the agent shuts down, so that no more pods start.
        self.closed = False

    def restore(self, pods: dict[str, core.Pod], unknown_exit: UnknownExit) -> None:
        """Takes the pods that the previous agent process saved on disk, and reserves their IP addresses.

        This is part of the agent's start, and is unrelated to backups. `unknown_exit` is the exit status to
        report for those of their containers that were running.
        """
        self._stored = {uid: pod for uid, pod in pods.items() if self._registry.get(uid) is None}
        self._unknown_exit = unknown_exit
        for uid, pod in self._stored.items():
            if pod.status.phase not in FINISHED:
                from orchestra_agent.pod_model.lifecycle import checkpoint

                self._network.pods.pool.reserve(uid, checkpoint.addresses_in(pod.status))

    def stored(self, uid: str) -> core.Pod | None:
        """Returns the pod as it was saved on disk, or None if none is kept or it has been started again."""
        return self._stored.get(uid)

    def start_static(self, pod: core.Pod) -> None:
        """Starts a static pod, which comes from a manifest file or runs the proxy."""
        if not self.closed:
            self._start(pod)

    def start_stored(self) -> None:
        """Starts the pods that ran here before a reboot. It is called if no master can be reached in time."""
        for uid, pod in tuple(self._stored.items()):
            if pod.metadata.HasField("deletionTimestamp") or is_static(pod):
                continue
            if pod.spec.restartPolicy == "Never" and pod.status.phase in ("", "Pending"):
                # It may have run just before a power cut, which only the master would know.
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
                await self._registry.tell(
                    worker, events.PodDeleted(worker.state.plan.grace_ns, skip_drain=True)
                )

    def _start(self, pod: core.Pod) -> None:
        """Starts a pod, or continues it from the later of its statuses on disk and at the master."""
        # This imports the pods' state machine, which a node without pods does not need.
        from orchestra_agent.pod_model.lifecycle import checkpoint

        stored = self._stored.pop(pod.metadata.uid, None)
        with_status = pod
        if stored is not None and stored is not pod:
            status = checkpoint.later_status(stored.status, pod.status)
            with_status = core.Pod(metadata=pod.metadata, spec=pod.spec, status=status)
        now_ns = self._context.clock.wall_ns()
        # None if the pod has never run.
        machine = checkpoint.machine_from_status(
            with_status, self._context.backoff, now_ns, self._unknown_exit
        )
        self._registry.add(new_worker(pod, self._context, machine))

    async def _start_assigned(self, pod: core.Pod) -> None:
        """Starts a pod that the master has assigned to this node.

        After a restore from a backup, unlisted pods may still run. They are stopped first if they share a
        PersistentVolumeClaim with this pod.
        """
        for uid in self._restore_grace.pop_conflicting_pods(pod):
            await self._stop_unlisted(uid)
        if not self.closed and self._registry.get(pod.metadata.uid) is None:
            self._start(pod)

    async def _stop_unlisted(self, uid: str) -> None:
        if (worker := self._registry.get(uid)) is not None:
            log.info("stopping a pod that the master does not list", pod=worker.title)
            await self._registry.tell(worker, events.PodDeleted(worker.state.plan.grace_ns, skip_drain=True))

    async def run(self) -> None:
        """Runs the timers of `RestoreGracePeriod`, which start and stop the delayed pods. Never returns."""
        await self._restore_grace.run(self._start_assigned, self._sync_network, self._stop_unlisted)

    async def follow_own_endpoints(self) -> None:
        await self._own_endpoints.run(self._sync_network)

    def _pods_at(self, address: str) -> list[core.Pod]:
        return [each.pod_with_status() for each in self._registry if address in each.network.addresses]

    async def _sync_network(self) -> None:
        # During a snapshot this is not needed, because its end syncs the network anyway.
        if self._initial is None:
            await self._network.sync()

    def start_session(self) -> None:
        """Prepares for the initial snapshot of a new session."""
        self._restore_grace.deferred.clear()
        self._initial = _InitialSnapshot()
        self._context.configs.start_list()
        self._context.volumes.start_list()
        self._network.topology.start_list()
        self._network.policies.start_list()
        self._network.pods.compose_pods.start_list()

    async def handle(self, orders: wire.Orders) -> asyncio.Task[None] | None:
        """Applies one batch. Returns a task that ends when changed Services are in effect, or None."""
        needs_network_sync = False
        # In a large cluster, the master needs this much extra time to take a deleted pod out of its Services
        # on all nodes.
        self._context.drain_delay_ns = orders.drain_delay_ms * NS_PER_MS
        # Volumes, ConfigMaps and Secrets come first, because pods refer to them.
        self._context.volumes.handle(orders)
        for order in orders.orders:
            self._context.configs.handle(order)
        if orders.synced:
            self._context.configs.end_list()
        for order in orders.orders:
            match order.object.WhichOneof("object"):
                case "restored":
                    self._restore_grace.begin(order.object.restored.age_ms / 1000)
                # The master knows that the node's pods are up to date, and sends this marker instead of them.
                # So every pod on the node counts as listed.
                case "keeps_pods" if self._initial is not None:
                    self._initial.pods.update(self._registry.uids())
                case "service":
                    needs_network_sync = True
                    self._update_service(order.object.service, order.removed)
                case "endpoint_slice":
                    needs_network_sync = True
                    self._update_slice(order.object.endpoint_slice, order.removed)
        initial = self._initial if orders.synced else None
        if initial is not None:
            needs_network_sync = True
            # A `resumed` snapshot has only the Services and slices that changed since the last session, so
            # the node has to keep the Services and slices that the snapshot omits.
            if not orders.resumed:
                self._own_endpoints.keep_only(initial.slices)
                self._network.catalog.keep_only(
                    initial.services, initial.slices | self._restore_grace.kept_slices()
                )
        needs_network_sync |= await self._network.handle(orders)
        self._network.pods.compose_pods.handle(orders)
        await self._network.policies.handle(orders)
        for order in orders.orders:
            if order.object.HasField("pod"):
                # The master may send a new pod's ServiceAccount token along, which saves a request.
                if order.token:
                    uid = order.object.pod.metadata.uid
                    if self._registry.get(uid) is None:
                        self._context.tokens.offer(uid, order.token)
                await self._update_pod(order.object.pod, order.removed)
        if initial is not None:
            self._initial = None
            await self._finish_snapshot(initial)
            if not self._has_had_snapshot:
                self._has_had_snapshot = True
                # The agent is about to replace its predecessor's rules, and the Services that it has read
                # from the disk may have lacked some that publish ports.
                await self._context.update_published_ports()
        # Do not sync in the middle of a snapshot, where a Service may still lack its slices.
        return await self._network.sync() if needs_network_sync and self._initial is None else None

    async def follow_pod_network(self) -> None:
        """Fails the pods whose IP addresses are no longer routable, so that controllers replace them.

        It also tells the pods on the node's network if they can get addresses now.
        """
        # A node either gives pods their own IPs, or runs them in the host's network. Until the agent knows
        # which, every pod IP would seem stale.
        if not self._network.is_mode_known:
            return
        for worker in self._registry:
            if worker.network.has_stale_address:
                # The pod's IP address is no longer in the node's pod CIDR.
                why = f"Pod has lost its address {worker.network.addresses[0]}: the node's network changed"
                await self._registry.tell(worker, events.PodFailed(POD_NETWORK_LOST, why))
            elif worker.state.stage is Stage.RUNNING and worker.network.can_move_to_pod_network:
                await self._registry.tell(worker, NetworkChanged())

    def _update_service(self, service: core.Service, removed: bool) -> None:
        key = (service.metadata.namespace, service.metadata.name)
        if removed:
            self._network.catalog.remove_service(*key)
            return
        self._network.catalog.set_service(service)
        if self._initial is not None:
            self._initial.services.add(key)

    def _update_slice(self, endpoint_slice: discovery.EndpointSlice, removed: bool) -> None:
        key = (endpoint_slice.metadata.namespace, endpoint_slice.metadata.name)
        if removed:
            self._own_endpoints.forget(key)
            self._restore_grace.remove_slice(key)
            return
        self._own_endpoints.set_slice(endpoint_slice, is_in_snapshot=self._initial is not None)
        if self._initial is not None:
            self._initial.slices.add(key)

    async def _finish_snapshot(self, initial: _InitialSnapshot) -> None:
        """Stops the pods that are missing from a complete snapshot, then starts the snapshot's new pods."""
        # Unlisted pods that have ended need workers again, so that the loop below removes them too.
        self._registry.unpack(except_uids=initial.pods)
        for worker in self._registry:
            if worker.uid not in initial.pods and not is_static(worker.pod):
                # Until the pod has stopped, new pods that need one of its PersistentVolumes have to wait.
                self._context.volumes.mark_pod_unlisted(worker.uid)
                if not self._restore_grace.keep_if_serving(worker.pod, worker.network.addresses):
                    await self._stop_unlisted(worker.uid)
        for uid, pod in initial.new.items():
            if (running := self._registry.get(uid)) is not None:
                # The pod was started from the disk while the snapshot arrived.
                await self._registry.tell(running, PodChanged(pod))
            elif not self._restore_grace.defer_if_needed(pod):
                await self._start_assigned(pod)
        # These were deleted while the node was down.
        deleted = [pod for uid, pod in self._stored.items() if uid not in initial.pods]
        self._stored.clear()
        # Releases the IP addresses of all other pods.
        self._network.pods.pool.keep_only(self._registry.uids())
        for pod in deleted:
            await self._context.keep_logs(pod, pod.status)
        await asyncio.to_thread(
            remove_orphaned_directories, self._context.settings.data_dir, self._registry.uids
        )

    def _update_mirror_pod(self, pod: core.Pod) -> None:
        worker = self._registry.add_mirror(pod.metadata.uid, mirrored_hash(pod))
        if worker is not None and not pod.metadata.HasField("deletionTimestamp"):
            return
        # The mirror pod is being deleted, or the static pod's file is gone. `finished` tells the master to
        # remove the mirror pod from the API. A static pod that still runs then gets a new one.
        meta = pod.metadata
        self._report(wire.PodReport(namespace=meta.namespace, name=meta.name, uid=meta.uid, finished=True))

    async def _unpublish_and_report(self, pod: core.Pod, csi: "CsiManager") -> None:
        """Finishes a pod with CSI volumes that was deleted while the node was down."""
        try:
            csi.release(pod)
            await csi.wait_until_unpublished(pod.metadata.uid)
            await self._report_finished(pod)
        finally:
            del self._unpublishing[pod.metadata.uid]

    async def _report_finished(self, pod: core.Pod) -> None:
        await self._context.keep_logs(pod, pod.status)
        await asyncio.to_thread(PodDirectory.of(self._context.settings.data_dir, pod).remove)
        meta = pod.metadata
        self._report(
            wire.PodReport(
                namespace=meta.namespace, name=meta.name, uid=meta.uid, status=pod.status, finished=True
            )
        )

    async def _update_pod(self, pod: core.Pod, removed: bool) -> None:
        uid = pod.metadata.uid
        if mirrored_hash(pod):
            self._update_mirror_pod(pod)
            return
        static = self._registry.remove_mirror(uid) if removed else None
        if static is not None:
            # A mirror pod was removed. Its static pod keeps running, and this report creates a new mirror.
            self._report(static.pod_report())
            return
        if self._registry.is_packed(uid) and not removed and not pod.metadata.HasField("deletionTimestamp"):
            # The pod has ended and has no worker any more. Only its deletion matters now.
            if self._initial is not None:
                self._initial.pods.add(uid)
            return
        worker = self._registry.get(uid)
        was_deferred = self._restore_grace.deferred.pop(uid, None) is not None
        if self._initial is not None:
            self._initial.new.pop(uid, None)
        if removed:
            if worker is not None:
                self._context.volumes.mark_pod_unlisted(uid)
                # Controllers do not wait for a pod without a grace period, so its successor may come next.
                worker.network.mark_closing()
                await self._registry.tell(worker, events.PodDeleted(_ORPHAN_GRACE_NS, skip_drain=True))
            return
        if self._initial is not None:
            self._initial.pods.add(uid)
        if worker is not None:
            await self._registry.tell(worker, PodChanged(pod))
        elif pod.metadata.HasField("deletionTimestamp"):
            # The deleted pod does not run here. An earlier session may have ended before it reported that.
            csi = actor_of(self._context.csi)
            if csi is None or not csi.has_volumes(uid):
                await self._report_finished(pod)
            elif uid not in self._unpublishing:
                self._unpublishing[uid] = spawn(self._unpublish_and_report(pod, csi), "unpublish")
        elif self._initial is not None:
            self._initial.new[uid] = pod
        elif not (was_deferred and self._restore_grace.defer_if_needed(pod)):
            await self._start_assigned(pod)
