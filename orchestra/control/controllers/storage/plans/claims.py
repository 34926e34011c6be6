"""Plans the next step of a PersistentVolumeClaim: binding it, resizing it, or finishing its deletion.

Binding takes two writes, and each fails if its object has changed since it was read. First the volume is
*reserved*: its claimRef gets the claim's uid. Then the claim's volumeName is set, which happens only once.
Pods use only a claim and a volume that refer to each other.

Unlike Kubernetes, Orchestra has a built-in provisioner, which creates volumes that are folders on one node.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Final, TypeAlias

from orchestra.control.controllers.storage.plans.volumes import (
    BOUND_BY_CONTROLLER,
    CLAIM_DELETED,
    BinderStep,
    Event,
    claim_deleted_value,
    with_annotation,
    with_finalizer,
    without_annotations,
    without_finalizer,
)
from orchestra.objects import volumes
from orchestra.objects.copying import copy_of
from orchestra.objects.problems import deleted_claims
from orchestra.objects.times import time_from_ns
from orchestra.objects.volumes import csi, matching, snapshots
from orchestra.objects.volumes.drbd_support import why_no_pair, why_unsupported
from orchestra.pb import core, meta, storage

Claim: TypeAlias = storage.PersistentVolumeClaim
Volume: TypeAlias = storage.PersistentVolume

# Marks a claim of a CSI volume as bound, for programs that do not read its status, such as other schedulers.
_BIND_COMPLETED: Final = "pv.kubernetes.io/bind-completed"
# The reason of the Event about a claim for which no mirrored volume can be created.
CANNOT_MIRROR: Final = "ProvisioningFailed"
# The external-resizer sets this annotation of a volume to its old size, until its file system has grown too.
_PRE_RESIZE_CAPACITY: Final = "volume.alpha.kubernetes.io/pre-resize-capacity"
# The type of the condition that says whether, and since when, no unfinished pod names a bound claim.
_UNUSED: Final = "Unused"


@dataclass(frozen=True, slots=True)
class ClaimObserved:
    """The other objects that the plan for a claim depends on."""

    # The volume in the claim's volumeName, if it exists.
    named_volume: Volume | None = None
    # The volumes whose claimRef has the claim's namespace and name. The uid in the claimRef may still be
    # empty, or be that of an earlier claim with this name.
    reserved: Sequence[Volume] = ()
    # The volumes without a claimRef.
    free: Sequence[Volume] = ()
    storage_class: storage.StorageClass | None = None
    # The name of the class to give to a claim that specifies none, or "".
    default_class: str = ""
    # The node on which the claim's first pod will run, if that is known yet.
    node: core.Node | None = None
    # The names of the pods that may have the claim's volume mounted.
    users: Sequence[str] = ()
    # Returns all nodes of the cluster.
    nodes: Callable[[], Sequence[core.Node]] = tuple
    # Whether an unfinished pod names the claim. Unlike the `users`, that pod may still lack a node.
    is_referenced: bool = False
    # The annotation ACCESS that `named_volume` should have, or "".
    access: str = ""
    # Whether the cluster itself has stopped one of the claim's pods since the claim's deletion.
    is_disrupted: bool = False
    # The wall time.
    now_ns: int = 0


def plan_claim(claim: Claim, observed: ClaimObserved) -> BinderStep:
    """Returns the claim's next step, which is at most one write."""
    if claim.metadata.HasField("deletionTimestamp"):
        return _plan_deletion(claim, observed)
    if not claim.spec.volumeName:
        return _plan_binding(claim, observed)
    volume = observed.named_volume
    if volume is not None and volumes.are_bound(claim, volume):
        return _plan_bound(claim, volume, observed)
    # Why the claim cannot be bound to this volume, or "" if it can.
    why = "does not exist" if volume is None else matching.mismatch(claim, volume)
    if volume is not None and not why:
        return _reserve(claim, volume)
    message = f'persistentvolume "{claim.spec.volumeName}" {why}'
    if claim.status.phase == "Lost":
        return BinderStep()
    # A populator may take the volume before the claim's status says Bound, and then waits for Lost.
    if claim.status.phase != "Bound" and not _is_given_away(claim, volume):
        return BinderStep(event=("Warning", "FailedBinding", message))
    lost = copy_of(claim)
    lost.status.phase = "Lost"
    return BinderStep("status", lost, ("Warning", "ClaimLost", message))


