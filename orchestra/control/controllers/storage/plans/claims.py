"""Plans the next step of a PersistentVolumeClaim: binding it, resizing it, or finishing its deletion.

Binding takes two writes, and each fails if its object has changed since it was read. First the volume names
the claim's uid, then the claim names the volume. A claim's volumeName is set once, and pods use only pairs
that name each other.
"""

from collections.abc import Sequence
from typing import TypeAlias

from orchestra.base.records import dataclass
from orchestra.control.controllers.storage.plans.volumes import (
    BOUND_BY_CONTROLLER,
    CLAIM_DELETED,
    Event,
    Step,
    consent,
    with_annotation,
    with_finalizer,
    without_annotations,
    without_finalizer,
)
from orchestra.objects import volumes
from orchestra.objects.copying import copy_of
from orchestra.objects.volumes import matching
from orchestra.pb import core, storage

Claim: TypeAlias = storage.PersistentVolumeClaim
Volume: TypeAlias = storage.PersistentVolume


@dataclass(frozen=True, slots=True)
class Surroundings:
    """The other objects that the plan for a claim depends on."""

    # The volume that the claim names.
    named: Volume | None = None
    # The volumes whose claimRef names the claim.
    reserved: Sequence[Volume] = ()
    # The volumes that name no claim.
    free: Sequence[Volume] = ()
    storage_class: storage.StorageClass | None = None
    default_class: str = ""
    # The node on which the claim's first pod is to run.
    node: core.Node | None = None
    # The names of the pods that may have the claim's volume open.
    users: Sequence[str] = ()


def plan_claim(claim: Claim, around: Surroundings) -> Step:
    """Returns the claim's next step, which is at most one write."""
    if claim.metadata.HasField("deletionTimestamp"):
        return _end(claim, around)
    if not claim.spec.volumeName:
        return _find(claim, around)
    volume = around.named
    if volume is not None and volumes.are_bound(claim, volume):
        return _keep(claim, volume, around.storage_class)
    why = "does not exist" if volume is None else matching.mismatch(claim, volume)
    if volume is not None and not why:
        return _reserve(claim, volume)
    message = f'persistentvolume "{claim.spec.volumeName}" {why}'
    if claim.status.phase != "Bound":
        return Step(event=("Warning", "FailedBinding", message))
    lost = copy_of(claim)
    lost.status.phase = "Lost"
    return Step("status", lost, ("Warning", "ClaimLost", message))


def _end(claim: Claim, around: Surroundings) -> Step:
    if volumes.CLAIM_PROTECTION not in claim.metadata.finalizers:
        return Step()
    if around.users:
        return Step(event=("Normal", "InUse", f"the claim stays until the pod {min(around.users)} is gone"))
    for volume in around.reserved:
        is_told = volume.metadata.annotations.get(CLAIM_DELETED) == consent(volume)
        if volume.spec.claimRef.uid == claim.metadata.uid and not is_told:
            return Step("update", with_annotation(volume, CLAIM_DELETED, consent(volume)))
    return Step("update", without_finalizer(claim, volumes.CLAIM_PROTECTION))


def _find(claim: Claim, around: Surroundings) -> Step:
    changed = with_finalizer(claim, volumes.CLAIM_PROTECTION)
    for volume in around.reserved:
        if volume.spec.claimRef.uid == claim.metadata.uid:
            changed.spec.volumeName = volume.metadata.name
            return Step("update", changed)
    if offered := _offered(claim, around):
        return _reserve(claim, offered[0])
    if matching.lacks_class(claim) and around.default_class:
        changed.spec.storageClassName = around.default_class
        return Step("update", changed)
    return _provision(claim, around)


def _offered(claim: Claim, around: Surroundings) -> list[Volume]:
    if reserved := matching.suitable_volumes(claim, around.reserved):
        return reserved
    if not matching.waits_for_pod(around.storage_class):
        return matching.suitable_volumes(claim, around.free)
    if around.node is None:
        return []
    node = around.node.metadata
    return matching.suitable_volumes(claim, (v for v in around.free if matching.is_reachable(v, node)))


def _provision(claim: Claim, around: Surroundings) -> Step:
    storage_class = around.storage_class
    node = around.node
    name = volumes.class_of(claim)
    if storage_class is None:
        why = f'storageclass "{name}" does not exist' if name else "the claim has no class"
    elif node is None and matching.waits_for_pod(storage_class):
        return Step(event=("Normal", "WaitForFirstConsumer", "the claim gets its volume when a pod uses it"))
    elif volumes.is_external(storage_class):
        return _ask_provisioner(claim, storage_class)
    else:
        why = matching.why_not_provisioned(claim, storage_class)
        if not why and node is not None and matching.is_in_topology(storage_class, node.metadata.labels):
            if volumes.CLAIM_PROTECTION not in claim.metadata.finalizers:
                # The finalizer comes before the volume, so that no deletion of the claim goes unrecorded.
                return Step("update", with_finalizer(claim, volumes.CLAIM_PROTECTION))
            volume = _new_volume(claim, storage_class, node.metadata.name)
            message = f"made the volume {volume.metadata.name} on node {node.metadata.name}"
            return Step("create", volume, ("Normal", "ProvisioningSucceeded", message))
    why = why or "the allowedTopologies of its class exclude its pod's node"
    event: Event = "Warning", "FailedBinding", f"no persistentvolume suits the claim, and {why}"
    if volumes.SELECTED_NODE in claim.metadata.annotations:
        # Without the annotation, the scheduler chooses a node again.
        return Step("update", without_annotations(claim, volumes.SELECTED_NODE), event)
    return Step(event=event)


