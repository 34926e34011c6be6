"""The state that a cluster does not accept with a new object, and that a restore therefore writes afterwards.

That is the status, the field managers, and the settings of a provisioned volume. The functions are pure.
"""

from collections.abc import Mapping, Sequence
from typing import Final

from orchestra.features.backups.control.stored_objects import SavedObject
from orchestra.objects import volumes
from orchestra.objects.codec import to_json
from orchestra.objects.copying import copy_of
from orchestra.objects.kinds.served import ParsedObject
from orchestra.objects.own_names import RESTORER
from orchestra.objects.ownership import field_sets
from orchestra.objects.ownership.entries import from_messages, to_message
from orchestra.objects.volumes.backups import BACKUP, EXCLUDE
from orchestra.objects.volumes.pauses import MAX_PAUSE
from orchestra.objects.workloads import jobs
from orchestra.pb import batch, meta, storage

_GATEWAY_GROUP: Final = "gateway.networking.k8s.io"
# A volume's annotations with these prefixes describe its data on the nodes, or its binding.
_VOLUME_STATE: Final = ("orchestra.dev/", "pv.kubernetes.io/")
# The exceptions, which users set.
_VOLUME_SETTINGS: Final = (volumes.UNLIMITED_SIZE, BACKUP, EXCLUDE, MAX_PAUSE)


def lasting_status(saved: SavedObject, *, is_renamed: bool) -> dict[str, object]:
    """Returns the part of a status that no controller can compute again, as JSON."""
    if isinstance(saved, batch.Job):
        return _job_status(saved)
    if isinstance(saved, batch.CronJob) and saved.status.HasField("lastSuccessfulTime"):
        # With its lastScheduleTime, it would at once repeat a run that has happened since the backup.
        return to_json(batch.CronJobStatus(lastSuccessfulTime=saved.status.lastSuccessfulTime))
    # A status may identify something outside the cluster, which a copy must not share with its original.
    if isinstance(saved, ParsedObject) and not is_renamed and saved.custom_kind.group != _GATEWAY_GROUP:
        status = saved.content.get("status")
        if isinstance(status, dict):
            # Generations begin again, and the operator has seen none of them.
            has_generation = isinstance(status.get("observedGeneration"), int)
            return status | {"observedGeneration": 0} if has_generation else status
    return {}


def _job_status(job: batch.Job) -> dict[str, object]:
    status = copy_of(job.status)
    if jobs.finished_condition(job) is not None:
        return to_json(status)
    for field in ("active", "ready", "terminating", "uncountedTerminatedPods"):
        status.ClearField(field)
    if jobs.true_condition(status, jobs.SUCCESS_CRITERIA_MET, jobs.FAILURE_TARGET) is None:
        # The time since the backup must not count towards activeDeadlineSeconds.
        status.ClearField("startTime")
        status.ClearField("conditions")
    return to_json(status)


def field_managers(
    saved: Sequence[meta.ManagedFieldsEntry],
    live: Sequence[meta.ManagedFieldsEntry],
    new_uids: Mapping[str, str],
) -> list[dict[str, object]]:
    """Returns managedFields in which the saved managers replace RESTORER, as JSON for a patch.

    The live object's other managers keep their fields. `new_uids` maps the uids of its owners.
    """
    wanted = [copy_of(each) for each in saved if each.subresource != "status"]
    for message in wanted:
        for old, new in new_uids.items():
            message.fieldsV1.Raw = message.fieldsV1.Raw.replace(old.encode(), new.encode())
    entries = from_messages(wanted)
    for owner, entry in from_messages(live).items():
        before = entries.get(owner, entry)
        entries[owner] = entry.with_fields(field_sets.union(before.fields, entry.fields))
    result = []
    for owner, entry in entries.items():
        if owner.manager != RESTORER:
            message = to_message(owner, entry)
            if entry.seconds:
                message.time.seconds = entry.seconds
            result.append(to_json(message))
    # One empty entry removes all, whereas an empty list would change nothing.
    return result or [{}]


def volume_patch(
    saved: storage.PersistentVolume, live: storage.PersistentVolume, *, is_new: bool
) -> dict[str, object]:
    """Returns the merge patch that gives a volume the settings of the one whose data it receives.

    A volume that was not made for this restore keeps its own labels and annotations, and its policy Retain.
    """
    annotations = {
        name: value
        for name, value in saved.metadata.annotations.items()
        if name in _VOLUME_SETTINGS or not name.startswith(_VOLUME_STATE)
        if name not in live.metadata.annotations
    }
    annotations[volumes.RESTORED_FROM] = saved.metadata.name
    labels = {
        name: value for name, value in saved.metadata.labels.items() if name not in live.metadata.labels
    }
    spec: dict[str, object] = {}
    policy = saved.spec.persistentVolumeReclaimPolicy
    if policy == "Retain" or (is_new and saved.spec.storageClassName == live.spec.storageClassName):
        spec["persistentVolumeReclaimPolicy"] = policy
    # A claim may have been bound to a larger volume than it requests.
    if is_new and volumes.storage_bytes(saved.spec.capacity) > volumes.storage_bytes(live.spec.capacity):
        spec["capacity"] = {"storage": saved.spec.capacity["storage"].string}
    return {"metadata": {"labels": labels, "annotations": annotations}, "spec": spec}