def _is_given_away(claim: Claim, volume: Volume | None) -> bool:
    """Whether the volume was bound to the claim, and now names another claim."""
    if volume is None or matching.reservation_key(volume) in (matching.UNBOUND, matching.claim_key(claim)):
        return False
    return volume.metadata.name == volumes.name_for(claim) or _BIND_COMPLETED in claim.metadata.annotations


def _plan_deletion(claim: Claim, observed: ClaimObserved) -> BinderStep:
    if volumes.CLAIM_PROTECTION not in claim.metadata.finalizers:
        return BinderStep()
    named = observed.named_volume
    if claim.metadata.annotations.get(deleted_claims.UNDELETE) == claim.metadata.uid:
        if named is None or not named.metadata.HasField("deletionTimestamp"):
            return _keep_volume(claim, observed)
        if observed.users:
            # Without its claim, a deleted volume would be erased while the pods still run.
            why = f"the volume {named.metadata.name} is deleted too: copy the data out while its pod runs"
            return BinderStep(event=("Warning", "UndeleteFailed", why))
    elif observed.is_disrupted and deleted_claims.is_doomed(claim, named):
        return BinderStep("update", with_annotation(claim, deleted_claims.UNDELETE, claim.metadata.uid))
    if observed.users:
        return BinderStep(
            event=("Normal", "InUse", f"the claim stays until the pod {min(observed.users)} is gone")
        )
    # Before the claim disappears, record its deletion in the volume's annotation CLAIM_DELETED. Unlike in
    # Kubernetes, a missing claim alone does not trigger the reclaim policy Delete, because a claim can also
    # be missing after the cluster was restored from an older backup. The annotation's value consists of the
    # uids of the volume and the claim.
    for volume in observed.reserved:
        is_recorded = volume.metadata.annotations.get(CLAIM_DELETED) == claim_deleted_value(volume)
        if volume.spec.claimRef.uid == claim.metadata.uid and not is_recorded:
            return BinderStep("update", with_annotation(volume, CLAIM_DELETED, claim_deleted_value(volume)))
    return BinderStep("update", without_finalizer(claim, volumes.CLAIM_PROTECTION))


def _keep_volume(claim: Claim, observed: ClaimObserved) -> BinderStep:
    """Reserves a deleted claim's volume for the next claim of its name, and lets the claim go at once."""
    for volume in observed.reserved:
        if volume.spec.claimRef.uid == claim.metadata.uid:
            kept = without_annotations(volume, CLAIM_DELETED)
            kept.spec.claimRef.ClearField("uid")
            message = f"the volume {volume.metadata.name} keeps the data for the next claim of this name"
            return BinderStep("update", kept, ("Warning", "DataKept", message))
    return BinderStep("update", without_finalizer(claim, volumes.CLAIM_PROTECTION))


def _plan_binding(claim: Claim, observed: ClaimObserved) -> BinderStep:
    changed = with_finalizer(claim, volumes.CLAIM_PROTECTION)
    for volume in observed.reserved:
        if volume.spec.claimRef.uid == claim.metadata.uid:
            if snapshots.source_of(volume):
                # The volume is still being filled with a copy of the claim's data source.
                return BinderStep()
            changed.spec.volumeName = volume.metadata.name
            if csi.is_csi(volume):
                changed.metadata.annotations.update({_BIND_COMPLETED: "yes", BOUND_BY_CONTROLLER: "yes"})
            return BinderStep("update", changed)
    if matching.unused_kept_volume(claim, observed.reserved) is not None:
        # A new volume would be empty. `missing_data.py` tells the owner.
        return BinderStep()
    if candidates := _candidates(claim, observed):
        return _reserve(claim, candidates[0])
    if matching.lacks_class(claim) and observed.default_class:
        changed.spec.storageClassName = observed.default_class
        return BinderStep("update", changed)
    return _provision(claim, observed)


def _candidates(claim: Claim, observed: ClaimObserved) -> list[Volume]:
    """Returns the existing volumes that the claim may be bound to, the best first."""
    if reserved := matching.suitable_volumes(claim, observed.reserved):
        return reserved
    if not matching.may_take_free_volume(claim, observed.storage_class):
        return []
    # A class that waits for a pod binds a claim only after the scheduler has chosen a node for its pod. That
    # node must then satisfy the volume's node affinity.
    if not matching.waits_for_pod(observed.storage_class):
        return matching.suitable_volumes(claim, observed.free)
    if observed.node is None:
        return []
    node = observed.node.metadata
    return matching.suitable_volumes(claim, (v for v in observed.free if matching.is_reachable(v, node)))


