"""The scheduler: binds pods to nodes, and reports why others cannot be scheduled."""

import asyncio
from collections import OrderedDict
from collections.abc import Callable, Coroutine, Sequence
from dataclasses import replace
from functools import partial

from orchestra.aio.slices import give_way
from orchestra.aio.supervisor import Supervisor
from orchestra.base.clock import Clock
from orchestra.base.errors import ApiError, Conflict, NotFound
from orchestra.base.log import get_logger
from orchestra.base.units import NS_PER_SECOND
from orchestra.control.scheduling.claims import PodClaims, VolumeNeeds
from orchestra.control.scheduling.cycle import Cycle
from orchestra.control.scheduling.nearest import NearestNodes
from orchestra.control.scheduling.pod_states import (
    failure_counts_ns,
    has_new_needs,
    mark_unschedulable,
    matters,
)
from orchestra.control.scheduling.preemption import Preemption
from orchestra.control.scheduling.preemptor import Preemptor
from orchestra.control.scheduling.queue import SchedulingQueue
from orchestra.control.scheduling.shape import PodShape, is_for_this_scheduler, shape_of
from orchestra.control.scheduling.trial import why_unplaced
from orchestra.control.scheduling.view import ClusterView
from orchestra.control.scheduling.waiting import WaitingPods
from orchestra.objects.copying import copy_of
from orchestra.objects.kinds import (
    CSI_DRIVER,
    CSI_STORAGE_CAPACITY,
    NAMESPACE,
    NETWORK_POLICY,
    NODE,
    POD,
    ApiObject,
    Kind,
    name_of,
)
from orchestra.objects.pods.labels import labels_of
from orchestra.objects.pods.phases import FINISHED
from orchestra.objects.traffic.selecting import PolicySelections
from orchestra.objects.volumes import SELECTED_NODE
from orchestra.objects.volumes.matching import UNBOUND, claim_key, reservation_key
from orchestra.pb import core, storage
from orchestra.store.events import Recorder
from orchestra.store.informer import Informers
from orchestra.store.objects import ObjectStore
from orchestra.store.objects.authors import SCHEDULER
from orchestra.store.objects.evicting import BY_API
from orchestra.store.objects.relief import run_workers
from orchestra.store.parts import STATUS
from orchestra.store.space import Space
from orchestra.store.volume_caches import VolumeCaches

log = get_logger("scheduler")

# At most this many pods are scheduled in one round. Their bindings share commits.
BATCH = 256
# A round of costly decisions ends after this time, so that the leader's other work goes on.
ROUND_NS = NS_PER_SECOND // 10


