"""Plans the next step of a VolumeSnapshotContent: creating its snapshot volume, its status, or its deletion.

For a CSI driver, that is the work of the external-snapshotter.
"""

from dataclasses import dataclass
from typing import Final

from orchestra.control.controllers.storage.plans.volumes import with_finalizer, without_finalizer
from orchestra.features.volume_copies.control.snapshots.model import (
    API_VERSION,
    DRIVER,
    Content,
    Snapshot,
    Step,
    error_field,
    is_deleted,
    with_field,
)
from orchestra.objects import volumes
from orchestra.objects.times import ns_of
from orchestra.objects.volumes import snapshots
from orchestra.objects.volumes.versions import FAILURE
from orchestra.pb import core, storage

# Kubernetes' snapshot-controller adds this finalizer to every content, and leaves its removal to the driver.
CONTENT_PROTECTION: Final = "snapshot.storage.kubernetes.io/volumesnapshotcontent-bound-protection"


@dataclass(frozen=True, slots=True)
class ContentObserved:
    """The other objects that the plan for a VolumeSnapshotContent depends on."""

    # In RFC 3339.
    now: str
    # The VolumeSnapshot with the name in its volumeSnapshotRef.
    snapshot: Snapshot | None = None
    # The PersistentVolumes with the names `volume_name(content)` and `content.source_volume`.
    volume: storage.PersistentVolume | None = None
    source: storage.PersistentVolume | None = None
    # Whether the node of `volume` has been deleted from the cluster.
    is_node_gone: bool = False


def volume_name(content: Content) -> str:
    """Returns the name of the snapshot volume that a content has, or is going to have."""
    own_name = snapshots.VOLUME_PREFIX + (content.snapshot_uid or content.obj.metadata.uid)
    return content.handle or content.given_handle or own_name


def plan_content(content: Content, observed: ContentObserved) -> Step:
    """Returns the content's next step."""
    if content.driver != DRIVER:
        return Step()
    is_protected = CONTENT_PROTECTION in content.obj.metadata.finalizers
    # A handle that names an ordinary volume must neither expose that volume's data nor erase it.
    volume = observed.volume if observed.volume and snapshots.is_snapshot_volume(observed.volume) else None
    if is_deleted(content.obj):
        if not is_protected:
            return Step()
        snapshot = observed.snapshot
        is_in_use = snapshot is not None and content.belongs_to(snapshot) and snapshot.needs_content
        if not is_in_use:
            if volume is not None and not (content.is_retained or is_deleted(volume)):
                return Step("delete", volume)
            return Step("update", without_finalizer(content.obj, CONTENT_PROTECTION))
    elif not is_protected:
        return Step("update", with_finalizer(content.obj, CONTENT_PROTECTION))
    if volume is not None and not is_deleted(volume):
        annotations = volume.metadata.annotations
        node = volumes.node_of(volume)
        if observed.is_node_gone:
            return _set_unready(content, observed, f"its data is on node {node}, which does not exist")
        if snapshots.source_of(volume):
            return _set_unready(content, observed, annotations.get(snapshots.COPY_PROBLEM, ""))
        if FAILURE in annotations:
            return _set_unready(
                content, observed, f"node {node} cannot provide its data: {annotations[FAILURE]}"
            )
        return _set_ready(content, volume)
    if content.handle or content.given_handle or observed.volume is not None:
        why = f'there is no snapshot with the handle "{volume_name(content)}"'
        return _set_unready(content, observed, why)
    source = observed.source
    if source is None or not volumes.node_of(source) or volumes.is_marked_for_erasure(source):
        return _set_unready(content, observed, f'{DRIVER} has no volume "{content.source_volume}"')
    return Step("create", _snapshot_volume(content, source))


def _snapshot_volume(content: Content, source: storage.PersistentVolume) -> storage.PersistentVolume:
    """Builds the volume for a new snapshot, on the same node and disk as its source."""
    volume = storage.PersistentVolume()
    volume.metadata.name = volume_name(content)
    volume.metadata.annotations[volumes.PROVISIONED_BY] = volumes.PROVISIONER
    # Nothing writes to it, so it needs no quota.
    volume.metadata.annotations[volumes.UNLIMITED_SIZE] = "true"
    volume.metadata.finalizers.append(volumes.VOLUME_PROTECTION)
    volumes.set_home(volume, folder=volumes.home_of(source).rpartition("/")[0])
    spec = volume.spec
    spec.capacity["storage"].CopyFrom(source.spec.capacity["storage"])
    spec.accessModes.append("ReadOnlyMany")
    spec.persistentVolumeReclaimPolicy = "Delete"
    # The reference keeps every claim from being bound to the volume.
    spec.claimRef.CopyFrom(
        core.ObjectReference(
            apiVersion=API_VERSION,
            kind=snapshots.CONTENT,
            namespace=content.snapshot_key[0],
            name=content.obj.metadata.name,
            uid=content.obj.metadata.uid,
        )
    )
    volumes.set_node(volume, volumes.node_of(source))
    snapshots.set_source(volume, source.metadata.name)
    return volume


def _set_ready(content: Content, volume: storage.PersistentVolume) -> Step:
    status = {
        **content.status,
        "snapshotHandle": volume.metadata.name,
        "creationTime": content.progress.taken_ns or ns_of(volume.metadata.creationTimestamp),
        "restoreSize": volumes.storage_bytes(volume.spec.capacity),
        "readyToUse": True,
    }
    status.pop("error", None)
    return Step() if status == content.status else Step("status", with_field(content.obj, "status", status))


def _set_unready(content: Content, observed: ContentObserved, error: str) -> Step:
    """Sets no creationTime: backup tools take that field as the sign that the application may write again."""
    status = {**content.status, "readyToUse": False}
    status.pop("error", None)
    status |= error_field(error, content.status, observed.now)
    return Step() if status == content.status else Step("status", with_field(content.obj, "status", status))
