"""The plans of VolumeSnapshots: what they refuse, and what they never delete."""

import pytest

from orchestra.control.controllers.storage.plans.claims import ClaimObserved, new_volume, plan_claim
from orchestra.control.controllers.storage.plans.volumes import plan_volume
from orchestra.features.diagnosis.model.volumes import volume_problems
from orchestra.features.volume_copies.control.snapshots.content_plans import (
    CONTENT_PROTECTION,
    ContentObserved,
    plan_content,
)
from orchestra.features.volume_copies.control.snapshots.model import (
    DRIVER,
    SOURCE_PROTECTION,
    Content,
    Snapshot,
    SnapshotClass,
    Step,
    with_field,
)
from orchestra.features.volume_copies.control.snapshots.snapshot_plans import (
    SNAPSHOT_PROTECTION,
    SnapshotObserved,
    plan_snapshot,
)
from orchestra.objects import volumes
from orchestra.objects.codec.content import content_of, encoded_content
from orchestra.objects.volumes import matching, snapshots
from orchestra.objects.volumes.versions import FAILURE
from orchestra.pb import core, custom, storage

NOW = "2026-01-01T00:00:00Z"


def custom_object(name, spec, finalizer, *, is_deleted=False):
    obj = custom.CustomObject(content=encoded_content({"spec": spec}))
    obj.metadata.name = name
    obj.metadata.namespace = "default"
    obj.metadata.uid = f"uid-{name}"
    obj.metadata.finalizers.extend([finalizer] if finalizer else [])
    if is_deleted:
        obj.metadata.deletionTimestamp.seconds = 1
    return obj


def snapshot_of_claim(class_name="", finalizer=SNAPSHOT_PROTECTION):
    spec = {"source": {"persistentVolumeClaimName": "data"}, "volumeSnapshotClassName": class_name}
    return Snapshot.of(custom_object("s", spec, finalizer))


def content_with(source, policy="Delete", **options):
    reference = {"namespace": "default", "name": "s", "uid": "uid-s"}
    spec = {"driver": DRIVER, "deletionPolicy": policy, "source": source, "volumeSnapshotRef": reference}
    return Content.of(custom_object("c", spec, CONTENT_PROTECTION, **options))


def own_volume():
    claim = storage.PersistentVolumeClaim()
    claim.metadata.uid = "1"
    claim.spec.resources.requests["storage"].string = "1Gi"
    volume = new_volume(claim, storage.StorageClass(reclaimPolicy="Delete"), "n1")
    volume.metadata.uid = "uid-volume"
    return volume


def snapshot_volume():
    """A snapshot volume that is not filled yet."""
    return plan_content(
        content_with({"volumeHandle": "pvc-1"}), ContentObserved(NOW, source=own_volume())
    ).obj


def observed(**fields):
    return SnapshotObserved(kind_named=None, now=NOW, **fields)


def test_a_snapshot_of_another_drivers_volume_is_left_alone():
    volume = storage.PersistentVolume()
    volume.spec.persistentVolumeSource.csi.driver = "nfs.csi.k8s.io"
    seen = observed(claim=storage.PersistentVolumeClaim(), volume=volume)
    assert plan_snapshot(snapshot_of_claim(finalizer=""), seen) == Step()


@pytest.mark.parametrize(
    ("class_name", "volume", "error"),
    [
        ("local", None, 'persistentvolumeclaim "data" is not bound'),
        ("none", own_volume(), 'volumesnapshotclass "none" does not exist'),
        ("nfs", own_volume(), 'volumesnapshotclass "nfs" has the driver nfs.csi.k8s.io, but'),
    ],
)
def test_an_error_is_written_once(class_name, volume, error):
    classes = [SnapshotClass("nfs", "nfs.csi.k8s.io", "Delete", is_default=True)]
    seen = observed(claim=storage.PersistentVolumeClaim(), volume=volume, classes=classes)
    step = plan_snapshot(snapshot_of_claim(class_name), seen)
    assert content_of(step.obj)["status"]["error"]["message"].startswith(error)

    later = SnapshotObserved(None, "2026-01-02T00:00:00Z", None, seen.claim, volume, classes)
    assert plan_snapshot(Snapshot.of(step.obj), later) == Step()


def test_a_snapshot_has_no_creation_time_before_its_copy_is_complete():
    volume = snapshot_volume()
    volume.metadata.creationTimestamp.seconds = 5
    content = content_with({"volumeHandle": "pvc-1"})
    assert content_of(plan_content(content, ContentObserved(NOW, volume=volume)).obj)["status"] == {
        "readyToUse": False
    }
    del volume.metadata.annotations[snapshots.COPY_SOURCE]
    status = content_of(plan_content(content, ContentObserved(NOW, volume=volume)).obj)["status"]
    assert (status["readyToUse"], status["creationTime"]) == (True, 5 * 10**9)


def test_a_handle_that_names_an_ordinary_volume_neither_exposes_nor_erases_it():
    seen = ContentObserved(NOW, volume=own_volume())
    step = plan_content(content_with({"snapshotHandle": "pvc-1"}), seen)
    assert content_of(step.obj)["status"]["readyToUse"] is False

    step = plan_content(content_with({"snapshotHandle": "pvc-1"}, is_deleted=True), seen)
    assert (step.verb, list(step.obj.metadata.finalizers)) == ("update", [])