class Scheduler:
    """One actor. Its view follows the caches before it starts, and is made again after a crash."""

    def __init__(self, objects: ObjectStore, informers: Informers, recorder: Recorder, clock: Clock) -> None:
        self._objects = objects
        self._pods = informers.of(POD)
        self._nodes = informers.of(NODE)
        self._namespaces = informers.of(NAMESPACE)
        self._recorder = recorder
        self._clock = clock
        self._dirty: OrderedDict[tuple[int, str, str], None] = OrderedDict()
        self._wake = asyncio.Event()
        self._volumes = VolumeCaches(informers)
        self._preemptor = Preemptor(objects, informers, recorder)
        self._policies = informers.of(NETWORK_POLICY)
        self.selections = PolicySelections()
        self.space = Space(on_room=partial(self._retry_users, UNBOUND))
        self._drivers = informers.of(CSI_DRIVER), informers.of(CSI_STORAGE_CAPACITY)
        self._nearest = NearestNodes(self._pods, recorder, lambda: self._cycle)
        self._reset()
        self._has_run = False
        for informer in (self._volumes.classes, self._volumes.volumes, self._volumes.claims, *self._drivers):
            informer.subscribe(self.space.changed)
        self._policies.subscribe(self._policy_changed)
        self._volumes.claims.subscribe(partial(self._storage_changed, claim_key))
        self._volumes.volumes.subscribe(partial(self._storage_changed, reservation_key))
        self._volumes.classes.subscribe(lambda old, new: self._retry_users(UNBOUND))
        self._pods.subscribe(self._pod_changed)
        for kind, informer in ((NODE, self._nodes), (NAMESPACE, self._namespaces)):
            informer.subscribe(partial(self._changed, kind))

    def _reset(self) -> None:
        self._view = ClusterView()
        self._cycle = Cycle(self._view, seed=self._clock.monotonic_ns() & 0xFFFFFFFF)
        self._claims = PodClaims(self._volumes, self._view, self.space)
        self._queue = SchedulingQueue()
        self._waiting = WaitingPods(self._cycle, self._clock.monotonic_ns)
        self._has_node_changed = False
        self._uids: dict[str, str] = {}
        # The uids of pods whose binding is being written, or is not in the cache yet.
        self._assumed: set[str] = set()
        # The uids of pods that cannot be bound yet, while the writes for that are under way.
        self._awaited: set[str] = set()

    def start(self, supervisor: Supervisor) -> None:
        """Starts the scheduler under a supervisor."""
        supervisor.start("scheduler", self.run, queue_length=lambda: len(self._queue))
        supervisor.start("nearest-nodes", self._nearest.run)

    def release(self) -> None:
        """Drops the view of a scheduler that has stopped."""
        self._dirty.clear()
        self._reset()

    def why_unplaced(self, pods: Sequence[core.Pod], node: core.Node, present: Sequence[core.Pod]) -> str:
        """Says why pods could not move to a node that has the pods `present`; "" if they could."""
        return why_unplaced(pods, node, present, self.selections, self._cycle)

    def _pod_changed(self, old: core.Pod | None, new: core.Pod | None) -> None:
        if old is None or new is None or matters(old, new, is_only_status=self._pods.changed == STATUS):
            self._changed(POD, old, new)
        if old is not None and new is not None and not new.spec.nodeName and has_new_needs(old, new):
            self._queue.retry(name_of(new))

    def _policy_changed(self, old: ApiObject | None, new: ApiObject | None) -> None:
        self.selections.policy_changed(old, new)
        if old is not None:
            self._queue.retry_parked(self._clock.monotonic_ns())
            self._wake.set()

    def _storage_changed(self, key_of: Callable[[ApiObject], str], old: ApiObject, new: ApiObject) -> None:
        self._retry_users(key_of(old if new is None else new))

    def _retry_users(self, key: str) -> None:
        """Tries the pods of a claim again; for UNBOUND, those of all claims without a volume."""
        for claim in map(claim_key, self._volumes.claims_for(key)) if key == UNBOUND else [key]:
            for pod in self._volumes.pods_with(claim):
                self._queue.retry(f"{pod.metadata.namespace}/{pod.metadata.name}")
                self._wake.set()

    def _changed(self, kind: Kind, old: ApiObject | None, new: ApiObject | None) -> None:
        if (obj := old if new is None else new) is not None:
            self._dirty[(kind.number, obj.metadata.namespace, obj.metadata.name)] = None
            self._wake.set()

    async def follow(self) -> None:
        """Keeps the view current while another master leads. Returns once run() has taken over."""
        await self._wait_synced()
        while not self._has_run:
            self._wake.clear()
            try:
                await self._update()
            except Exception:
                self._start_over()
                raise
            self._view.expire_failures(self._clock.monotonic_ns())
            await self._wake.wait()

    async def _wait_synced(self) -> None:
        others = self._policies, self._preemptor.budgets, *self._volumes.informers, *self._drivers
        for informer in (self._nodes, self._namespaces, *others):
            if informer is not self._pods:
                await informer.synced.wait()

    def _start_over(self) -> None:
        """Empties the view after a crash. The next update fills it."""
        self._reset()
        for informer in (self._namespaces, self._nodes, self._pods):
            self._dirty.update(((informer.kind.number, *key), None) for key in informer.all_keys())

    async def run(self) -> None:
        """Schedules pods until cancelled."""
        await self._wait_synced()
        await self._pods.synced.wait()
        if self._has_run:
            self._start_over()
        self._has_run = True
        self._wake.set()
        await run_workers(self._round, 1, SCHEDULER)

    async def _round(self) -> None:
        """The next round begins early if a write of this one waits for a webhook."""
        # A policy or a namespace that was stored before a pod counts for it.
        revision = self._pods.revision
        await self._policies.catch_up(revision)
        await self._namespaces.catch_up(revision)
        self._wake.clear()
        await self._update()
        self._retry_helped()
        if await self._schedule():
            self._wake.set()
        else:
            await self._idle()

    async def _idle(self) -> None:
        due = min(
            (ns for ns in (self._queue.next_ns(), self._waiting.next_ns()) if ns is not None), default=None
        )
        seconds = None if due is None else max(0.0, (due - self._clock.monotonic_ns()) / NS_PER_SECOND)
        try:
            async with asyncio.timeout(seconds):
                await self._wake.wait()
        except TimeoutError:
            return

    async def _update(self) -> None:
        """Returns when the view has every change that the caches have now."""
        for _ in range(len(self._dirty)):
            await give_way()
            if not self._dirty:
                return
            number, namespace, name = self._dirty.popitem(last=False)[0]
            if number == NODE.number:
                self._update_node(name)
            elif number == NAMESPACE.number:
                self._update_namespace(name)
            else:
                self._update_pod(namespace, name)

    def _retry_helped(self) -> None:
        """Activates the parked pods that the changes since the last round may have helped."""
        now_ns = self._clock.monotonic_ns()
        if self._has_node_changed:
            self._has_node_changed = False
            self._waiting.nodes_changed()
        for key, fits in self._waiting.helped():
            if fits:
                self._queue.retry(key)
            else:
                self._queue.retry_soon(key, now_ns)

    def _update_namespace(self, name: str) -> None:
        namespace = self._namespaces.get("", name)
        self._view.set_namespace(name, {} if namespace is None else dict(namespace.metadata.labels))

    def _update_node(self, name: str) -> None:
        node = self._nodes.get("", name)
        if self._view.remove_node(name) if node is None else self._view.set_node(node):
            self._has_node_changed = True
            self._queue.retry_parked(self._clock.monotonic_ns())

    def _update_pod(self, namespace: str, name: str) -> None:
        key = f"{namespace}/{name}"
        pod: core.Pod | None = self._pods.get(namespace, name)
        known = self._uids.get(key)
        if known is not None and (pod is None or pod.metadata.uid != known):
            self._forget(key, known)
        if pod is None:
            return
        uid = pod.metadata.uid
        self._uids[key] = uid
        if pod.status.phase in FINISHED:
            self._dequeue(key)
            self._release(uid)
            self._count_failure(pod)
        elif pod.spec.nodeName:
            self._dequeue(key)
            if not self._is_as_assumed(pod) and self._view.place(uid, pod.spec.nodeName, shape_of(pod)):
                self._queue.retry_parked(self._clock.monotonic_ns())
            self._assumed.discard(uid)
        elif pod.metadata.HasField("deletionTimestamp") or not is_for_this_scheduler(pod.spec):
            self._dequeue(key)
            self._release(uid)
        elif uid not in self._assumed:
            self._queue.add(key, pod.spec.priority)

    def _is_as_assumed(self, pod: core.Pod) -> bool:
        """Whether the view has a pod already that has just been bound. That saves making its shape again."""
        uid = pod.metadata.uid
        if uid not in self._assumed or self._view.node_of(uid) != pod.spec.nodeName:
            return False
        placed, is_ending = self._view.placed_shape(uid), pod.metadata.HasField("deletionTimestamp")
        return placed is not None and placed.labels == labels_of(pod) and not is_ending

    def _dequeue(self, key: str) -> None:
        self._queue.remove(key)
        self._waiting.remove(key)

    def _count_failure(self, pod: core.Pod) -> None:
        if any(each.reason == BY_API.reason for each in pod.status.conditions):
            # A drain has ended it. That must not keep pods off the node when it is back.
            return
        controller = next((o.uid for o in pod.metadata.ownerReferences if o.controller), None)
        if controller and (for_ns := failure_counts_ns(pod, self._clock.wall_ns())):
            self._view.failed(pod.spec.nodeName, controller, self._clock.monotonic_ns() + for_ns)

    def _forget(self, key: str, uid: str) -> None:
        del self._uids[key]
        self._assumed.discard(uid)
        self._dequeue(key)
        self._release(uid)

    def _release(self, uid: str) -> None:
        if self._view.release(uid):
            self._queue.retry_parked(self._clock.monotonic_ns())

    async def _schedule(self) -> bool:
        """Schedules up to BATCH pods. Returns False if none was due."""
        now_ns = self._clock.monotonic_ns()
        self._view.expire_failures(now_ns)
        writes: list[Callable[[], Coroutine[None, None, None]]] = []
        while len(writes) < BATCH and not (writes and self._clock.monotonic_ns() > now_ns + ROUND_NS):
            if (key := self._queue.pop(now_ns)) is None:
                break
            pod = self._pods.get(*key.split("/", 1))
            if pod is None:
                self._dequeue(key)
                continue
            node, needs, preemption, refused = self._place(pod)
            if (following := self._waiting.tried(key)) is not None:
                self._queue.retry(following)
            if refused is None:
                self._waiting.remove(key)
            else:
                self._waiting.add(key, self._queue.rank(key), refused)
                self._nearest.refused(pod, refused, needs.obstacle)
            if node is not None and preemption is None and not needs.unbound:
                self._assumed.add(pod.metadata.uid)
                writes.append(partial(self._bind, pod, node))
                continue
            # With unbound claims it keeps its room on the node while the binder works.
            is_plain = refused is not None and not refused.volume_nodes and not refused.policy
            is_watched = is_plain and not self._preemptor.may_preempt(pod)
            self._queue.failed(key, now_ns, parked=True, is_watched=is_watched)
            if pod.metadata.uid not in self._awaited:
                self._awaited.add(pod.metadata.uid)
                if node is not None and preemption is None:
                    for claim in needs.unbound:
                        self.space.give(claim, node)
                writes.append(partial(self._prepare, pod, node, needs, preemption))
                if preemption is not None:
                    # The next plan has to know of these victims.
                    break
        async with asyncio.TaskGroup() as group:
            for write in writes:
                group.create_task(write())
        return bool(writes)

    async def _prepare(
        self, pod: core.Pod, node: str | None, needs: VolumeNeeds, preemption: Preemption | None
    ) -> None:
        """Makes the writes for a pod that cannot be bound yet."""
        try:
            if preemption is not None:
                await self._preempt(pod, preemption, needs.obstacle)
            elif node is None:
                await self._report_unschedulable(pod, needs.obstacle)
            else:
                if needs.awaited:
                    self._recorder.record(pod, "Normal", "WaitForVolume", needs.awaited)
                await asyncio.gather(*(self._select_node(name_of(pod), each, node) for each in needs.unbound))
        finally:
            self._awaited.discard(pod.metadata.uid)

    def _place(self, pod: core.Pod) -> tuple[str | None, VolumeNeeds, Preemption | None, PodShape | None]:
        """Puts a pod on a node of the view. Without a node, the needs' obstacle says why.

        The last result is the shape that no node takes, if that is why.

        With a preemption the pod does not fit yet, but keeps others from taking the room of its victims.
        """
        uid, shape = pod.metadata.uid, shape_of(pod)
        policy = self.selections.first_of(pod)
        before = self._view.node_of(uid)
        self._view.release(uid)
        needs, node, preemption = self._claims.needs(pod), None, None
        refused = None
        if not needs.obstacle:
            limited = shape
            if needs.nodes or policy:
                limited = replace(shape, volume_nodes=tuple(needs.nodes), policy=policy)
            # The binder may be making volumes on the node of an earlier try.
            earlier = self._view.nodes.get(before or needs.selected)
            if earlier is not None and self._cycle.refusal(limited, earlier) is None:
                node = earlier.name
            else:
                decision = self._cycle.choose(limited)
                node, needs.obstacle = decision.node, "" if decision.node else decision.message
            if node is None:
                self.space.wait_for(needs.refused)
                preemption = self._preemptor.plan(self._cycle, self._assumed, pod, limited)
                node, refused = (preemption.node, None) if preemption else (None, limited)
        if node is not None:
            self._view.place(uid, node, shape)
        if before not in (None, node):
            self._queue.retry_parked(self._clock.monotonic_ns())
        return node, needs, preemption, refused

    async def _preempt(self, pod: core.Pod, preemption: Preemption, obstacle: str) -> None:
        for victim in preemption.victims:
            if victim.is_harmless and not victim.pod.spec.nodeName:
                self._release(victim.pod.metadata.uid)
        try:
            await self._preemptor.evict(preemption, pod)
        except ApiError as error:
            log.info("preemption failed, retrying", pod=name_of(pod), error=error)
            self._queue.failed(name_of(pod), self._clock.monotonic_ns(), parked=False)
        await self._report_unschedulable(pod, obstacle, preemption.node)

    async def _select_node(self, key: str, claim: storage.PersistentVolumeClaim, node: str) -> None:
        """Tells the binder where a claim's volume has to be. key: of its pod."""
        if claim.metadata.annotations.get(SELECTED_NODE) == node:
            return
        changed = copy_of(claim)
        changed.metadata.annotations[SELECTED_NODE] = node
        try:
            await self._objects.update(changed)
        except ApiError as error:
            self.space.take_back(claim.metadata.uid)
            log.debug("a claim's node could not be written", claim=claim_key(claim), error=error)
            self._queue.failed(key, self._clock.monotonic_ns(), parked=False)

    async def _bind(self, pod: core.Pod, node: str) -> None:
        key = f"{pod.metadata.namespace}/{pod.metadata.name}"
        await give_way()
        try:
            await self._objects.bind(pod.metadata.namespace, pod.metadata.name, pod.metadata.uid, node)
        except (NotFound, Conflict) as error:
            # The pod is gone, or another scheduler has bound it. The cache will show it.
            log.debug("pod has changed, not bound", pod=key, node=node, error=error)
            self._unassume(pod, key, error)
        except ApiError as error:
            log.warning("binding failed, retrying", pod=key, node=node, error=error)
            self._unassume(pod, key, error)
            if error.is_from_review:
                self._recorder.record(pod, "Warning", "FailedScheduling", f"Binding rejected: {error}")
        else:
            # Only now: if the binding crashes, the pod is still in the queue.
            if self._uids.get(key) == pod.metadata.uid:
                self._queue.remove(key)
            message = f"Successfully assigned {key} to {node}"
            self._recorder.record(pod, "Normal", "Scheduled", message)

    def _unassume(self, pod: core.Pod, key: str, error: ApiError) -> None:
        self._assumed.discard(pod.metadata.uid)
        # After any other error this try or an earlier one may have bound the pod, so it keeps its room.
        if error.is_from_review:
            self._view.release(pod.metadata.uid)
        self._queue.failed(key, self._clock.monotonic_ns(), parked=False)
        self._changed(POD, pod, pod)

    async def _report_unschedulable(self, pod: core.Pod, message: str, nominated: str = "") -> None:
        """Sets the condition PodScheduled to False, and the nominated node, unless they are so already."""
        its, change = pod.metadata, partial(mark_unschedulable, message, nominated, self._clock.wall_ns())
        self._recorder.record(pod, "Warning", "FailedScheduling", message)
        try:
            await self._objects.mutate(
                POD, its.namespace, its.name, change, subresource="status", uid=its.uid
            )
        except ApiError as error:
            log.debug("the condition PodScheduled could not be written", pod=name_of(pod), error=error)
