"""The scheduler's main loop: binds pending pods to nodes, and reports why others cannot be scheduled.

Every master has a Scheduler. `follow` keeps its cache current, and `start` begins scheduling once the master
is the leader. The scheduler works in "rounds". A round applies the informers' changes to the cache, chooses
nodes for a batch of pods one after the other, and then makes all their writes concurrently.
"""

import asyncio
from collections.abc import Callable, Coroutine, Mapping, Sequence
from functools import partial
from typing import TYPE_CHECKING

from orchestra.aio.actor import Actor
from orchestra.aio.loading import import_in_thread
from orchestra.aio.supervisor import Supervisor
from orchestra.aio.time_slicing import yield_if_due
from orchestra.apiserver import ObjectStore
from orchestra.apiserver.authors import SCHEDULER
from orchestra.apiserver.recorder import Recorder
from orchestra.apiserver.worker_pool import run_workers
from orchestra.base.clock import Clock
from orchestra.base.units import NS_PER_SECOND
from orchestra.control.home.tracker import Home
from orchestra.control.scheduling.binding import Binder
from orchestra.control.scheduling.cache import SchedulerCache
from orchestra.control.scheduling.model.pod_states import affects_scheduling, has_new_spec_or_labels
from orchestra.control.scheduling.model.work_budget import DecisionPaused
from orchestra.control.scheduling.nearest_node import NearestNodeReporter
from orchestra.control.scheduling.placement import Placer
from orchestra.control.scheduling.preemptor import Preemptor
from orchestra.control.scheduling.volume_constraints import PodClaims
from orchestra.informers import Informer, Informers, latest
from orchestra.informers.attachment_caches import AttachmentCaches
from orchestra.informers.change_detection import NO_PART, STATUS
from orchestra.informers.storage_capacity import CapacityTracker, refused_node
from orchestra.objects.kinds import (
    CSI_DRIVER,
    CSI_STORAGE_CAPACITY,
    DEVICE_CLASS,
    NAMESPACE,
    NETWORK_POLICY,
    NODE,
    POD,
    RESOURCE_CLAIM,
    ApiObject,
    Kind,
    ObjectT,
    name_of,
)
from orchestra.objects.pods.resources import has_claims
from orchestra.objects.traffic.selecting import PolicySelections
from orchestra.objects.volumes.matching import UNBOUND, claim_key, reservation_key
from orchestra.pb import core, storage

if TYPE_CHECKING:
    from orchestra.aio.prometheus import Metrics
    from orchestra.control.scheduling.device_claims import DeviceClaims
    from orchestra.control.scheduling.meter import SchedulerMeter
    from orchestra.pb import networking

# At most this many pods are scheduled in one round. The store commits their bindings together.
BATCH = 256
# A round ends once its decisions have taken this long, so that later decisions see the latest changes.
ROUND_NS = NS_PER_SECOND // 10
# No change in the cluster ends the wait of a pod that is too new for a public node.
_TOO_NEW_RETRY_NS = 3 * NS_PER_SECOND

_Write = Callable[[], Coroutine[None, None, object]]
# The default time budget is shared with the controllers, whose hundreds of tasks would starve the scheduler.
# `for_cache` selects the one that is reserved for the informers and the scheduler.
_yield_if_due = partial(yield_if_due, for_cache=True)


