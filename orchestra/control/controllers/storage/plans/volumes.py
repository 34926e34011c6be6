"""Plans the next step of a PersistentVolume: its phase, its finalizer, and whether its data is erased.

A claim may be missing although nobody has deleted it, for example after a restore from an older backup. So a
volume's data is erased only if the volume itself is being deleted, or has the annotation CLAIM_DELETED. The
controller sets that annotation when it sees the claim being deleted.

To have the data erased, the plan "marks the volume for erasure": it sets the annotation `ERASE` to the
volume's uid. Each holder that has erased its files is added to the list in the annotation `ERASED_ON`.
"""

from collections.abc import Collection, Sequence
from dataclasses import dataclass
from typing import Final, Literal, TypeAlias

from orchestra.objects import volumes
from orchestra.objects.copying import copy_of
from orchestra.objects.kinds import ApiObject, ObjectT
from orchestra.objects.times import time_from_ns
from orchestra.objects.volumes import csi, links
from orchestra.objects.volumes.matching import claim_key
from orchestra.objects.volumes.snapshots import is_snapshot_volume
from orchestra.pb import core, storage

# A volume's annotation. Its value is what `claim_deleted_value` returns.
CLAIM_DELETED: Final = "orchestra.dev/claim-deleted"
# A volume has this annotation if the controller, and not a user, has set its claimRef.
BOUND_BY_CONTROLLER: Final = "pv.kubernetes.io/bound-by-controller"

# The type, reason and message of an event.
Event: TypeAlias = tuple[Literal["Normal", "Warning"], str, str]


@dataclass(frozen=True, slots=True)
class BinderStep:
    """At most one write and one event. The write fails if `obj` has changed since it was read."""

    # "status" is an update of the status subresource, and "" means no write.
    verb: Literal["", "create", "update", "status", "delete"] = ""
    # The claim or the volume to write, or None if there is no write.
    obj: ApiObject | None = None
    event: Event | None = None


def claim_deleted_value(volume: storage.PersistentVolume) -> str:
    """Returns the value of CLAIM_DELETED that allows the volume's data to be erased.

    It contains the uids of the volume and of its claim. So it has no effect on a volume that is recreated
    from a saved manifest, or that is bound to another claim.
    """
    return f"{volume.metadata.uid}/{volume.spec.claimRef.uid}"


def is_erasing_allowed(volume: storage.PersistentVolume) -> bool:
    """Whether the volume is being deleted, or its annotation CLAIM_DELETED has the expected value."""
    metadata = volume.metadata
    return metadata.HasField("deletionTimestamp") or metadata.annotations.get(
        CLAIM_DELETED
    ) == claim_deleted_value(volume)


def plan_inheritance(
    source: storage.PersistentVolume,
    claim: storage.PersistentVolumeClaim | None,
    sharers: Sequence[storage.PersistentVolumeClaim],
) -> BinderStep | None:
    """Returns the next of the two writes that pass a volume on, if one is due. It precedes `plan_volume`.

    `sharers` are the claims that are bound to its links. Their pods go on throughout.
    """
    if claim is not None:
        if all(each.metadata.uid != claim.metadata.uid for each in sharers):
            return None
        bound = with_annotation(claim, volumes.INHERITED, source.metadata.name)
        bound.spec.volumeName = source.metadata.name
        bound.spec.storageClassName = source.spec.storageClassName
        message = f"the volume's own claim was deleted, so it now belongs to {claim_key(claim)}"
        return BinderStep("update", bound, ("Normal", "Inherited", message))
    heirs = [each for each in sharers if not each.metadata.HasField("deletionTimestamp")]
    is_ending = source.metadata.HasField("deletionTimestamp") or volumes.is_marked_for_erasure(source)
    if not heirs or is_ending or not is_erasing_allowed(source):
        return None
    heir = min(heirs, key=claim_key).metadata
    changed = without_annotations(source, CLAIM_DELETED)
    changed.spec.claimRef.MergeFrom(
        core.ObjectReference(namespace=heir.namespace, name=heir.name, uid=heir.uid)
    )
    return BinderStep("update", changed)