def _ask_provisioner(claim: Claim, storage_class: storage.StorageClass) -> Step:
    """Marks a claim as external provisioners expect it. Such a program then makes a volume that names it."""
    changed = with_finalizer(claim, volumes.CLAIM_PROTECTION)
    changed.metadata.annotations.update(
        dict.fromkeys(volumes.PROVISIONER_ANNOTATIONS, storage_class.provisioner)
    )
    if changed != claim:
        return Step("update", changed)
    message = f"the claim {matching.waiting_for_provisioner_message(storage_class)}"
    return Step(event=("Normal", "ExternalProvisioning", message))


def _new_volume(claim: Claim, storage_class: storage.StorageClass, node: str) -> Volume:
    """Builds the volume for a claim. It is named after the claim's uid, so a retry makes no second one."""
    volume = Volume()
    name = volume.metadata.name = f"pvc-{claim.metadata.uid}"
    volume.metadata.annotations[volumes.PROVISIONED_BY] = volumes.PROVISIONER
    volume.metadata.finalizers.append(volumes.VOLUME_PROTECTION)
    folder = volumes.folder_of(storage_class)
    spec = volume.spec
    spec.persistentVolumeSource.local.path = f"{folder}/{name}/{volumes.DATA_FOLDER}"
    spec.capacity["storage"].CopyFrom(claim.spec.resources.requests["storage"])
    spec.accessModes.extend(claim.spec.accessModes)
    spec.storageClassName = storage_class.metadata.name
    spec.persistentVolumeReclaimPolicy = storage_class.reclaimPolicy
    spec.claimRef.CopyFrom(_reference(claim))
    volumes.set_node(volume, node)
    return volume


def _reference(claim: Claim) -> core.ObjectReference:
    found = claim.metadata
    return core.ObjectReference(
        apiVersion="v1",
        kind="PersistentVolumeClaim",
        namespace=found.namespace,
        name=found.name,
        uid=found.uid,
    )


def _reserve(claim: Claim, volume: Volume) -> Step:
    changed = with_finalizer(volume, volumes.VOLUME_PROTECTION)
    if not volume.spec.claimRef.name:
        changed.metadata.annotations[BOUND_BY_CONTROLLER] = "yes"
    changed.spec.claimRef.CopyFrom(_reference(claim))
    return Step("update", changed)


def _keep(claim: Claim, volume: Volume, storage_class: storage.StorageClass | None) -> Step:
    if volumes.CLAIM_PROTECTION not in claim.metadata.finalizers:
        return Step("update", with_finalizer(claim, volumes.CLAIM_PROTECTION))
    requests = claim.spec.resources.requests
    may_grow = (
        volumes.is_provisioned(volume) and storage_class is not None and storage_class.allowVolumeExpansion
    )
    if may_grow and volumes.storage_bytes(requests) > volumes.storage_bytes(volume.spec.capacity):
        grown = copy_of(volume)
        grown.spec.capacity["storage"].CopyFrom(requests["storage"])
        return Step(
            "update", grown, ("Normal", "Resizing", f"the volume grows to {requests['storage'].string}")
        )
    changed = copy_of(claim)
    _set_bound(changed, volume)
    return Step() if changed == claim else Step("status", changed)


def _set_bound(claim: Claim, volume: Volume) -> None:
    """Sets the status of a bound claim. It shows a new size only once the volume's node has provided it."""
    status = claim.status
    size = volume.spec.capacity["storage"]
    if status.phase != "Bound" and volume.spec.volumeAttributesClassName:
        # After the binding, only a driver's resizer changes it.
        status.currentVolumeAttributesClassName = volume.spec.volumeAttributesClassName
    status.phase = "Bound"
    status.accessModes[:] = volume.spec.accessModes
    if not status.capacity or volume.metadata.annotations.get(volumes.PROVIDED, size.string) == size.string:
        status.capacity["storage"].CopyFrom(size)
    resizing = next((each for each in status.conditions if each.type == "Resizing"), None)
    grows = volumes.storage_bytes(claim.spec.resources.requests) > volumes.storage_bytes(status.capacity)
    if grows and resizing is None:
        status.conditions.add(type="Resizing", status="True")
    elif resizing is not None and not grows:
        status.conditions.remove(resizing)