class Scheduler(Actor):
    """The scheduler of one master. After a crash of `run`, it rebuilds its cache from the informers."""

    def __init__(self, objects: ObjectStore, informers: Informers, recorder: Recorder, clock: Clock) -> None:
        self._objects = objects
        self._informers = informers
        self._pods = informers.of(POD)
        self._nodes = informers.of(NODE)
        self._namespaces = informers.of(NAMESPACE)
        self._recorder = recorder
        self._clock = clock
        self._wake = asyncio.Event()
        self._volumes = AttachmentCaches(informers)
        self._preemptor = Preemptor(objects, informers, recorder)
        self._policies = informers.of(NETWORK_POLICY)
        self.selections = PolicySelections()
        self.home = Home(objects, informers, clock)
        self.space = CapacityTracker(on_room=partial(self._retry_pods_of_claim, UNBOUND))
        self._csi_informers = informers.of(CSI_DRIVER), informers.of(CSI_STORAGE_CAPACITY)
        self._nearest = NearestNodeReporter(self._pods, recorder, lambda: self._cache.cycle)
        # Allocates ResourceClaims. None until a claim or a DeviceClass exists, or a pending pod has a claim.
        self._devices: DeviceClaims | None = None
        # Whether the next round has to create `_devices`.
        self._needs_devices = False
        self._device_informers: tuple[Informer, ...] = (
            informers.of(RESOURCE_CLAIM),
            informers.of(DEVICE_CLASS),
        )
        # Returns the annotations to add to a pod that is being bound to a node. The master sets it.
        self.binding_annotations: Callable[[core.Pod, str], Mapping[str, str]] = lambda pod, node: {}
        self._reset()
        self._has_run = False
        self._meter: SchedulerMeter | None = None
        for informer in (
            self._volumes.classes,
            self._volumes.volumes,
            self._volumes.claims,
            *self._csi_informers,
        ):
            informer.subscribe(self.space.object_changed)
        self._policies.subscribe(self._policy_changed)
        self.home.on_change = self._retry_unschedulable
        informers.of(DEVICE_CLASS).subscribe(lambda old, new: self._wake.set())
        self._volumes.claims.subscribe(self._claim_changed)
        self._volumes.attachments.subscribe(self._volume_limits_changed, parts=NO_PART)
        self._volumes.csi_nodes.subscribe(self._csi_node_changed)
        informers.of(CSI_DRIVER).subscribe(self._volume_limits_changed)
        self._volumes.volumes.subscribe(partial(self._storage_changed, reservation_key))
        self._volumes.classes.subscribe(lambda old, new: self._retry_pods_of_claim(UNBOUND))
        self._pods.subscribe(self._pod_changed)
        self._nodes.subscribe(partial(self._changed, NODE))
        self._namespaces.subscribe(partial(self._changed, NAMESPACE))

    def _reset(self) -> None:
        self._cache = cache = SchedulerCache(self._informers, self._clock, self._wake.set)
        self.mailbox = self._queue = cache.queue
        claims = PodClaims(self._volumes, cache.view, self.space)
        self._placer = Placer(
            cache, claims, self.selections, self.home, self._preemptor, self.space, self._clock
        )
        self._binder = Binder(self._objects, cache, self._preemptor, self.space, self._recorder, self._clock)

    def start(self, supervisor: Supervisor) -> None:
        supervisor.start("scheduler", self, vital=True)
        supervisor.start("home-records", self.home.records.run)
        supervisor.start("home-labels", self.home.label_nodes)
        supervisor.start("nearest-nodes", self._nearest.run)

    def release(self) -> None:
        """Frees the memory of the cache, after the scheduler has stopped."""
        self._reset()
        self._devices = None

    def add_metrics(self, metrics: "Metrics") -> None:
        """Adds kube-scheduler's metrics to a scrape. The first call begins to measure."""
        from orchestra.control.scheduling.meter import SchedulerMeter

        self._meter = self._meter or SchedulerMeter(self._clock)
        self._meter.add_to(metrics, self._queue)

    def why_unplaced(self, pods: Sequence[core.Pod], node: core.Node, present: Sequence[core.Pod]) -> str:
        """Returns why `pods` could not move to a node that has the pods `present`, or "" if they could."""
        from orchestra.control.scheduling.algorithm.fit_check import why_unplaced

        why = why_unplaced(pods, node, present, self.selections, self._cache.cycle)
        if why or self._devices is None or not any(map(has_claims, pods)):
            return why
        return self._devices.why_no_devices(pods, node.metadata.name)

    def _pod_changed(self, old: core.Pod | None, new: core.Pod | None) -> None:
        # While this handler runs, `changed_parts` says which top-level fields may differ between `old` and
        # `new`.
        if (
            old is None
            or new is None
            or affects_scheduling(old, new, is_only_status=self._pods.changed_parts == STATUS)
        ):
            self._changed(POD, old, new)
        if old is not None and new is not None and not new.spec.nodeName and has_new_spec_or_labels(old, new):
            self._queue.retry(name_of(new))

    def _policy_changed(
        self, old: "networking.NetworkPolicy | None", new: "networking.NetworkPolicy | None"
    ) -> None:
        self.selections.policy_changed(old, new)
        if old is not None:
            # A changed or deleted policy may no longer select a pod, which may then use nodes that cannot
            # enforce NetworkPolicies.
            self._retry_unschedulable()

    def _retry_unschedulable(self) -> None:
        self._queue.retry_unschedulable(self._clock.monotonic_ns())
        self._wake.set()

    def _claim_changed(
        self, old: storage.PersistentVolumeClaim | None, new: storage.PersistentVolumeClaim | None
    ) -> None:
        key = claim_key(latest(old, new))
        if not refused_node(old, new):
            self._retry_pods_of_claim(key)
            return
        # These pods wait for their back-off, because the provisioner may refuse every node again and again.
        for pod in self._volumes.pods_using(key):
            self._queue.retry_soon(name_of(pod), self._clock.monotonic_ns())
            self._wake.set()

    def _csi_node_changed(self, old: storage.CSINode | None, new: storage.CSINode | None) -> None:
        if old is not None or self.space.required_drivers:
            self._retry_unschedulable()

    def _volume_limits_changed(self, old: ApiObject | None, new: ApiObject | None) -> None:
        """Retries the unschedulable pods after a CSIDriver has changed or a VolumeAttachment has gone."""
        if old is not None:
            self._retry_unschedulable()

    def _storage_changed(self, key_of: Callable[[ObjectT], str], old: ObjectT, new: ObjectT) -> None:
        self._retry_pods_of_claim(key_of(latest(old, new)))

    def _retry_pods_of_claim(self, key: str) -> None:
        """Retries the pods that use a claim. The key UNBOUND stands for all claims without a volume."""
        claim_keys = map(claim_key, self._volumes.claims_for(key)) if key == UNBOUND else [key]
        for claim in claim_keys:
            for pod in self._volumes.pods_using(claim):
                self._queue.retry(f"{pod.metadata.namespace}/{pod.metadata.name}")
                self._wake.set()

    def _changed(self, kind: Kind, old: ApiObject | None, new: ApiObject | None) -> None:
        self._cache.mark_dirty(kind, latest(old, new))

    async def follow(self) -> None:
        """Keeps the view current while another master leads. Returns once run() has taken over."""
        await self._wait_synced()
        while not self._has_run:
            self._wake.clear()
            try:
                await self._apply_changes()
            except Exception:
                self._start_over()
                raise
            self._cache.view.expire_failures(self._clock.monotonic_ns())
            await self._wake.wait()

    async def _wait_synced(self) -> None:
        """Waits until all informers have synced, except that of the pods."""
        # `_volumes.informers` includes the pods' informer.
        others = self._policies, self._preemptor.budgets, *self._volumes.informers, *self._csi_informers
        for_limits = self._volumes.attachments, self._volumes.csi_nodes
        informers: tuple[Informer, ...] = (self._nodes, self._namespaces, *others, *for_limits)
        for informer in informers:
            if informer is not self._pods:
                await informer.synced.wait()

    def _start_over(self) -> None:
        """Replaces the cache after a crash, and marks all objects as dirty so that it is filled again."""
        self._reset()
        if self._devices is not None:
            self._devices.abandon_writes()
        for informer in (self._namespaces, self._nodes, self._pods):
            self._cache.dirty.update(((informer.kind.number, *key), None) for key in informer.all_keys())

    async def run(self) -> None:
        """Schedules pods until cancelled."""
        await self._wait_synced()
        await self._pods.synced.wait()
        if self._has_run:
            self._start_over()
        self._has_run = True
        await self._apply_changes()
        self._queue.start_backlog()
        self._wake.set()
        await run_workers(self._run_round, count=1, author=SCHEDULER)

    async def _run_round(self) -> None:
        """Runs one round.

        Rounds can overlap. `run_workers` calls this in a loop, but if a write waits for a slow admission
        webhook, it starts the next round in another task without waiting for this one.
        """
        if self._devices is None and (self._needs_devices or any(map(len, self._device_informers))):
            await self._load_devices()
        # Wait until these two informers have reached the same store revision as the pods' informer. A
        # NetworkPolicy or a namespace that was stored before a pod must be known when the pod is scheduled.
        revision = self._pods.revision
        await self._policies.catch_up(revision)
        await self._namespaces.catch_up(revision)
        if self.home.away:
            await self.home.catch_up(revision)
        if self._devices is not None:
            await self._devices.catch_up(revision)
        self._wake.clear()
        await self._apply_changes()
        self._cache.retry_after_changes()
        if self._devices is not None:
            self._devices.retry_waiting()
        if await self._schedule():
            self._wake.set()
        else:
            await self._idle()

    async def _idle(self) -> None:
        """Waits for a change, or until the next retry is due."""
        due = min(
            (ns for ns in (self._queue.next_ns(), self._cache.unschedulable.next_ns()) if ns is not None),
            default=None,
        )
        seconds = None if due is None else max(0.0, (due - self._clock.monotonic_ns()) / NS_PER_SECOND)
        try:
            async with asyncio.timeout(seconds):
                await self._wake.wait()
        except TimeoutError:
            return

    async def _apply_changes(self) -> None:
        """Applies the changes that are pending now. Later ones are left for the next round."""
        for _ in range(len(self._cache.dirty)):
            await _yield_if_due()
            if not self._cache.dirty:
                return
            self._cache.apply_next_change()

    async def _schedule(self) -> bool:
        """Schedules up to BATCH pods. Returns False if none was due."""
        cache = self._cache
        began_ns = self._clock.monotonic_ns()
        cache.view.expire_failures(began_ns)
        writes: list[_Write] = []
        is_due = False
        spent_ns = 0
        while len(writes) < BATCH:
            key = self._queue.pop(began_ns)
            if key is None:
                break
            is_due = True
            namespace, name = key.split("/", 1)
            if (POD.number, namespace, name) in cache.dirty:
                # The pod has changed, and the next round has to apply that change first.
                self._queue.put_back(key)
                break
            step_ns = self._clock.monotonic_ns()
            try:
                if (pod := self._pods.get(namespace, name)) is None:
                    cache.dequeue(key)
                elif self._devices is None and has_claims(pod):
                    self._queue.put_back(key)
                    self._needs_devices = True
                    break
                elif not self._decide(key, pod, writes) or spent_ns > ROUND_NS:
                    break
            except DecisionPaused:
                self._queue.put_back(key)
            spent_ns += self._clock.monotonic_ns() - step_ns
            await _yield_if_due()
        async with asyncio.TaskGroup() as group:
            for write in writes:
                group.create_task(write())
        return is_due

    async def _load_devices(self) -> None:
        await import_in_thread("orchestra.control.scheduling.device_claims")
        from orchestra.control.scheduling.device_claims import DeviceClaims

        devices = DeviceClaims(
            self._objects, self._informers, self._recorder, self._clock, lambda: self._cache, self._wake.set
        )
        await devices.load()
        self._devices = devices

    def _decide(self, key: str, pod: core.Pod, writes: list[_Write]) -> bool:
        """Decides on a pod, and appends the resulting write to `writes`.

        Returns whether the round may continue. Raises: DecisionPaused.
        """
        cache = self._cache
        uid = self._cache.uids[key]
        began_ns = self._clock.monotonic_ns()
        node, needs, preemption, rejected_shape, devices = self._placer.place(key, uid, pod, self._devices)
        if self._meter is not None:
            self._meter.decided(began_ns, has_node=node is not None and preemption is None)
        # When room appears for a group of unschedulable pods, only its first pod is retried. If this was such
        # a pod and there is room for one more, the group's next pod is retried now.
        if (next_key := cache.unschedulable.attempt_finished(key)) is not None:
            self._queue.retry(next_key)
        if rejected_shape is None:
            cache.unschedulable.remove(key)
        else:
            queue_position = self._queue.rank(key)
            cache.unschedulable.add(key, queue_position, rejected_shape)
            self._nearest.enqueue(pod, rejected_shape, needs.obstacle)
        must_wait = bool(needs.unbound) or (devices is not None and devices.must_wait_on(node or ""))
        if node is not None and preemption is None and not must_wait:
            cache.assumed.add(uid)
            write_binding = partial(self._binder.bind, pod, node, self.binding_annotations(pod, node))
            bind: _Write = write_binding
            if self._meter is not None:
                bind = partial(self._meter.bind, write_binding, began_ns, *self._queue.history(key))
            if self._devices is not None and devices is not None:
                bind = self._devices.reserve_before(bind, pod, devices, node)
            writes.append(bind)
            return True
        # The pod has to wait. If it waits for volumes, devices or victims, it stays reserved on the node.
        # `cache.retry_after_changes` retries a pod once it fits a node. But its check does not cover volumes
        # (`claim_constraints`), NetworkPolicies (`policy`) or preemption. A pod that depends on those is
        # retried by `queue.retry_unschedulable`, after every change that might help.
        is_retried_by_cache = (
            rejected_shape is not None
            and not rejected_shape.claim_constraints
            and not rejected_shape.policy
            and not self._preemptor.may_preempt(pod)
        )
        now_ns = self._clock.monotonic_ns()
        self._queue.failed(key, now_ns, unschedulable=True, caller_retries=is_retried_by_cache)
        if needs.is_too_new and needs.obstacle:
            self._queue.retry_by(key, now_ns + _TOO_NEW_RETRY_NS)
        if self._devices is not None and devices is not None:
            writes += self._devices.writes_while_waiting(pod, devices, node, is_preempting=bool(preemption))
            # Volumes and the nomination wait for the extended claim, which admission may refuse.
            if devices.is_transient or (preemption is None and devices.draft_on(node or "") is not None):
                return True
        if uid in cache.preparing:
            return True
        if node is None and preemption is None and not self._binder.admit_report(pod, needs.obstacle):
            return True
        cache.preparing.add(uid)
        if node is not None and preemption is None:
            # Count the claims' sizes as used on the node, although their volumes do not exist yet.
            for claim in needs.unbound:
                self.space.assume_claim(claim, node)
        writes.append(partial(self._binder.prepare, pod, node, needs, preemption))
        # A preemption ends the round, because the next decisions have to see its victims as terminating.
        return preemption is None
