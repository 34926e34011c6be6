"""Decides whether a node has to expand a CSI volume, and what that does to the claim's status. No I/O.

When a user raises a claim's size, the driver's external-resizer grows the volume in the storage. If the
file system has to grow too, the resizer hands over to the node by setting the claim's resize status, which is
status.allocatedResourceStatuses["storage"], to NodeResizePending. Resizers before version 1.13 set no such
status by default, and add only the condition FileSystemResizePending.

Source: Kubernetes, pkg/volume/util/operationexecutor/node_expander.go, and KEP-1790.
"""

from dataclasses import dataclass
from typing import Final

from orchestra.objects.quantity import quantity_of_bytes
from orchestra.objects.times import time_from_ns
from orchestra.objects.volumes import storage_bytes
from orchestra.pb import storage

_STORAGE: Final = "storage"
_PENDING: Final = "NodeResizePending"
_IN_PROGRESS: Final = "NodeResizeInProgress"
_INFEASIBLE: Final = "NodeResizeInfeasible"
_ERROR_CONDITION: Final = "NodeResizeError"
_RESIZE_CONDITIONS: Final = ("Resizing", "FileSystemResizePending", "ControllerResizeError", _ERROR_CONDITION)
# The resizer sets this annotation of a claim whose volume needs no expansion on nodes.
_NOT_REQUIRED: Final = "volume.kubernetes.io/node-expansion-not-required"


@dataclass(frozen=True, slots=True)
class Expansion:
    """A call of NodeExpandVolume that is due."""

    # The new size in bytes.
    size: int
    # The size in the claim's spec. The user may have lowered it, to recover from a failed expansion.
    requested_size: int
    # False if the claim has the new size already, because another node has expanded the shared volume.
    updates_claim: bool = True


def plan_expansion(
    claim: storage.PersistentVolumeClaim, volume: storage.PersistentVolume, size_on_node: int
) -> Expansion | None:
    """Returns the expansion that is due, if any. `size_on_node` is 0 if that size is unknown."""
    status = claim.status
    capacity = storage_bytes(status.capacity)
    requested = storage_bytes(claim.spec.resources.requests)
    resize_status = status.allocatedResourceStatuses.get(_STORAGE, "")
    if resize_status:
        is_node_turn = resize_status in (_PENDING, _IN_PROGRESS)
        size = storage_bytes(status.allocatedResources) or storage_bytes(volume.spec.capacity)
        return Expansion(size, requested) if is_node_turn else None
    conditions = {each.type for each in status.conditions}
    is_resizer_busy = "Resizing" in conditions and "FileSystemResizePending" not in conditions
    volume_size = storage_bytes(volume.spec.capacity)
    if not status.allocatedResources and 0 < capacity < volume_size and not is_resizer_busy:
        return Expansion(volume_size, requested)
    is_shared = "ReadWriteMany" in claim.spec.accessModes and _NOT_REQUIRED not in claim.metadata.annotations
    if is_shared and 0 < size_on_node < capacity:
        return Expansion(capacity, requested, updates_claim=False)
    return None


def mark_in_progress(claim: storage.PersistentVolumeClaim) -> None:
    """Records in a claim that the node is about to call the driver."""
    if claim.status.allocatedResourceStatuses.get(_STORAGE) == _PENDING:
        claim.status.allocatedResourceStatuses[_STORAGE] = _IN_PROGRESS


def mark_finished(claim: storage.PersistentVolumeClaim, size: int) -> None:
    """Records in a claim that its volume has `size` bytes."""
    status = claim.status
    if storage_bytes(status.capacity) < size:
        status.capacity[_STORAGE].string = str(quantity_of_bytes(size))
    if storage_bytes(status.allocatedResources) > size:
        # The resizer has begun a further expansion, whose status must stay.
        return
    status.allocatedResourceStatuses.pop(_STORAGE, None)
    for index in reversed(range(len(status.conditions))):
        if status.conditions[index].type in _RESIZE_CONDITIONS:
            del status.conditions[index]


def mark_failed(claim: storage.PersistentVolumeClaim, why: str, now_ns: int, *, is_infeasible: bool) -> None:
    """Records a driver's final error in a claim.

    `is_infeasible` hands the claim back to the resizer, which may then try a smaller size.
    """
    status = claim.status
    if is_infeasible and status.allocatedResourceStatuses.get(_STORAGE) in (_PENDING, _IN_PROGRESS):
        status.allocatedResourceStatuses[_STORAGE] = _INFEASIBLE
    # An existing condition is kept, so that repeated failures cause no writes.
    if all(each.type != _ERROR_CONDITION for each in status.conditions):
        status.conditions.add(
            type=_ERROR_CONDITION,
            status="True",
            lastTransitionTime=time_from_ns(now_ns),
            message=f"failed to expand pvc with {why}",
        )