def _provision(claim: Claim, observed: ClaimObserved) -> BinderStep:
    """Returns the step for a claim that no existing volume fits: provision one, or report why not."""
    storage_class = observed.storage_class
    node = observed.node
    name = volumes.storage_class_name_of(claim)
    if why := _why_no_mirror(claim, observed):
        return _refuse(
            claim, ("Warning", CANNOT_MIRROR, f'claim "{claim.metadata.name}" gets no volume: {why}')
        )
    if storage_class is None:
        why = f'storageclass "{name}" does not exist' if name else "the claim has no class"
    elif node is None and matching.waits_for_pod(storage_class):
        return BinderStep(
            event=("Normal", "WaitForFirstConsumer", "the claim gets its volume when a pod uses it")
        )
    elif volumes.is_external(storage_class):
        return _ask_provisioner(claim, storage_class, node)
    else:
        why = matching.why_not_provisioned(claim, storage_class)
        if not why and node is not None and matching.is_in_topology(storage_class, node.metadata.labels):
            if volumes.CLAIM_PROTECTION not in claim.metadata.finalizers:
                # Add the finalizer before creating the volume. Otherwise the claim could be deleted before
                # `_plan_deletion` has set CLAIM_DELETED on the volume, whose data would then not be erased.
                return BinderStep("update", with_finalizer(claim, volumes.CLAIM_PROTECTION))
            if matching.awaited_program(claim):
                return _wait_for_populator(claim, node.metadata.name)
            if snapshots.has_data_source(claim):
                return _ask_for_copy(claim, node.metadata.name)
            volume = new_volume(claim, storage_class, node.metadata.name)
            message = f"made the volume {volume.metadata.name} on node {node.metadata.name}"
            return BinderStep("create", volume, ("Normal", "ProvisioningSucceeded", message))
    why = why or "the allowedTopologies of its class exclude its pod's node"
    return _refuse(claim, ("Warning", "FailedBinding", f"no persistentvolume suits the claim, and {why}"))


def _why_no_mirror(claim: Claim, observed: ClaimObserved) -> str:
    """Returns why a claim of a mirrored class cannot get a volume, or "" if it can or has another class."""
    storage_class = observed.storage_class
    if storage_class is None or not volumes.is_mirrored_class(storage_class):
        return ""
    # The scheduler chooses only nodes that support the class, but a pod may name its node itself.
    why = "" if observed.node is None else why_unsupported(observed.node)
    if observed.node is not None and why:
        return f"node {observed.node.metadata.name} does not support mirrored volumes ({why})"
    return matching.why_too_large_to_mirror(claim) or why_no_pair(observed.nodes())


def _refuse(claim: Claim, event: Event) -> BinderStep:
    """Returns the step for a claim for which no volume can be provisioned."""
    if volumes.SELECTED_NODE in claim.metadata.annotations:
        # Removing this annotation makes the scheduler choose a node again.
        return BinderStep("update", without_annotations(claim, volumes.SELECTED_NODE), event)
    return BinderStep(event=event)


def _ask_provisioner(claim: Claim, storage_class: storage.StorageClass, node: core.Node | None) -> BinderStep:
    """Annotates a claim for an external provisioner, which then creates a volume that is reserved for it."""
    changed = with_finalizer(claim, volumes.CLAIM_PROTECTION)
    annotations = changed.metadata.annotations
    is_first_request = volumes.PROVISIONER_ANNOTATIONS[0] not in annotations
    if is_first_request and node is not None and matching.waits_for_pod(storage_class):
        # A pod that names its node bypasses the scheduler, which sets this annotation for other pods. It is
        # set only once, because the provisioner removes it to refuse the node.
        annotations.setdefault(volumes.SELECTED_NODE, node.metadata.name)
    annotations.update(dict.fromkeys(volumes.PROVISIONER_ANNOTATIONS, storage_class.provisioner))
    if changed != claim:
        return BinderStep("update", changed)
    message = (
        f"the claim {matching.waiting_for_provisioner_message(storage_class)}. If no volume appears, check "
        "that this provisioner is installed and running"
    )
    return BinderStep(event=("Normal", "ExternalProvisioning", message))


def _wait_for_populator(claim: Claim, node: str) -> BinderStep:
    """Tells a volume populator, or Velero, the node on which to fill a claim's volume."""
    if claim.metadata.annotations.get(volumes.SELECTED_NODE) != node:
        return BinderStep("update", with_annotation(claim, volumes.SELECTED_NODE, node))
    message = f"the claim waits for {matching.awaited_program(claim)} on node {node}"
    return BinderStep(event=("Normal", "ExternalProvisioning", message))


