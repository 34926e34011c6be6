"""The scheduler's handling of pods with ResourceClaims (dynamic resource allocation).

`DeviceClaims` is created with the first claim or DeviceClass. It keeps the inventory of `devices/` current
from the informers, retries pods when devices become available, and writes their claims before they are bound.
"""

import heapq
from collections.abc import Callable, Coroutine, Sequence
from functools import partial
from typing import Final, TypeAlias

from orchestra.aio.long_work import compute_in_thread
from orchestra.apiserver import ObjectStore
from orchestra.apiserver.recorder import Recorder
from orchestra.base.clock import Clock
from orchestra.base.errors import ApiError, Conflict, NotFound
from orchestra.base.log import get_logger
from orchestra.base.units import NS_PER_SECOND
from orchestra.control.scheduling.allocations import Allocations, Reservation
from orchestra.control.scheduling.cache import SchedulerCache
from orchestra.control.scheduling.devices.constraints import (
    DeviceNeeds,
    DevicePlanner,
    find_claims,
    is_available_on,
)
from orchestra.control.scheduling.devices.inventory import DeviceInventory
from orchestra.control.scheduling.devices.pacing import SearchPacing
from orchestra.control.scheduling.extended_claims import ExtendedClaims
from orchestra.control.scheduling.model.pod_shape import PodShape, shape_of
from orchestra.informers import Handler, Informers, latest
from orchestra.objects import devices
from orchestra.objects.devices.binding_conditions import deadline_of
from orchestra.objects.devices.extended import ExtendedClaim
from orchestra.objects.devices.selectors import compile_selector
from orchestra.objects.kinds import (
    DEVICE_CLASS,
    DEVICE_TAINT_RULE,
    POD,
    RESOURCE_CLAIM,
    RESOURCE_SLICE,
    ObjectT,
    name_of,
)
from orchestra.objects.pods.resources import has_claims
from orchestra.pb import core, resource

log = get_logger("scheduler")

# After a change that may provide devices, this many waiting pods are retried at once, in the queue's order.
# The others are retried when their back-off ends, so that one free device does not cost an attempt for each.
_RETRIED_AT_ONCE: Final = 16
# Without this pause, a driver that fails at once would be given the same device as fast as it can answer.
_PAUSE_AFTER_FAILURE_NS: Final = 5 * NS_PER_SECOND

# A step that the scheduler runs at the end of its round, concurrently with those for other pods.
Write: TypeAlias = Callable[[], Coroutine[None, None, object]]


