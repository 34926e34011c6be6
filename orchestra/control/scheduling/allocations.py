"""Writes the allocations and reservations of ResourceClaims that the scheduler has decided.

No device is given to two claims, because an allocation is "assumed" from the decision on: its devices count
as used before it is stored. The write of the allocation requires a certain revision of the claim. The
assumption ends when the informer shows a later revision. Then the write either is in the informer, or can no
longer succeed, even if it has timed out. A new leader needs no assumptions: the store rejects the writes of
its predecessors, and it schedules only once its informers show everything that they have written.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from typing import NamedTuple

from orchestra.apiserver import ObjectStore
from orchestra.base.errors import ApiError, Conflict, Forbidden, Invalid
from orchestra.control.scheduling.devices import claim_edits
from orchestra.control.scheduling.devices.constraints import DeviceNeeds
from orchestra.control.scheduling.devices.inventory import DeviceInventory
from orchestra.informers import Informer
from orchestra.objects import devices
from orchestra.objects.copying import copy_of
from orchestra.objects.kinds import POD, RESOURCE_CLAIM, ApiObject
from orchestra.objects.times import time_from_ns
from orchestra.pb import core, resource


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


class Reservation(NamedTuple):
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


class Allocations:
    """Keeps the stored and the assumed allocations in an inventory. `on_freed` says that devices are free."""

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
        # By the uid of the claim.
        self._assumed: dict[str, _Assumption] = {}

    def claim_changed(self, claim: resource.ResourceClaim, *, exists: bool) -> None:
        uid = claim.metadata.uid
        is_allocated = exists and claim.status.HasField("allocation")
        if self._inventory.set_allocation(uid, claim.status.allocation if is_allocated else None):
            self._on_freed()
        assumption = self._assumed.get(uid)
        if assumption is not None:
            required = assumption.revision
            if not exists or (required is not None and _revision(claim) > required):
                self._forget(assumption)

    def is_assumed(self, claim: resource.ResourceClaim) -> bool:
        return claim.metadata.uid in self._assumed

    def is_in_doubt(self, claim: resource.ResourceClaim) -> bool:
        """Whether a claim's allocation may or may not get stored. `release` settles that."""
        return self.is_assumed(claim) and self._assumed[claim.metadata.uid].is_in_doubt

    def assume(self, pod: core.Pod, needs: DeviceNeeds, node: str) -> Reservation:
        """Counts the devices for a pod on `node` as used. The caller must pass the result to `write`."""
        new = [_Assumption(*each) for each in zip(needs.unallocated, needs.allocations_on(node), strict=True)]
        for assumption in new:
            uid = assumption.claim.metadata.uid
            self._assumed[uid] = assumption
            self._inventory.set_allocation(_assumption_key(uid), assumption.allocation)
        return Reservation(pod, needs.allocated, new)

    def abandon_writes(self) -> None:
        for assumption in list(self._assumed.values()):
            self._give_up(assumption)

    def _forget(self, assumption: _Assumption) -> None:
        """Ends an assumption, unless it has ended already."""
        uid = assumption.claim.metadata.uid
        if self._assumed.get(uid) is assumption:
            del self._assumed[uid]
            if self._inventory.set_allocation(_assumption_key(uid), None):
                self._on_freed()

    def _give_up(self, assumption: _Assumption) -> None:
        """Ends an assumption whose write has not begun. Any other has to stay until the claim changes."""
        if assumption.revision is None:
            self._forget(assumption)
        else:
            assumption.is_in_doubt = True

    async def write(self, reservation: Reservation) -> None:
        """Writes the allocations, and reserves all claims for the pod. Raises: ApiError."""
        pod = reservation.pod
        unwritten = list(reservation.new)
        try:
            for claim in reservation.allocated:
                # Even a reservation that the informer shows is checked, because `release` may have ended it.
                await self._mutate(claim, partial(claim_edits.add_reservation, claim, pod), "status")
            while unwritten:
                await self._allocate(unwritten[0], pod)
                del unwritten[0]
        except ApiError:
            for assumption in unwritten:
                self._give_up(assumption)
            raise

    async def _allocate(self, assumption: _Assumption, pod: core.Pod) -> None:
        """Adds the finalizer, and then the allocation with the pod's reservation. Raises: ApiError."""
        claim = assumption.claim
        allocated = copy_of(await self._mutate(claim, claim_edits.add_finalizer))
        is_assumed = self._assumed.get(claim.metadata.uid) is assumption
        cached_revision = self._claims.revision_of((claim.metadata.namespace, claim.metadata.name))
        if not is_assumed or cached_revision is None or cached_revision > _revision(allocated):
            raise Conflict(f'resourceclaim "{claim.metadata.name}" has changed')
        assumption.revision = _revision(allocated)
        allocated.status.allocation.CopyFrom(assumption.allocation)
        allocated.status.allocation.allocationTimestamp.CopyFrom(time_from_ns(self._objects.clock.wall_ns()))
        devices.reserve(allocated, pod)
        try:
            await self._objects.update(allocated, subresource="status")
        except ApiError as error:
            if error.is_from_review or isinstance(error, Forbidden | Invalid):
                # The write was refused, so it is certainly not stored.
                self._forget(assumption)
            raise

    async def release(self, pod: core.Pod, claims: Sequence[resource.ResourceClaim]) -> None:
        """Takes a pending pod off claims, and deallocates those that no other pod uses. Raises: ApiError.

        Removing the finalizer also gives the claim a new revision, which ends an assumption in doubt.
        """
        # A binding that has timed out may have been stored after all.
        if (await self._objects.get(POD, pod.metadata.namespace, pod.metadata.name)).spec.nodeName:
            return
        for claim in claims:
            if claim.status.HasField("allocation"):
                await self._mutate(claim, partial(claim_edits.leave, pod), "status")
            await self._mutate(claim, devices.unprotect)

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
