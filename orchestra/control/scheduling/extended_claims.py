"""Creates and discards the extended claims of pending pods (see `objects/devices/extended.py`).

A pod needs two attempts. The first chooses the node, creates the claim, and names it in the pod's status. The
second allocates it like any other claim. In between, the devices are *held* in the inventory. That only keeps
a crowd of pods from creating claims for the same free device: nothing breaks if a hold is lost.

If the second attempt finds no node, the claim is discarded, because a device plugin's node may still fit.
"""

from collections.abc import Callable, Sequence
from functools import partial
from typing import Final

from orchestra.apiserver import ObjectStore
from orchestra.base.errors import ApiError, NotFound
from orchestra.base.log import get_logger
from orchestra.control.scheduling.devices.inventory import DeviceInventory
from orchestra.control.scheduling.model.pod_states import mark_unschedulable
from orchestra.informers import Informer
from orchestra.objects import devices
from orchestra.objects.devices.extended import ExtendedClaim, claim_name_for
from orchestra.objects.kinds import POD, RESOURCE_CLAIM, name_of
from orchestra.pb import core, meta, resource

log = get_logger("scheduler")

_STATUS_FIELD: Final = "extendedResourceClaimStatus"


class ExtendedClaims:
    """The holds, and the writes. `on_freed` is called when a hold ends."""

    def __init__(
        self,
        objects: ObjectStore,
        claims: Informer[resource.ResourceClaim],
        inventory: DeviceInventory,
        on_freed: Callable[[], None],
    ) -> None:
        self._objects = objects
        self._claims = claims
        self._inventory = inventory
        self._on_freed = on_freed
        # By the uid of each pod with a hold or a discarded claim: the revision of its new status, or None
        # until that is written.
        self._holds: dict[str, int | None] = {}

    def hold(self, pod: core.Pod, allocations: Sequence[resource.AllocationResult]) -> None:
        """Counts devices as used until `end_hold`. The caller must go on to `create`."""
        held = resource.AllocationResult()
        for allocation in allocations:
            held.devices.results.extend(allocation.devices.results)
        self._holds[pod.metadata.uid] = None
        self._inventory.set_allocation(f"held/{pod.metadata.uid}", held)

    def end_hold(self, uid: str) -> None:
        if uid in self._holds:
            del self._holds[uid]
            if self._inventory.set_allocation(f"held/{uid}", None):
                self._on_freed()

    def end_all_holds(self) -> None:
        for uid in list(self._holds):
            self.end_hold(uid)

    def is_under_way(self, pod: core.Pod) -> bool:
        """Whether `create` is running for a pod, or the informers do not show the pod's new status yet."""
        if pod.metadata.uid not in self._holds:
            return False
        revision = self._holds[pod.metadata.uid]
        if revision is None:
            return True
        return int(pod.metadata.resourceVersion) < revision or not self._claims.has_seen(revision)

    def is_inconsistent(self, pod: core.Pod) -> bool:
        """Whether a pod's status names no usable extended claim, although it names one or the pod has one."""
        named = pod.status.extendedResourceClaimStatus.resourceClaimName
        claim = self._claims.get(pod.metadata.namespace, named or claim_name_for(pod))
        if claim is None or not devices.is_generated_for(claim, pod):
            return bool(named)
        return bool(named) == claim.metadata.HasField("deletionTimestamp")

    async def create(self, pod: core.Pod, draft: ExtendedClaim) -> None:
        """Creates the claim, and names it in the pod's status. Raises: ApiError, which also ends the hold."""

        def name_claim(live: core.Pod) -> bool:
            if not live.spec.nodeName:
                live.status.extendedResourceClaimStatus.CopyFrom(draft.status)
            return not live.spec.nodeName

        uid = pod.metadata.uid
        try:
            await self._objects.create(draft.claim)
            written = await self._change_status(pod, name_claim)
        except BaseException:
            self.end_hold(uid)
            raise
        if uid in self._holds:
            self._holds[uid] = int(written.metadata.resourceVersion)

    async def report_failure(self, pod: core.Pod, message: str) -> None:
        """Tries to say in a pod's condition PodScheduled why `create` has failed."""
        try:
            await self._change_status(
                pod, partial(mark_unschedulable, message, "", self._objects.clock.wall_ns())
            )
        except ApiError as error:
            log.debug("a pending pod's status could not be written", pod=name_of(pod), error=error)

    async def discard(self, pod: core.Pod) -> None:
        """Undoes `create`, or as much of it as has happened, unless the pod is bound. Raises: ApiError."""

        def forget_claim(live: core.Pod) -> bool:
            if live.spec.nodeName or not live.status.HasField(_STATUS_FIELD):
                return False
            live.status.ClearField(_STATUS_FIELD)
            return True

        # The status comes first. A binding that has timed out may have been stored, but cannot be after this.
        written = await self._change_status(pod, forget_claim)
        if written.spec.nodeName:
            return
        self._holds[pod.metadata.uid] = int(written.metadata.resourceVersion)
        namespace = pod.metadata.namespace
        name = pod.status.extendedResourceClaimStatus.resourceClaimName or claim_name_for(pod)
        try:
            claim = await self._objects.get(RESOURCE_CLAIM, namespace, name)
            if devices.is_generated_for(claim, pod):
                uid = claim.metadata.uid
                release = partial(devices.release, [pod.metadata.uid])
                await self._objects.mutate(
                    RESOURCE_CLAIM, namespace, name, release, subresource="status", uid=uid
                )
                # The ResourceClaim controller removes the finalizer.
                options = meta.DeleteOptions(preconditions=meta.Preconditions(uid=uid))
                await self._objects.delete(RESOURCE_CLAIM, namespace, name, options)
        except NotFound:
            return

    async def _change_status(self, pod: core.Pod, change: Callable[[core.Pod], bool]) -> core.Pod:
        metadata = pod.metadata
        return await self._objects.mutate(
            POD, metadata.namespace, metadata.name, change, subresource="status", uid=metadata.uid
        )
