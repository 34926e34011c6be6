"""The scheduler's handling of pods with ResourceClaims (dynamic resource allocation).

`DeviceClaims` is created with the first such pod. It keeps the inventory of `devices/` current from the
informers, retries pods when devices become available, and writes allocations and reservations before a pod is
bound.

No device is given to two claims, because an allocation is "assumed" from the decision on: its devices count
as used before it is stored. The write of the allocation requires a certain revision of the claim. The
assumption ends when the informer shows a later revision. Then the write either is in the informer, or can no
longer succeed, even if it has timed out. A new leader needs no assumptions: the store rejects the writes of
its predecessors, and it schedules only once its informers show everything that they have written.
"""

import heapq
from collections.abc import Callable, Coroutine, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Final, NamedTuple, TypeAlias

from orchestra.aio.long_work import compute_in_thread
from orchestra.base.clock import Clock
from orchestra.base.errors import ApiError, Conflict, Forbidden, Invalid, NotFound
from orchestra.base.log import get_logger
from orchestra.control.scheduling.cache import SchedulerCache
from orchestra.control.scheduling.devices.constraints import (
    DeviceNeeds,
    DevicePlanner,
    find_claims,
    is_available_on,
)
from orchestra.control.scheduling.devices.inventory import DeviceInventory
from orchestra.control.scheduling.devices.pacing import SearchPacing
from orchestra.control.scheduling.model.pod_shape import PodShape
from orchestra.objects import devices
from orchestra.objects.copying import copy_of
from orchestra.objects.devices.selectors import compile_selector
from orchestra.objects.kinds import (
    DEVICE_CLASS,
    DEVICE_TAINT_RULE,
    POD,
    RESOURCE_CLAIM,
    RESOURCE_SLICE,
    ApiObject,
    ObjectT,
    name_of,
)
from orchestra.pb import core, resource
from orchestra.store.events import Recorder
from orchestra.store.informer import Handler, Informers, latest
from orchestra.store.objects import ObjectStore

log = get_logger("scheduler")

# After a change that may provide devices, this many waiting pods are retried at once, in the queue's order.
# The others are retried when their back-off ends, so that one free device does not cost an attempt for each.
_RETRIED_AT_ONCE: Final = 16

# A step that the scheduler runs at the end of its round, concurrently with those for other pods.
Write: TypeAlias = Callable[[], Coroutine[None, None, object]]


@dataclass(slots=True, eq=False)
class _Assumption:
    """An allocation that has been decided, but that the informer does not show yet.

    It can end while its write is under way, and the claim may then get a new assumption for another pod.
    """

    claim: resource.ResourceClaim
    allocation: resource.AllocationResult
    # The revision of the claim that the write of the allocation requires. None until that write begins.
    revision: int | None = None
    # Whether that write has failed in a way that leaves open if it will be stored.
    is_in_doubt: bool = False


class _Reservation(NamedTuple):
    """The writes that a pod's claims need before the pod may be bound."""

    pod: core.Pod
    # The claims that have their devices already, and the new allocations of the others.
    allocated: Sequence[resource.ResourceClaim]
    new: Sequence[_Assumption]


def _assumption_key(uid: str) -> str:
    """Returns the inventory's key for a claim's assumed allocation. The stored one is under the plain uid."""
    return f"assumed/{uid}"