def plan_volume(
    volume: storage.PersistentVolume,
    claim: storage.PersistentVolumeClaim | None,
    holders_in_cluster: Collection[str],
    now_ns: int,
    *,
    is_being_copied: bool = False,
    linked_claims: Collection[str] = (),
) -> BinderStep:
    """Returns the volume's next step, which is at most one write.

    `claim` is the claim with the uid in claimRef, or None if there is none. `holders_in_cluster` are the
    volume's holders whose Node objects still exist. `now_ns` is wall time. `is_being_copied` means that a
    new snapshot or clone still needs the volume's data. `linked_claims` are the claims of its links.
    """
    metadata = volume.metadata
    is_provisioned = volumes.is_provisioned(volume)
    is_deleted = metadata.HasField("deletionTimestamp")
    is_protected = volumes.VOLUME_PROTECTION in metadata.finalizers
    has_delete_policy = is_provisioned and volume.spec.persistentVolumeReclaimPolicy == "Delete"
    if is_provisioned and sorted(linked_claims) != links.sharing_claims(volume):
        shared = with_annotation(volume, links.SHARED_WITH, ",".join(sorted(linked_claims)))
        return BinderStep(
            "update", shared if linked_claims else without_annotations(volume, links.SHARED_WITH)
        )
    if claim is not None and claim.spec.volumeName == volumes.link_source(volume) != "":
        # The claim has inherited the link's source.
        claim = None
    if volumes.link_source(volume) and claim is None and volume.spec.claimRef.uid and not is_deleted:
        return BinderStep("delete", volume)
    if claim is None and has_delete_policy and is_erasing_allowed(volume):
        if linked_claims and not volumes.is_marked_for_erasure(volume):
            message = f"the data stays while other claims share it: {', '.join(sorted(linked_claims))}"
            return _set_phase(volume, "Released", message, now_ns)
        if is_being_copied and not volumes.is_marked_for_erasure(volume):
            return _set_phase(volume, "Released", "the data is erased once it has been copied", now_ns)
        return _erase(volume, holders_in_cluster, now_ns)
    if volumes.ERASE in metadata.annotations:
        # Cancel the erasure. Its conditions no longer hold, for example after a change of the reclaim policy.
        return BinderStep("update", without_annotations(volume, volumes.ERASE, volumes.ERASED_ON))
    if (is_provisioned or claim is not None) and not (is_protected or is_deleted):
        return BinderStep("update", with_finalizer(volume, volumes.VOLUME_PROTECTION))
    if claim is not None:
        is_claim_bound_elsewhere = claim.spec.volumeName not in ("", metadata.name)
        if not is_claim_bound_elsewhere:
            return _set_phase(volume, "Bound", "", now_ns)
        # Only a volume that was provisioned for this claim is certainly empty, and may be erased.
        annotations = metadata.annotations
        is_surplus = volumes.PROVISIONED_BY in annotations and BOUND_BY_CONTROLLER not in annotations
        if not (is_surplus and _is_deleted_by_provisioner(volume)):
            return _unreserve(volume)
    if volume.spec.claimRef.uid and _is_deleted_by_provisioner(volume):
        return _hand_to_provisioner(volume, now_ns)
    if is_deleted and volume.status.phase == "Bound" and not is_provisioned:
        # Another finalizer may keep the volume, and its owner must see that the claim is gone.
        return _set_phase(volume, "Released", "", now_ns)
    if is_deleted:
        event: Event = (
            "Normal",
            "DataKept",
            f"the volume is deleted, and its data stays{_location_phrase(volume)}",
        )
        return (
            BinderStep("update", without_finalizer(volume, volumes.VOLUME_PROTECTION), event)
            if is_protected
            else BinderStep()
        )
    if is_snapshot_volume(volume):
        return _set_phase(volume, "Bound", "", now_ns)
    if not volume.spec.claimRef.uid:
        return _set_phase(volume, "Available", "", now_ns)
    return _set_phase(volume, "Released", _why_kept(volume), now_ns)


def _is_deleted_by_provisioner(volume: storage.PersistentVolume) -> bool:
    """Whether an external provisioner erases the volume once it is released."""
    provisioner = volume.metadata.annotations.get(volumes.PROVISIONED_BY, volumes.PROVISIONER)
    # A CSI driver's provisioner also reclaims the driver's statically created volumes.
    is_external = provisioner != volumes.PROVISIONER or csi.is_csi(volume)
    return is_external and volume.spec.persistentVolumeReclaimPolicy == "Delete"


def _hand_to_provisioner(volume: storage.PersistentVolume, now_ns: int) -> BinderStep:
    """Releases a volume. Its provisioner waits for that phase, even if the volume is being deleted."""
    if volume.status.phase not in ("Released", "Failed"):
        return _set_phase(volume, "Released", "", now_ns)
    metadata = volume.metadata
    if metadata.HasField("deletionTimestamp") and volumes.VOLUME_PROTECTION in metadata.finalizers:
        return BinderStep("update", without_finalizer(volume, volumes.VOLUME_PROTECTION))
    return BinderStep()


