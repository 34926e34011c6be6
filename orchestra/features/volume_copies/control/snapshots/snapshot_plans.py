"""Plans the next step of a VolumeSnapshot, as Kubernetes' snapshot-controller does.

It acts only on snapshots of the built-in provisioner's volumes. A cluster with a CSI driver also runs the
real snapshot-controller, which acts on all snapshots. Both write the same names and statuses.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from orchestra.base.units import NS_PER_SECOND
from orchestra.control.controllers.storage.plans.volumes import Event, with_finalizer, without_finalizer
from orchestra.features.volume_copies.control.snapshots.content_plans import CONTENT_PROTECTION
from orchestra.features.volume_copies.control.snapshots.model import (
    API_VERSION,
    DEFAULT_CLASS,
    DRIVER,
    Content,
    KindNamed,
    Progress,
    Snapshot,
    SnapshotClass,
    Step,
    error_change,
    error_field,
    is_deleted,
    new_object,
    with_field,
)
from orchestra.objects import volumes
from orchestra.objects.quantity import quantity_of_bytes
from orchestra.objects.times import format_seconds
from orchestra.objects.volumes.snapshots import CONTENT, SNAPSHOT, SNAPSHOT_CLASS
from orchestra.pb import storage

# The finalizer of a VolumeSnapshot that this controller has taken on.
SNAPSHOT_PROTECTION: Final = "orchestra.dev/snapshot-protection"
# The VolumeSnapshotClass that is created when a snapshot first needs it.
BUILT_IN_CLASS: Final = volumes.LOCAL_CLASS


@dataclass(frozen=True, slots=True)
class SnapshotObserved:
    """The other objects that the plan for a VolumeSnapshot depends on."""

    kind_named: KindNamed
    # In RFC 3339.
    now: str
    # The content with the snapshot's `content_name`.
    content: Content | None = None
    # The snapshot's source claim, and the volume that is bound to it.
    claim: storage.PersistentVolumeClaim | None = None
    volume: storage.PersistentVolume | None = None
    classes: Sequence[SnapshotClass] = ()
    # The names of the unbound claims that have the snapshot as their data source.
    waiting_claims: Sequence[str] = ()
    # The `error_change` of this controller's last write to the snapshot's status.
    last_error_change: tuple[str, str] | None = None


def plan_snapshot(snapshot: Snapshot, observed: SnapshotObserved) -> Step:
    """Returns the snapshot's next step."""
    is_protected = SNAPSHOT_PROTECTION in snapshot.obj.metadata.finalizers
    if is_deleted(snapshot.obj):
        return _plan_deletion(snapshot, observed) if is_protected else Step()
    if not (is_protected or _is_ours(snapshot, observed)):
        # Without a class and a volume, the driver is unknown. The status belongs to that driver's controller.
        why = _why_no_volume(snapshot, observed) if snapshot.claim and not snapshot.status else ""
        return Step(event=("Warning", "SnapshotPending", why)) if why else Step()
    if not is_protected:
        return Step("update", with_finalizer(snapshot.obj, SNAPSHOT_PROTECTION))
    content = observed.content
    if content is not None and content.driver != DRIVER:
        return Step("update", without_finalizer(snapshot.obj, SNAPSHOT_PROTECTION))
    if content is None:
        if snapshot.bound_content or snapshot.given_content:
            return _fail(
                snapshot, observed, f'volumesnapshotcontent "{snapshot.content_name}" does not exist'
            )
        return _plan_content(snapshot, observed)
    metadata = snapshot.obj.metadata
    if content.snapshot_key == (metadata.namespace, metadata.name) and not content.snapshot_uid:
        return Step("update", with_field(content.obj, "spec.volumeSnapshotRef.uid", metadata.uid))
    if not content.belongs_to(snapshot):
        return _fail(
            snapshot, observed, f'volumesnapshotcontent "{snapshot.content_name}" has another snapshot'
        )
    return _set_status(snapshot, observed, snapshot.content_name, content.progress)


def _is_ours(snapshot: Snapshot, observed: SnapshotObserved) -> bool:
    """Whether a snapshot's content, volume or class belongs to the built-in provisioner."""
    if observed.content is not None:
        return observed.content.driver == DRIVER
    if observed.volume is not None and volumes.is_provisioned(observed.volume):
        return True
    named = next((each for each in observed.classes if each.name == snapshot.class_name), None)
    return named.driver == DRIVER if named else snapshot.class_name == BUILT_IN_CLASS