def _revision(obj: ApiObject) -> int:
    return int(obj.metadata.resourceVersion)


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
        self._objects = objects
        self._informers = informers
        self._recorder = recorder
        self._clock = clock
        self._cache = cache
        self._wake = wake
        self._pods = informers.of(POD)
        self._claims = informers.of(RESOURCE_CLAIM)
        self._inventory = DeviceInventory()
        self._planner = DevicePlanner(self._inventory)
        # By the uid of the claim.
        self._assumed: dict[str, _Assumption] = {}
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
        uid = claim.metadata.uid
        is_allocated = new is not None and new.status.HasField("allocation")
        if self._inventory.set_allocation(uid, claim.status.allocation if is_allocated else None):
            self._record_opening()
        assumption = self._assumed.get(uid)
        if assumption is not None:
            required = assumption.revision
            if new is None or (required is not None and _revision(new) > required):
                self._forget(assumption)
        self._retry_pods_of(claim)

    def _pod_changed(self, old: core.Pod | None, new: core.Pod | None) -> None:
        if old is None or old.spec.nodeName or not old.spec.resourceClaims:
            return
        if new is None or new.spec.nodeName:
            self._waiting.pop(name_of(old), None)
            self._pacing.forget(old)
        elif old.status.resourceClaimStatuses != new.status.resourceClaimStatuses:
            self._cache().queue.retry(name_of(new))
            self._wake()

    def _retry_pods_of(self, claim: resource.ResourceClaim) -> None:
        index_key = devices.claim_index_key(claim.metadata.namespace, claim.metadata.name)
        for pod in self._pods.by_index(devices.BY_RESOURCE_CLAIM, index_key):
            if not pod.spec.nodeName:
                self._cache().queue.retry(name_of(pod))
                self._wake()

    def _record_opening(self) -> None:
        if self._waiting:
            self._has_opening = True
            self._wake()

    def retry_waiting(self) -> None:
        """Retries the waiting pods if devices may have become available. It is called before each round."""
        if self._has_opening:
            self._has_opening = False
            queue = self._cache().queue
            for key in heapq.nsmallest(_RETRIED_AT_ONCE, self._waiting, key=self._waiting.__getitem__):
                del self._waiting[key]
                queue.retry(key)
            queue.retry_unschedulable(self._clock.monotonic_ns())

    def needs(self, pod: core.Pod, shape: PodShape) -> DeviceNeeds:
        """Returns the constraints from a pod's claims. Raises: DecisionPaused."""
        if pod.metadata.uid in self._releasing:
            return DeviceNeeds("its resourceclaims are being deallocated", is_transient=True)
        needs = find_claims(pod, partial(self._claims.get, pod.metadata.namespace))
        if needs.unallocated and self._pacing.must_pause(pod, self._clock.monotonic_ns()):
            return DeviceNeeds("the search for its devices pauses", is_transient=True, is_partial=True)
        for claim in needs.unallocated:
            if claim.metadata.uid in self._assumed:
                needs.obstacle = f'resourceclaim "{claim.metadata.name}" is being allocated'
                needs.is_transient = True
        if not needs.obstacle:
            cycle = self._cache().cycle
            needs.units = self._pacing.units_so_far(pod)
            try:
                self._planner.restrict(needs, cycle, cycle.potential_nodes(shape))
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
            self._planner.restrict(needs, cycle, target.bit)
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

        `node` is the node on which it waits for its volumes or for its victims, or None if none fits.
        """
        if node is not None:
            self._pacing.forget(pod)
            if is_preempting or not needs.unallocated:
                return []
            # The pod's volumes are about to be provisioned on this node, so it must not lose the devices.
            reservation = self._assume(pod, needs, node)

            async def reserve() -> None:
                await self._reserve(reservation)

            return [reserve]
        queue = self._cache().queue
        now_ns = self._clock.monotonic_ns()
        if needs.is_partial:
            queue.retry_soon(name_of(pod), now_ns)
        if not needs.is_transient:
            self._pacing.record_failure(pod, now_ns)
            self._waiting[name_of(pod)] = queue.rank(name_of(pod))
        releasable = [
            claim
            for claim in needs.restricting
            if devices.FINALIZER in claim.metadata.finalizers
            and all(consumer.uid == pod.metadata.uid for consumer in claim.status.reservedFor)
        ]
        for claim in needs.unallocated:
            assumption = self._assumed.get(claim.metadata.uid)
            if assumption is not None and assumption.is_in_doubt:
                releasable.append(claim)
        if not releasable:
            return []
        self._releasing.add(pod.metadata.uid)
        return [partial(self._release, pod, releasable)]

    def _assume(self, pod: core.Pod, needs: DeviceNeeds, node: str) -> _Reservation:
        """Counts the devices for a pod on `node` as used. The caller must pass the result to `_reserve`."""
        new = [_Assumption(*each) for each in zip(needs.unallocated, needs.allocations_on(node), strict=True)]
        for assumption in new:
            uid = assumption.claim.metadata.uid
            self._assumed[uid] = assumption
            self._inventory.set_allocation(_assumption_key(uid), assumption.allocation)
        self._waiting.pop(name_of(pod), None)
        # Where this pod has found devices, the next one may too.
        self._record_opening()
        return _Reservation(pod, needs.allocated, new)

    def abandon_writes(self) -> None:
        """Gives up the writes that are under way, after a crash of the scheduler has cancelled them."""
        self._releasing.clear()
        for assumption in list(self._assumed.values()):
            self._give_up(assumption)

    def _forget(self, assumption: _Assumption) -> None:
        """Ends an assumption, unless it has ended already."""
        uid = assumption.claim.metadata.uid
        if self._assumed.get(uid) is assumption:
            del self._assumed[uid]
            if self._inventory.set_allocation(_assumption_key(uid), None):
                self._record_opening()

    def _give_up(self, assumption: _Assumption) -> None:
        """Ends an assumption whose write has not begun. Any other has to stay until the claim changes."""
        if assumption.revision is None:
            self._forget(assumption)
        else:
            assumption.is_in_doubt = True

    async def _reserve(self, reservation: _Reservation) -> bool:
        """Writes the allocations, and reserves all claims for the pod. Returns whether that has succeeded."""
        pod = reservation.pod
        unwritten = list(reservation.new)
        try:
            for claim in reservation.allocated:
                # Even a reservation that the informer shows is checked, because `_release` may have ended it.
                await self._mutate(claim, partial(_add_reservation, claim, pod), "status")
            while unwritten:
                await self._allocate(unwritten[0], pod)
                del unwritten[0]
        except ApiError as error:
            log.info("claims could not be reserved, retrying", pod=name_of(pod), error=error)
            if not isinstance(error, Conflict | NotFound):
                self._recorder.record(pod, "Warning", "FailedScheduling", f"Cannot allocate claims: {error}")
            # The pod waits for its back-off, and only the claims' other pods are retried below.
            self._cache().queue.failed(name_of(pod), self._clock.monotonic_ns(), unschedulable=False)
            for assumption in unwritten:
                self._give_up(assumption)
                self._retry_pods_of(assumption.claim)
            return False
        return True

    async def _allocate(self, assumption: _Assumption, pod: core.Pod) -> None:
        """Adds the finalizer, and then the allocation with the pod's reservation. Raises: ApiError."""
        claim = assumption.claim
        allocated = copy_of(await self._mutate(claim, _add_finalizer))
        is_assumed = self._assumed.get(claim.metadata.uid) is assumption
        cached_revision = self._claims.revision_of((claim.metadata.namespace, claim.metadata.name))
        if not is_assumed or cached_revision is None or cached_revision > _revision(allocated):
            raise Conflict(f'resourceclaim "{claim.metadata.name}" has changed')
        assumption.revision = _revision(allocated)
        allocated.status.allocation.CopyFrom(assumption.allocation)
        devices.reserve(allocated, pod)
        try:
            await self._objects.update(allocated, subresource="status")
        except ApiError as error:
            if error.is_from_review or isinstance(error, Forbidden | Invalid):
                # The write was refused, so it is certainly not stored.
                self._forget(assumption)
            raise

    async def _release(self, pod: core.Pod, claims: Sequence[resource.ResourceClaim]) -> None:
        """Deallocates claims that only this pending pod uses, so that its next attempt may choose any node.

        Removing the finalizer also gives the claim a new revision, which ends an assumption in doubt.
        """
        try:
            # A binding that has timed out may have been stored after all.
            if (await self._objects.get(POD, pod.metadata.namespace, pod.metadata.name)).spec.nodeName:
                return
            for claim in claims:
                if claim.status.HasField("allocation"):
                    await self._mutate(claim, partial(_deallocate_unless_shared, pod), "status")
                await self._mutate(claim, devices.unprotect)
        except ApiError as error:
            log.info("claims could not be deallocated, retrying", pod=name_of(pod), error=error)
            self._cache().queue.failed(name_of(pod), self._clock.monotonic_ns(), unschedulable=False)
        finally:
            self._releasing.discard(pod.metadata.uid)
            self._cache().queue.retry_soon(name_of(pod), self._clock.monotonic_ns())

    async def _mutate(
        self,
        claim: resource.ResourceClaim,
        change: Callable[[resource.ResourceClaim], bool],
        subresource: str = "",
    ) -> resource.ResourceClaim:
        metadata = claim.metadata
        return await self._objects.mutate(
            RESOURCE_CLAIM,
            metadata.namespace,
            metadata.name,
            change,
            subresource=subresource,
            uid=metadata.uid,
        )


# Each of these edits the stored claim, and returns whether it needs to be written.


def _add_finalizer(live: resource.ResourceClaim) -> bool:
    if live.metadata.HasField("deletionTimestamp") or live.status.HasField("allocation"):
        raise Conflict(f'resourceclaim "{live.metadata.name}" was deleted or allocated in the meantime')
    if devices.FINALIZER in live.metadata.finalizers:
        return False
    live.metadata.finalizers.append(devices.FINALIZER)
    return True


def _add_reservation(seen: resource.ResourceClaim, pod: core.Pod, live: resource.ResourceClaim) -> bool:
    if not live.status.HasField("allocation") or live.status.allocation != seen.status.allocation:
        raise Conflict(f'resourceclaim "{live.metadata.name}" was deallocated in the meantime')
    if why := devices.why_not_reservable(live, pod):
        raise Conflict(why)
    return devices.reserve(live, pod)


def _deallocate_unless_shared(pod: core.Pod, live: resource.ResourceClaim) -> bool:
    if any(consumer.uid != pod.metadata.uid for consumer in live.status.reservedFor):
        return False
    devices.deallocate(live)
    return True