def _why_kept(volume: storage.PersistentVolume) -> str:
    kept = f"the claim is gone, and the data stays{_location_phrase(volume)}"
    if volume.spec.persistentVolumeReclaimPolicy == "Retain":
        return kept
    if volumes.is_provisioned(volume) and volume.spec.persistentVolumeReclaimPolicy == "Delete":
        return f"{kept}: there is no record of the claim's deletion. Delete the volume to erase the data"
    return f"{kept}: Orchestra erases only volumes that it has made, with the policy Delete"


def _location_phrase(volume: storage.PersistentVolume) -> str:
    """Returns " in FOLDER on node NODE" for a message, or "" unless Orchestra has provisioned the volume."""
    node = volumes.node_of(volume)
    return f" in {volumes.home_of(volume)} on node {node}" if node else ""


def _erase(volume: storage.PersistentVolume, holders_in_cluster: Collection[str], now_ns: int) -> BinderStep:
    """Requests the erasing, waits for the holders, then deletes the volume and removes its finalizer."""
    metadata = volume.metadata
    is_deleted = metadata.HasField("deletionTimestamp")
    if not volumes.is_marked_for_erasure(volume):
        marked = with_annotation(without_annotations(volume, volumes.ERASED_ON), volumes.ERASE, metadata.uid)
        cause = (
            "the volume"
            if is_deleted
            else f"the claim {volume.spec.claimRef.namespace}/{volume.spec.claimRef.name}"
        )
        return BinderStep(
            "update",
            marked,
            ("Normal", "Erasing", f"erasing the data{_location_phrase(volume)}: {cause} was deleted"),
        )
    pending_nodes = sorted(set(volumes.holders(volume)) - volumes.listed_nodes(volume, volumes.ERASED_ON))
    # Always wait for a holder that still has a Node object. One without may rejoin the cluster, so wait for
    # it too, until a user gives up on it by deleting the volume.
    if any(node in holders_in_cluster or not is_deleted for node in pending_nodes):
        return _set_phase(
            volume, "Released", f"waiting for {', '.join(pending_nodes)} to erase the data", now_ns
        )
    if not is_deleted:
        return BinderStep("delete", volume)
    if volumes.VOLUME_PROTECTION not in metadata.finalizers:
        return BinderStep()
    event: Event = "Normal", "VolumeDeleted", f"erased the data{_location_phrase(volume)}"
    if pending_nodes:
        event = (
            "Warning",
            "DataKept",
            f"{volumes.home_of(volume)} stays on {', '.join(pending_nodes)}: no such node exists",
        )
    return BinderStep("update", without_finalizer(volume, volumes.VOLUME_PROTECTION), event)


def _unreserve(volume: storage.PersistentVolume) -> BinderStep:
    """Frees a volume whose claim is bound to another volume.

    Removes the claimRef if the controller has set it. If a user has set it, clears only its uid.
    """
    changed = without_annotations(volume, BOUND_BY_CONTROLLER)
    changed.spec.claimRef.ClearField("uid")
    if BOUND_BY_CONTROLLER in volume.metadata.annotations:
        changed.spec.ClearField("claimRef")
    return BinderStep("update", changed)


def _set_phase(volume: storage.PersistentVolume, phase: str, message: str, now_ns: int) -> BinderStep:
    if volume.status.phase == phase and message in ("", volume.status.message):
        return BinderStep()
    changed = copy_of(volume)
    if volume.status.phase != phase:
        changed.status.lastPhaseTransitionTime.CopyFrom(time_from_ns(now_ns))
    if message:
        changed.status.message = message
    elif volume.status.phase == "Released":
        changed.status.ClearField("message")
    changed.status.phase = phase
    return BinderStep("status", changed, ("Normal", phase, message) if message else None)


def with_finalizer(obj: ObjectT, finalizer: str) -> ObjectT:
    """Returns a copy of the object that has the finalizer."""
    changed = copy_of(obj)
    if finalizer not in obj.metadata.finalizers:
        changed.metadata.finalizers.append(finalizer)
    return changed


def without_finalizer(obj: ObjectT, finalizer: str) -> ObjectT:
    """Returns a copy of the object without the finalizer, which the object must have."""
    changed = copy_of(obj)
    changed.metadata.finalizers.remove(finalizer)
    return changed


def with_annotation(obj: ObjectT, key: str, value: str) -> ObjectT:
    """Returns a copy of the object that has the annotation."""
    changed = copy_of(obj)
    changed.metadata.annotations[key] = value
    return changed


def without_annotations(obj: ObjectT, *keys: str) -> ObjectT:
    """Returns a copy of the object without these annotations."""
    changed = copy_of(obj)
    for key in keys:
        changed.metadata.annotations.pop(key, None)
    return changed
