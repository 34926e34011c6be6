"""Plans the volume of a claim whose data source is a VolumeSnapshot or another claim.

The binder chooses the claim's node, and then asks for the volume with the same annotations as for an external
provisioner. It binds the claim once that volume is filled.
"""

from dataclasses import dataclass

from orchestra.control.controllers.storage.plans.claims import new_volume
from orchestra.features.volume_copies.control.snapshots.model import (
    DRIVER,
    Content,
    Snapshot,
    Step,
    is_deleted,
)
from orchestra.objects import volumes
from orchestra.objects.volumes import matching, snapshots
from orchestra.pb import core, storage


@dataclass(frozen=True, slots=True)
class CopyObserved:
    """The other objects that the plan for a claim with a data source depends on."""

    storage_class: storage.StorageClass | None = None
    # The node in the claim's annotation SELECTED_NODE.
    node: core.Node | None = None
    # The volume that was already created for the claim.
    volume: storage.PersistentVolume | None = None
    # If the source is a VolumeSnapshot: that snapshot and its content.
    snapshot: Snapshot | None = None
    content: Content | None = None
    # If the source is a claim: that claim.
    source_claim: storage.PersistentVolumeClaim | None = None
    # The volume with the data of the snapshot or of the source claim.
    source: storage.PersistentVolume | None = None


def plan_copy(claim: storage.PersistentVolumeClaim, observed: CopyObserved) -> Step:
    """Returns the next step for a claim for which `snapshots.awaits_copy` holds."""
    if observed.volume is not None:
        problem = observed.volume.metadata.annotations.get(snapshots.COPY_PROBLEM)
        return Step(event=("Warning", "ProvisioningFailed", problem)) if problem else Step()
    storage_class = observed.storage_class
    node = observed.node
    # Users can write the claim's annotations too, so the binder's conditions are checked again.
    if (
        storage_class is None
        or node is None
        or storage_class.provisioner != volumes.PROVISIONER
        or matching.why_not_provisioned(claim, storage_class)
        or matching.awaited_program(claim)
        or not matching.is_in_topology(storage_class, node.metadata.labels)
        or volumes.CLAIM_PROTECTION not in claim.metadata.finalizers
    ):
        return Step()
    kind, name = snapshots.data_source(claim)
    if not kind:
        return Step()
    title = f'{kind.lower()} "{name}"'
    if why := _why_unusable(claim, observed):
        return Step(event=("Warning", "ProvisioningFailed", f"{title} {why}"))
    assert observed.source is not None
    volume = new_volume(claim, storage_class, node.metadata.name)
    snapshots.set_source(volume, observed.source.metadata.name)
    message = f"copying {title} into the volume {volume.metadata.name} on node {node.metadata.name}"
    return Step("create", volume, ("Normal", "Provisioning", message))


def _why_unusable(claim: storage.PersistentVolumeClaim, observed: CopyObserved) -> str:
    """Returns why the claim's data source cannot be copied now, as the rest of a sentence, or ""."""
    source = observed.source
    if observed.snapshot is not None:
        content = observed.content
        if content is not None and content.driver != DRIVER:
            return f"belongs to the driver {content.driver}, so the claim needs a class of that driver"
        if content is None or not (content.belongs_to(observed.snapshot) and content.progress.is_ready):
            error = (
                "" if content is None or not content.belongs_to(observed.snapshot) else content.progress.error
            )
            return f"is not ready: {error}" if error else "is not ready"
        if source is None or not snapshots.is_snapshot_volume(source):
            return "has lost its data"
    elif observed.source_claim is None:
        return "does not exist"
    elif source is None:
        return "is not bound"
    elif volumes.link_source(source):
        return "shares the volume of another claim: name that one"
    elif not volumes.node_of(source):
        return f"has a volume that was not made by {DRIVER}"
    if is_deleted(source) or volumes.is_marked_for_erasure(source):
        return "is being deleted"
    if volumes.storage_bytes(claim.spec.resources.requests) < volumes.storage_bytes(source.spec.capacity):
        return f"needs a claim of at least {source.spec.capacity['storage'].string}"
    return ""
