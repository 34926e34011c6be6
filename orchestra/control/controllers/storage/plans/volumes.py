"""The next step of a PersistentVolume: its phase, and what becomes of its data.

A missing claim is no reason to erase: the store may be an older one, or made from saved manifests. Data is
erased only if the volume has a record of its claim's deletion, or is being deleted itself.
"""

from collections.abc import Collection
from typing import Any, Final, Literal, TypeAlias

from orchestra.base.records import dataclass
from orchestra.objects import volumes
from orchestra.objects.copying import copy_of
from orchestra.objects.kinds import ObjectT
from orchestra.objects.times import time_from_ns
from orchestra.pb import storage

# These are annotations of a volume. The value of CLAIM_DELETED is what `consent` returns.
CLAIM_DELETED: Final = "orchestra.dev/claim-deleted"
BOUND_BY_CONTROLLER: Final = "pv.kubernetes.io/bound-by-controller"

# The type, reason and message of an event.
Event: TypeAlias = tuple[Literal["Normal", "Warning"], str, str]


@dataclass(frozen=True, slots=True)
class Step:
    """At most one write and one event. The write fails if `obj` has changed since it was read."""

    verb: Literal["", "create", "update", "status", "delete"] = ""
    obj: Any = None
    event: Event | None = None


def consent(volume: storage.PersistentVolume) -> str:
    """Returns the value of CLAIM_DELETED that allows the volume's data to be erased.

    It contains the uids of the volume and its claim, so it is void on a copy of the volume or for another
    claim.
    """
    return f"{volume.metadata.uid}/{volume.spec.claimRef.uid}"


def is_given_up(volume: storage.PersistentVolume) -> bool:
    """Whether somebody has deleted the volume or its claim."""
    metadata = volume.metadata
    return metadata.HasField("deletionTimestamp") or metadata.annotations.get(CLAIM_DELETED) == consent(
        volume
    )


def plan_volume(
    volume: storage.PersistentVolume,
    claim: storage.PersistentVolumeClaim | None,
    nodes: Collection[str],
    now_ns: int,
) -> Step:
    """Returns the volume's next step, which is at most one write.

    `claim` is the claim with the uid in claimRef. `nodes` are the holders of the volume that still have a
    Node.
    """
    metadata = volume.metadata
    is_ours = volumes.is_provisioned(volume)
    is_deleted = metadata.HasField("deletionTimestamp")
    is_protected = volumes.VOLUME_PROTECTION in metadata.finalizers
    erases = is_ours and volume.spec.persistentVolumeReclaimPolicy == "Delete"
    if claim is None and erases and is_given_up(volume):
        return _erase(volume, nodes, now_ns)
    if volumes.ERASE in metadata.annotations:
        return Step("update", without_annotations(volume, volumes.ERASE, volumes.ERASED_ON))
    if (is_ours or claim is not None) and not (is_protected or is_deleted):
        return Step("update", with_finalizer(volume, volumes.VOLUME_PROTECTION))
    if claim is not None:
        is_surplus = claim.spec.volumeName not in ("", metadata.name)
        return _unreserve(volume) if is_surplus else _phase(volume, "Bound", "", now_ns)
    if is_deleted:
        event: Event = "Normal", "DataKept", f"the volume is deleted, and its data stays{_place(volume)}"
        return (
            Step("update", without_finalizer(volume, volumes.VOLUME_PROTECTION), event)
            if is_protected
            else Step()
        )
    if not volume.spec.claimRef.uid:
        return _phase(volume, "Available", "", now_ns)
    return _phase(volume, "Released", _why_kept(volume), now_ns)


def _why_kept(volume: storage.PersistentVolume) -> str:
    kept = f"the claim is gone, and the data stays{_place(volume)}"
    if volume.spec.persistentVolumeReclaimPolicy == "Retain":
        return kept
    if volumes.is_provisioned(volume) and volume.spec.persistentVolumeReclaimPolicy == "Delete":
        return f"{kept}: there is no record of the claim's deletion. Delete the volume to erase the data"
    return f"{kept}: Orchestra erases only volumes that it has made, with the policy Delete"


def _place(volume: storage.PersistentVolume) -> str:
    node = volumes.node_of(volume)
    return f" in {volumes.home_of(volume)} on node {node}" if node else ""


def _erase(volume: storage.PersistentVolume, nodes: Collection[str], now_ns: int) -> Step:
    metadata = volume.metadata
    is_deleted = metadata.HasField("deletionTimestamp")
    if not volumes.is_marked_for_erasure(volume):
        asked = with_annotation(without_annotations(volume, volumes.ERASED_ON), volumes.ERASE, metadata.uid)
        cause = (
            "the volume"
            if is_deleted
            else f"the claim {volume.spec.claimRef.namespace}/{volume.spec.claimRef.name}"
        )
        return Step(
            "update", asked, ("Normal", "Erasing", f"erasing the data{_place(volume)}: {cause} was deleted")
        )
    left = sorted(set(volumes.holders(volume)) - volumes.listed_nodes(volume, volumes.ERASED_ON))
    # A deleted Node may register again. Deleting the volume ends the wait for it.
    if any(node in nodes or not is_deleted for node in left):
        return _phase(volume, "Released", f"waiting for {', '.join(left)} to erase the data", now_ns)
    if not is_deleted:
        return Step("delete", volume)
    if volumes.VOLUME_PROTECTION not in metadata.finalizers:
        return Step()
    event: Event = "Normal", "VolumeDeleted", f"erased the data{_place(volume)}"
    if left:
        event = (
            "Warning",
            "DataKept",
            f"{volumes.home_of(volume)} stays on {', '.join(left)}: no such node exists",
        )
    return Step("update", without_finalizer(volume, volumes.VOLUME_PROTECTION), event)


def _unreserve(volume: storage.PersistentVolume) -> Step:
    """Frees a volume whose claim is bound to another one. A reservation that a user has made stays."""
    changed = without_annotations(volume, BOUND_BY_CONTROLLER)
    changed.spec.claimRef.ClearField("uid")
    if BOUND_BY_CONTROLLER in volume.metadata.annotations:
        changed.spec.ClearField("claimRef")
    return Step("update", changed)


def _phase(volume: storage.PersistentVolume, phase: str, message: str, now_ns: int) -> Step:
    if volume.status.phase == phase and message in ("", volume.status.message):
        return Step()
    changed = copy_of(volume)
    if volume.status.phase != phase:
        changed.status.lastPhaseTransitionTime.CopyFrom(time_from_ns(now_ns))
    if message:
        changed.status.message = message
    elif volume.status.phase == "Released":
        changed.status.ClearField("message")
    changed.status.phase = phase
    return Step("status", changed, ("Normal", phase, message) if message else None)


def with_finalizer(obj: ObjectT, finalizer: str) -> ObjectT:
    """A copy that has the finalizer."""
    changed = copy_of(obj)
    if finalizer not in obj.metadata.finalizers:
        changed.metadata.finalizers.append(finalizer)
    return changed


def without_finalizer(obj: ObjectT, finalizer: str) -> ObjectT:
    """A copy that lacks the finalizer, which the object has."""
    changed = copy_of(obj)
    changed.metadata.finalizers.remove(finalizer)
    return changed


def with_annotation(obj: ObjectT, key: str, value: str) -> ObjectT:
    """A copy that has the annotation."""
    changed = copy_of(obj)
    changed.metadata.annotations[key] = value
    return changed


def without_annotations(obj: ObjectT, *keys: str) -> ObjectT:
    """A copy that lacks the annotations."""
    changed = copy_of(obj)
    for key in keys:
        changed.metadata.annotations.pop(key, None)
    return changed