def _ask_for_copy(claim: Claim, node: str) -> BinderStep:
    """Annotates a claim for `features/volume_copies`, which makes a volume with a copy of its data source."""
    changed = with_annotation(claim, volumes.SELECTED_NODE, node)
    changed.metadata.annotations.update(dict.fromkeys(volumes.PROVISIONER_ANNOTATIONS, volumes.PROVISIONER))
    return BinderStep() if changed == claim else BinderStep("update", changed)


def new_volume(claim: Claim, storage_class: storage.StorageClass, node: str) -> Volume:
    """Builds the volume for a claim. It is named after the claim's uid, so a retry creates no second one."""
    volume = Volume()
    volume.metadata.name = volumes.name_for(claim)
    volume.metadata.annotations[volumes.PROVISIONED_BY] = volumes.PROVISIONER
    if volumes.has_unlimited_size(claim):
        volume.metadata.annotations[volumes.UNLIMITED_SIZE] = "true"
    volume.metadata.finalizers.append(volumes.VOLUME_PROTECTION)
    # A mirrored volume changes its node, which tools do not expect of a `local` one.
    default_source = "csi" if volumes.is_mirrored_class(storage_class) else "local"
    as_csi = storage_class.parameters.get(volumes.SOURCE_PARAMETER, default_source) == "csi"
    volumes.set_home(volume, volumes.folder_of(storage_class), as_csi=as_csi)
    spec = volume.spec
    spec.capacity["storage"].CopyFrom(claim.spec.resources.requests["storage"])
    spec.accessModes.extend(claim.spec.accessModes)
    spec.storageClassName = storage_class.metadata.name
    spec.persistentVolumeReclaimPolicy = storage_class.reclaimPolicy
    spec.claimRef.CopyFrom(_reference(claim))
    volumes.set_node(volume, node)
    if volumes.is_mirrored_class(storage_class):
        from orchestra.objects.volumes.drbd import Mirror, write_mirror

        write_mirror(volume, Mirror())
    return volume


def _reference(claim: Claim) -> core.ObjectReference:
    metadata = claim.metadata
    return core.ObjectReference(
        apiVersion="v1",
        kind="PersistentVolumeClaim",
        namespace=metadata.namespace,
        name=metadata.name,
        uid=metadata.uid,
    )


def _reserve(claim: Claim, volume: Volume) -> BinderStep:
    changed = with_finalizer(volume, volumes.VOLUME_PROTECTION)
    if not volume.spec.claimRef.name:
        changed.metadata.annotations[BOUND_BY_CONTROLLER] = "yes"
    changed.spec.claimRef.CopyFrom(_reference(claim))
    return BinderStep("update", changed)


def _why_mirror_cannot_grow(claim: Claim, volume: Volume, nodes: Sequence[core.Node]) -> str:
    """Returns why a mirrored volume could never have the size that its claim requests, or "".

    A volume's size is never lowered again, but a request that was refused here can be.
    """
    # A Node has the size only of the disk with the default folder.
    if volumes.home_of(volume).rpartition("/")[0] == volumes.VOLUMES_FOLDER:
        names = {volumes.node_of(volume), *volumes.listed_nodes(volume, volumes.MIRROR_NODES)}
        for node in nodes:
            allocatable = node.status.allocatable.get("ephemeral-storage")
            if node.metadata.name not in names or allocatable is None:
                continue
            disk_bytes = volumes.storage_bytes({"storage": allocatable})
            if disk_bytes < volumes.storage_bytes(claim.spec.resources.requests):
                return f"the disk of node {node.metadata.name} holds only {disk_bytes >> 20}Mi: request less"
    return matching.why_too_large_to_mirror(claim)