@pytest.mark.parametrize(
    ("policy", "snapshot", "is_erased"),
    [("Delete", None, True), ("Retain", None, False), ("Delete", snapshot_of_claim(), False)],
)
def test_deleting_a_content_erases_only_unused_data_that_is_not_retained(policy, snapshot, is_erased):
    content = content_with({"volumeHandle": "pvc-1"}, policy, is_deleted=True)
    step = plan_content(content, ContentObserved(NOW, snapshot=snapshot, volume=snapshot_volume()))
    assert (step.verb == "delete") == is_erased


@pytest.mark.parametrize("is_being_copied", [True, False])
def test_a_deleted_volume_is_erased_only_after_it_has_been_copied(is_being_copied):
    volume = own_volume()
    volume.metadata.deletionTimestamp.seconds = 1
    step = plan_volume(volume, None, ["n1"], 0, is_being_copied=is_being_copied)
    assert volumes.is_marked_for_erasure(step.obj) != is_being_copied


def test_no_claim_is_bound_to_a_snapshot_volume_that_was_recovered_without_a_uid():
    volume = snapshot_volume()
    volume.spec.claimRef.ClearField("uid")
    claim = storage.PersistentVolumeClaim(metadata={"namespace": "default", "name": "c"})
    assert "has the data of a VolumeSnapshot" in matching.mismatch(claim, volume)


def test_doctor_reports_a_copy_that_keeps_failing():
    volume = snapshot_volume()
    assert not list(volume_problems(volume))
    volume.metadata.annotations[snapshots.COPY_PROBLEM] = "no room"
    (finding,) = volume_problems(volume)
    assert "snapshot-uid-s cannot be copied from its source: no room" in str(finding)


def test_a_claim_that_velero_restores_keeps_its_node_and_gets_no_empty_volume():
    claim = storage.PersistentVolumeClaim(metadata={"finalizers": [volumes.CLAIM_PROTECTION]})
    claim.metadata.annotations[volumes.SELECTED_NODE] = "n1"
    claim.spec.selector.matchLabels["velero.io/dynamic-pv-restore"] = "x"
    storage_class = storage.StorageClass(provisioner=DRIVER)
    assert not matching.why_not_provisioned(claim, storage_class)
    step = plan_claim(
        claim, ClaimObserved(storage_class=storage_class, node=core.Node(metadata={"name": "n1"}))
    )
    assert (step.verb, step.event[2]) == ("", "the claim waits for Velero to restore its volume on node n1")


def test_an_error_that_kubernetes_controller_puts_back_is_replaced_only_once():
    theirs = {"readyToUse": False, "error": {"message": "Failed to create snapshot content", "time": NOW}}
    snapshot = Snapshot.of(with_field(snapshot_of_claim("local").obj, "status", theirs))
    assert plan_snapshot(snapshot, observed()).verb == "status"
    change = theirs["error"]["message"], 'persistentvolumeclaim "data" does not exist'
    assert plan_snapshot(snapshot, observed(last_error_change=change)) == Step()


def test_a_snapshot_of_a_missing_claim_gets_an_event_although_its_driver_is_unknown():
    step = plan_snapshot(snapshot_of_claim(finalizer=""), observed())
    assert step == Step(event=("Warning", "SnapshotPending", 'persistentvolumeclaim "data" does not exist'))


def test_a_snapshot_is_released_when_another_driver_has_made_its_content():
    content = with_field(content_with({"volumeHandle": "x"}).obj, "spec.driver", "nfs.csi.k8s.io")
    step = plan_snapshot(snapshot_of_claim("local"), observed(content=Content.of(content)))
    assert (step.verb, list(step.obj.metadata.finalizers)) == ("update", [])


@pytest.mark.parametrize(
    ("annotations", "is_node_gone", "error"),
    [
        ({}, True, "its data is on node n1, which does not exist"),
        ({FAILURE: "data is missing"}, False, "node n1 cannot provide its data: data is missing"),
    ],
)
def test_a_snapshot_whose_data_is_lost_is_not_ready(annotations, is_node_gone, error):
    volume = snapshot_volume()
    snapshots.clear_source(volume)
    volume.metadata.annotations.update(annotations)
    seen = ContentObserved(NOW, volume=volume, is_node_gone=is_node_gone)
    status = content_of(plan_content(content_with({"volumeHandle": "pvc-1"}), seen).obj)["status"]
    assert (status["readyToUse"], status["error"]["message"]) == (False, error)


@pytest.mark.parametrize(("finalizers", "verb"), [([SOURCE_PROTECTION], ""), ([], "delete")])
def test_a_deleted_snapshot_keeps_its_content_until_kubernetes_controller_has_acted(finalizers, verb):
    snapshot = snapshot_of_claim()
    snapshot.obj.metadata.deletionTimestamp.seconds = 1
    snapshot.obj.metadata.finalizers.extend(finalizers)
    source = {"volumeHandle": "pvc-1"}
    assert plan_snapshot(snapshot, observed(content=content_with(source))).verb == verb
    seen = ContentObserved(NOW, snapshot=snapshot, volume=snapshot_volume())
    assert (plan_content(content_with(source, is_deleted=True), seen).verb == "delete") == bool(verb)