def _plan_deletion(snapshot: Snapshot, observed: SnapshotObserved) -> Step:
    if observed.waiting_claims:
        message = f'the snapshot stays until the claim "{min(observed.waiting_claims)}" has its volume'
        return Step(event=("Warning", "SnapshotDeletePending", message))
    if snapshot.needs_content:
        return Step()
    content = observed.content
    if content and content.belongs_to(snapshot) and not (content.is_retained or is_deleted(content.obj)):
        return Step("delete", content.obj)
    return Step("update", without_finalizer(snapshot.obj, SNAPSHOT_PROTECTION))


def _why_no_volume(snapshot: Snapshot, observed: SnapshotObserved) -> str:
    """Returns why the snapshot's claim has no volume, or "" if it has one."""
    if observed.volume is not None:
        return ""
    problem = "does not exist" if observed.claim is None else "is not bound"
    return f'persistentvolumeclaim "{snapshot.claim}" {problem}'


def _plan_content(snapshot: Snapshot, observed: SnapshotObserved) -> Step:
    """Returns the next step towards creating the content of a new snapshot."""
    claim = f'persistentvolumeclaim "{snapshot.claim}"'
    if observed.volume is None:
        return _fail(snapshot, observed, _why_no_volume(snapshot, observed))
    if volumes.link_source(observed.volume):
        return _fail(snapshot, observed, f"{claim} shares the volume of another claim: name that one")
    if not volumes.is_provisioned(observed.volume):
        return _fail(snapshot, observed, f"the volume of {claim} was not made by {DRIVER}")
    if not snapshot.class_name:
        defaults = (each.name for each in observed.classes if each.driver == DRIVER and each.is_default)
        # As with StorageClasses, the built-in class is the default only if no other is.
        name = min(defaults, key=lambda name: (name == BUILT_IN_CLASS, name), default=BUILT_IN_CLASS)
        return Step("update", with_field(snapshot.obj, "spec.volumeSnapshotClassName", name))
    chosen = next((each for each in observed.classes if each.name == snapshot.class_name), None)
    title = f'volumesnapshotclass "{snapshot.class_name}"'
    if chosen is None:
        if snapshot.class_name != BUILT_IN_CLASS:
            return _fail(snapshot, observed, f"{title} does not exist")
        fields = {"driver": DRIVER, "deletionPolicy": "Delete"}
        built_in = new_object(observed.kind_named(SNAPSHOT_CLASS), BUILT_IN_CLASS, fields)
        built_in.metadata.annotations[DEFAULT_CLASS] = "true"
        return Step("create", built_in)
    if chosen.driver != DRIVER:
        return _fail(
            snapshot, observed, f"{title} has the driver {chosen.driver}, but {claim} needs {DRIVER}"
        )
    metadata = snapshot.obj.metadata
    spec = {
        "driver": DRIVER,
        "deletionPolicy": chosen.deletion_policy,
        "source": {"volumeHandle": observed.volume.metadata.name},
        "sourceVolumeMode": "Filesystem",
        "volumeSnapshotClassName": chosen.name,
        "volumeSnapshotRef": {
            "apiVersion": API_VERSION,
            "kind": SNAPSHOT,
            "namespace": metadata.namespace,
            "name": metadata.name,
            "uid": metadata.uid,
        },
    }
    content = new_object(observed.kind_named(CONTENT), snapshot.content_name, {"spec": spec})
    content.metadata.finalizers.append(CONTENT_PROTECTION)
    return Step("create", content, ("Normal", "CreatingSnapshot", f"copying the data of {claim}"))


def _fail(snapshot: Snapshot, observed: SnapshotObserved, why: str) -> Step:
    return _set_status(snapshot, observed, snapshot.bound_content, Progress(error=why))


def _set_status(snapshot: Snapshot, observed: SnapshotObserved, content: str, progress: Progress) -> Step:
    status = {**snapshot.status, "readyToUse": progress.is_ready}
    status.pop("error", None)
    status |= error_field(progress.error, snapshot.status, observed.now)
    if content:
        status["boundVolumeSnapshotContentName"] = content
    if progress.taken_ns:
        status["creationTime"] = format_seconds(progress.taken_ns // NS_PER_SECOND)
        status["restoreSize"] = str(quantity_of_bytes(progress.size_bytes))
    if status == snapshot.status:
        return Step()
    change = error_change(snapshot.status, status)
    if change is not None and change == observed.last_error_change:
        # Kubernetes' snapshot-controller has put its own error back. Replacing it again would never end.
        return Step()
    event: Event | None = None
    if progress.error:
        event = "Warning", "SnapshotFailed", progress.error
    elif progress.is_ready:
        event = "Normal", "SnapshotReady", "the snapshot is ready to use"
    return Step("status", with_field(snapshot.obj, "status", status), event)