def _plan_bound(claim: Claim, volume: Volume, observed: ClaimObserved) -> BinderStep:
    """Returns the step for a bound claim: grow its volume if requested, and keep its status current."""
    if volumes.CLAIM_PROTECTION not in claim.metadata.finalizers:
        return BinderStep("update", with_finalizer(claim, volumes.CLAIM_PROTECTION))
    if observed.access and observed.access != volume.metadata.annotations.get(volumes.ACCESS):
        return BinderStep("update", with_annotation(volume, volumes.ACCESS, observed.access))
    if csi.is_csi(volume):
        return _plan_bound_to_csi(claim, volume, observed)
    requests = claim.spec.resources.requests
    storage_class = observed.storage_class
    # Only the volumes that the built-in provisioner has created are resized here.
    may_grow = (
        volumes.is_provisioned(volume) and storage_class is not None and storage_class.allowVolumeExpansion
    )
    if may_grow and volumes.storage_bytes(requests) > volumes.storage_bytes(volume.spec.capacity):
        why = _why_mirror_cannot_grow(claim, volume, observed.nodes()) if volumes.is_mirrored(volume) else ""
        if why:
            return BinderStep(event=("Warning", "VolumeResizeFailed", why))
        grown = copy_of(volume)
        grown.spec.capacity["storage"].CopyFrom(requests["storage"])
        return BinderStep(
            "update", grown, ("Normal", "Resizing", f"the volume grows to {requests['storage'].string}")
        )
    changed = copy_of(claim)
    _set_bound(changed, volume)
    _set_unused(changed, observed)
    return BinderStep() if changed == claim else BinderStep("status", changed)


def _plan_bound_to_csi(claim: Claim, volume: Volume, observed: ClaimObserved) -> BinderStep:
    """Returns the step for a claim that is bound to a CSI volume.

    After the binding, the claim's size, conditions and VolumeAttributesClass belong to the driver's
    external-resizer and to the node. The volume's size changes before that of its file system.
    """
    if _BIND_COMPLETED not in claim.metadata.annotations:
        return BinderStep("update", with_annotation(claim, _BIND_COMPLETED, "yes"))
    changed = copy_of(claim)
    status = changed.status
    if status.phase != "Bound":
        status.phase = "Bound"
        status.capacity["storage"].CopyFrom(volume.spec.capacity["storage"])
        old_size = meta.Quantity(string=volume.metadata.annotations.get(_PRE_RESIZE_CAPACITY, ""))
        if volumes.storage_bytes({"storage": old_size}) > 0:
            status.capacity["storage"].CopyFrom(old_size)
        if volume.spec.volumeAttributesClassName:
            status.currentVolumeAttributesClassName = volume.spec.volumeAttributesClassName
    status.accessModes[:] = volume.spec.accessModes
    _set_unused(changed, observed)
    if changed != claim:
        return BinderStep("status", changed)
    # The resizer records in allocatedResources the size to which it has begun to expand the volume.
    begun_bytes = max(map(volumes.storage_bytes, (status.capacity, status.allocatedResources)))
    has_report = any(each.type != _UNUSED for each in status.conditions)
    if volumes.storage_bytes(claim.spec.resources.requests) > begun_bytes and not has_report:
        message = "waiting for an external controller to expand this PVC"
        return BinderStep(event=("Normal", "ExternalExpanding", message))
    return BinderStep()


def _set_unused(claim: Claim, observed: ClaimObserved) -> None:
    conditions = claim.status.conditions
    condition = next((each for each in conditions if each.type == _UNUSED), None)
    if condition is None:
        condition = conditions.add(type=_UNUSED)
    status = str(not observed.is_referenced)
    if condition.status == status:
        return
    condition.status = status
    condition.lastTransitionTime.CopyFrom(time_from_ns(observed.now_ns))
    if observed.is_referenced:
        condition.reason = "PodUsingPVC"
        condition.message = "A pod is currently referencing this PVC"
    else:
        condition.reason = "NoPodsUsingPVC"
        condition.message = "No pods are currently referencing this PVC"


def _set_bound(claim: Claim, volume: Volume) -> None:
    """Sets the status of a bound claim. A new size appears only once the volume's node has applied it."""
    status = claim.status
    size = volume.spec.capacity["storage"]
    status.phase = "Bound"
    status.accessModes[:] = volume.spec.accessModes
    if 0 < volumes.storage_bytes(status.capacity) < volumes.storage_bytes(volume.spec.capacity):
        # Like Kubernetes' external-resizer, record the size of the latest expansion, and keep it afterwards.
        status.allocatedResources["storage"].CopyFrom(size)
    # The annotation PROVIDED has the size that the node last reported for a volume of the built-in
    # provisioner. A volume without it counts as having the size in its spec.
    applied_size = volume.metadata.annotations.get(volumes.PROVIDED, size.string)
    if not status.capacity or applied_size == size.string:
        status.capacity["storage"].CopyFrom(size)
    resizing = next((each for each in status.conditions if each.type == "Resizing"), None)
    is_growing = volumes.storage_bytes(claim.spec.resources.requests) > volumes.storage_bytes(status.capacity)
    if is_growing and resizing is None:
        status.conditions.add(type="Resizing", status="True")
    elif resizing is not None and not is_growing:
        status.conditions.remove(resizing)