class DeviceClaims:
    """Allocates and reserves the claims of the pods that the scheduler places.

    `cache` returns the scheduler's cache, which is replaced after a crash. `wake` starts a scheduling round.
    """

    def __init__(
        self,
        objects: ObjectStore,
        informers: Informers,
        recorder: Recorder,
        clock: Clock,
        cache: Callable[[], SchedulerCache],
        wake: Callable[[], None],
    ) -> None:
        self._informers = informers
        self._recorder = recorder
        self._clock = clock
        self._cache = cache
        self._wake = wake
        self._pods = informers.of(POD)
        self._claims = informers.of(RESOURCE_CLAIM)
        self._inventory = DeviceInventory()
        self._planner = DevicePlanner(self._inventory)
        self._allocations = Allocations(objects, self._claims, self._inventory, self._record_opening)
        self._extended = ExtendedClaims(objects, self._claims, self._inventory, self._record_opening)
        # The inventory's `classes_version` at the last call of `retry_waiting`.
        self._classes_version = 0
        # By the uid of a pod whose binding conditions have failed, when it may get devices again.
        self._paused_until_ns: dict[str, int] = {}
        # The uids of the pods for which `_release` has been ordered, and has not finished.
        self._releasing: set[str] = set()
        # The keys of the pods whose last attempt has found no node, each with its position in the queue.
        self._waiting: dict[str, tuple[int, int]] = {}
        self._pacing = SearchPacing()
        # Whether devices may have become available since the last call of `retry_waiting`.
        self._has_opening = False

    async def load(self) -> None:
        """Fills the inventory from the informers, and keeps it current from then on."""
        # The first expression imports the CEL compiler, which would block the event loop.
        await compute_in_thread(partial(compile_selector, "true"), queue_name="compiling")
        inventory = self._inventory
        self._pods.add_index(devices.BY_RESOURCE_CLAIM, devices.index_keys, sparse=True)
        classes = self._informers.of(DEVICE_CLASS)
        rules = self._informers.of(DEVICE_TAINT_RULE)
        slices = self._informers.of(RESOURCE_SLICE)
        for synced in (classes.synced, rules.synced, slices.synced, self._claims.synced):
            await synced.wait()
        classes.subscribe(self._handler_for(inventory.set_class))
        rules.subscribe(self._handler_for(inventory.set_rule))
        await slices.subscribe_time_sliced(self._handler_for(inventory.set_slice))
        await self._claims.subscribe_time_sliced(self._claim_changed)
        self._pods.subscribe(self._pod_changed, replays=False)

    async def catch_up(self, revision: int) -> None:
        """Waits until the inventory has all changes up to a revision, such as a taint before a new pod."""
        for kind in (DEVICE_CLASS, DEVICE_TAINT_RULE, RESOURCE_SLICE, RESOURCE_CLAIM):
            await self._informers.of(kind).catch_up(revision)

    def _handler_for(self, update: Callable[[str, ObjectT | None], None]) -> Handler[ObjectT]:
        """Returns an informer's handler that passes each change to a method of the inventory."""

        def handle(old: ObjectT | None, new: ObjectT | None) -> None:
            update(latest(old, new).metadata.name, new)
            self._record_opening()

        return handle

    def _claim_changed(self, old: resource.ResourceClaim | None, new: resource.ResourceClaim | None) -> None:
        claim = latest(old, new)
        self._allocations.claim_changed(claim, exists=new is not None)
        self._retry_pods_of(claim)

    def _pod_changed(self, old: core.Pod | None, new: core.Pod | None) -> None:
        if old is None or old.spec.nodeName:
            return
        if new is None or new.spec.nodeName or new.metadata.HasField("deletionTimestamp"):
            self._waiting.pop(name_of(old), None)
            self._pacing.forget(old)
            self._paused_until_ns.pop(old.metadata.uid, None)
            self._extended.end_hold(old.metadata.uid)
        elif devices.claim_names(old) != devices.claim_names(new) or (
            old.status.resourceClaimStatuses != new.status.resourceClaimStatuses
        ):
            self._retry(name_of(new))

    def _retry_pods_of(self, claim: resource.ResourceClaim) -> None:
        namespace = claim.metadata.namespace
        index_key = devices.claim_index_key(namespace, claim.metadata.name)
        for pod in self._pods.by_index(devices.BY_RESOURCE_CLAIM, index_key):
            if not pod.spec.nodeName:
                self._retry(name_of(pod))
        if (owner := devices.owning_pod(claim)) is not None:
            self._retry(f"{namespace}/{owner.name}")

    def _retry(self, key: str) -> None:
        self._cache().queue.retry(key)
        self._wake()

    def _record_opening(self) -> None:
        if self._waiting:
            self._has_opening = True
            self._wake()

    def retry_waiting(self) -> None:
        """Retries the waiting pods if devices may have become available. It is called before each round."""
        if self._classes_version != self._inventory.classes_version:
            self._classes_version = self._inventory.classes_version
            self._retry_pods_of_new_resources()
        if self._has_opening:
            self._has_opening = False
            queue = self._cache().queue
            for key in heapq.nsmallest(_RETRIED_AT_ONCE, self._waiting, key=self._waiting.__getitem__):
                del self._waiting[key]
                queue.retry(key)
            queue.retry_unschedulable(self._clock.monotonic_ns())

    def _retry_pods_of_new_resources(self) -> None:
        """Retries the pods that found no node before a DeviceClass provided their extended resource."""
        queue = self._cache().queue
        for key in queue.unschedulable_keys():
            pod = self._pods.get(*key.split("/", 1))
            if pod is not None and self._planner.class_resources(pod, shape_of(pod)):
                queue.retry_soon(key, self._clock.monotonic_ns())

    def needs(self, pod: core.Pod, shape: PodShape) -> DeviceNeeds | None:
        """Returns the constraints from a pod's claims, or None if it needs none. Raises: DecisionPaused."""
        uid = pod.metadata.uid
        class_resources = self._planner.class_resources(pod, shape)
        if not class_resources and not has_claims(pod):
            self._extended.end_hold(uid)
            return None
        now_ns = self._clock.monotonic_ns()
        paused_until_ns = self._paused_until_ns.get(uid, 0)
        if uid in self._releasing or now_ns < paused_until_ns:
            return DeviceNeeds(
                "its resourceclaims are being deallocated",
                is_transient=True,
                retry_at_ns=paused_until_ns if now_ns < paused_until_ns else None,
            )
        if self._extended.is_under_way(pod):
            return DeviceNeeds("its extended claim is being created", is_transient=True, is_partial=True)
        self._extended.end_hold(uid)
        if self._extended.is_inconsistent(pod):
            return DeviceNeeds("its extended claim is being replaced", is_transient=True)
        wall_ns = self._clock.wall_ns()
        needs = find_claims(pod, partial(self._claims.get, pod.metadata.namespace), wall_ns // NS_PER_SECOND)
        if needs.awaited:
            deadlines_ns = (each * NS_PER_SECOND for each in filter(None, map(deadline_of, needs.allocated)))
            needs.retry_at_ns = min(
                (now_ns + at - wall_ns for at in deadlines_ns if at > wall_ns), default=None
            )
        needs.class_resources = class_resources
        if (needs.unallocated or class_resources) and self._pacing.must_pause(pod, now_ns):
            return DeviceNeeds("the search for its devices pauses", is_transient=True, is_partial=True)
        for claim in filter(self._allocations.is_assumed, needs.unallocated):
            needs.obstacle = f'resourceclaim "{claim.metadata.name}" is being allocated'
            needs.is_transient = True
        if not needs.obstacle:
            cycle = self._cache().cycle
            needs.units = self._pacing.units_so_far(pod)
            try:
                self._planner.restrict(pod, needs, cycle, cycle.potential_nodes(shape))
            finally:
                self._pacing.record_progress(pod, needs.units)
        return needs

    def why_no_devices(self, pods: Sequence[core.Pod], node: str) -> str:
        """Returns why a replacement for one of these pods would get no devices on a node, or ""."""
        cycle = self._cache().cycle
        target = cycle.view.nodes.get(node)
        if target is None:
            return f"the scheduler does not know the node {node} yet"
        for pod in pods:
            claims = (self._claims.get(pod.metadata.namespace, name) for name in devices.claim_names(pod))
            to_allocate = [
                claim for claim in claims if claim is not None and not is_available_on(claim, target)
            ]
            needs = DeviceNeeds(unallocated=to_allocate)
            self._planner.restrict(pod, needs, cycle, target.bit)
            if why := needs.obstacle or next((reason for _, reason in needs.nodes), ""):
                return f'pod "{pod.metadata.name}" ({why})'
        return ""

    def reserve_before(self, bind: Write, pod: core.Pod, needs: DeviceNeeds, node: str) -> Write:
        """Assumes a pod's devices on `node`. Returns a write that reserves its claims, and then binds it."""
        self._pacing.forget(pod)
        reservation = self._assume(pod, needs, node)

        async def reserve_and_bind() -> None:
            if await self._reserve(reservation):
                await bind()
            else:
                cache = self._cache()
                cache.assumed.discard(pod.metadata.uid)
                cache.release(pod.metadata.uid)
                cache.mark_dirty(POD, pod)

        return reserve_and_bind

    def writes_while_waiting(
        self, pod: core.Pod, needs: DeviceNeeds, node: str | None, *, is_preempting: bool
    ) -> list[Write]:
        """Returns the writes for a pod that cannot be bound yet, and that the queue has as unschedulable.

        `node` is the node on which it waits for its volumes, devices or victims, or None if none fits.
        """
        if needs.retry_at_ns is not None:
            self._cache().queue.retry_by(name_of(pod), needs.retry_at_ns)
        if node is None:
            return self._writes_without_node(pod, needs)
        self._pacing.forget(pod)
        if is_preempting:
            return []
        if (draft := needs.draft_on(node)) is not None:
            self._extended.hold(pod, needs.allocations_on(node))
            self._record_success(pod)
            return [partial(self._create_extended_claim, pod, draft)]
        if needs.awaited:
            message = f"waiting for binding conditions for device on node {node}: {needs.awaited}"
            self._recorder.record(pod, "Normal", "BindingConditionsPending", message)
        if not needs.unallocated:
            return []
        # The pod's volumes or devices are about to be prepared for this node, so it must keep the devices.
        return [partial(self._reserve, self._assume(pod, needs, node))]

    def _writes_without_node(self, pod: core.Pod, needs: DeviceNeeds) -> list[Write]:
        """Returns the write that frees a pod's claims, if its next attempt would then have more choice."""
        queue = self._cache().queue
        uid = pod.metadata.uid
        now_ns = self._clock.monotonic_ns()
        if needs.is_partial:
            queue.retry_soon(name_of(pod), now_ns)
        if not needs.is_transient:
            self._pacing.record_failure(pod, now_ns)
            self._waiting[name_of(pod)] = queue.rank(name_of(pod))
        if needs.failed:
            self._paused_until_ns[uid] = now_ns + _PAUSE_AFTER_FAILURE_NS
            queue.retry_by(name_of(pod), self._paused_until_ns[uid])
        if uid in self._releasing or self._extended.is_under_way(pod):
            return []
        unshared = (
            claim
            for claim in needs.restricting
            if all(consumer.uid == uid for consumer in claim.status.reservedFor)
        )
        releasable = [
            each for each in (*needs.failed, *unshared) if devices.FINALIZER in each.metadata.finalizers
        ]
        releasable += filter(self._allocations.is_in_doubt, needs.unallocated)
        has_no_node = not needs.is_transient and not needs.is_partial
        discards = self._extended.is_inconsistent(pod) or (
            has_no_node and pod.status.HasField("extendedResourceClaimStatus")
        )
        if not releasable and not discards:
            return []
        self._releasing.add(uid)
        return [partial(self._release, pod, releasable, discards_extended_claim=discards)]

    def _record_success(self, pod: core.Pod) -> None:
        self._waiting.pop(name_of(pod), None)
        # Where this pod has found devices, the next one may too.
        self._record_opening()

    def _assume(self, pod: core.Pod, needs: DeviceNeeds, node: str) -> Reservation:
        self._record_success(pod)
        return self._allocations.assume(pod, needs, node)

    def abandon_writes(self) -> None:
        """Gives up the writes that are under way, after a crash of the scheduler has cancelled them."""
        self._releasing.clear()
        self._allocations.abandon_writes()
        self._extended.end_all_holds()

    async def _reserve(self, reservation: Reservation) -> bool:
        """Writes the allocations, and reserves all claims for the pod. Returns whether that has succeeded."""
        try:
            await self._allocations.write(reservation)
        except ApiError as error:
            # The pod waits for its back-off, and only the claims' other pods are retried below.
            self._record_failed_write(reservation.pod, error)
            for assumption in reservation.new:
                self._retry_pods_of(assumption.claim)
            return False
        return True

    async def _create_extended_claim(self, pod: core.Pod, draft: ExtendedClaim) -> None:
        try:
            await self._extended.create(pod, draft)
        except ApiError as error:
            self._record_failed_write(pod, error)
            # A quota may refuse the claim for a long time, during which other pods can use the node's room.
            if pod.metadata.uid in self._cache().reserved:
                self._cache().release(pod.metadata.uid)
            if not isinstance(error, Conflict | NotFound):
                await self._extended.report_failure(pod, f"Cannot allocate claims: {error}")
        else:
            self._retry(name_of(pod))

    def _record_failed_write(self, pod: core.Pod, error: ApiError) -> None:
        log.info("claims could not be reserved, retrying", pod=name_of(pod), error=error)
        if not isinstance(error, Conflict | NotFound):
            self._recorder.record(pod, "Warning", "FailedScheduling", f"Cannot allocate claims: {error}")
        self._cache().queue.failed(name_of(pod), self._clock.monotonic_ns(), unschedulable=False)

    async def _release(
        self, pod: core.Pod, claims: Sequence[resource.ResourceClaim], *, discards_extended_claim: bool
    ) -> None:
        try:
            await self._allocations.release(pod, claims)
            if discards_extended_claim:
                await self._extended.discard(pod)
        except ApiError as error:
            log.info("claims could not be deallocated, retrying", pod=name_of(pod), error=error)
            self._cache().queue.failed(name_of(pod), self._clock.monotonic_ns(), unschedulable=False)
        finally:
            self._releasing.discard(pod.metadata.uid)
            self._cache().queue.retry_soon(name_of(pod), self._clock.monotonic_ns())
