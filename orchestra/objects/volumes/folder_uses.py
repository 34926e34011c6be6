"""Finds the host folders in which a pod expects its workload's data. `folder_records` records them."""

import posixpath
import re
from collections.abc import Callable
from typing import Final, NamedTuple

from orchestra.objects.pods.references import needs_folder_records
from orchestra.objects.pods.start_order import PROJECT_LABEL, SERVICE_LABEL
from orchestra.objects.volumes import host_paths
from orchestra.pb import core, storage

CRON_JOB_PREFIX: Final = "cronjob "
COMPOSE_PREFIX: Final = "service "
CLAIM_PREFIX: Final = "claim "
# A CronJob appends the scheduled time, in minutes, to the names of its Jobs. Dates, Unix times and the longer
# numbers of CI runs do not match.
_SCHEDULED_JOB: Final = re.compile(r"(.+)-(2[89]|[3-9][0-9])[0-9]{6}")


class FolderUse(NamedTuple):
    """One of a pod's mounts of a host folder."""

    path: str
    # Names the data, wherever it is: a workload with its path, or a claim. It is "" for a pod that only
    # reads, or that runs once. Such a pod waits for missing data too, but leaves no record.
    identity: str
    claim: str = ""
    claim_uid: str = ""


def uses_of(pod: core.Pod, volume_of: Callable[[str], storage.PersistentVolume | None]) -> list[FolderUse]:
    """`volume_of` returns the volume that is bound to one of the pod's claims."""
    if not needs_folder_records(pod) or host_paths.is_driver(pod.spec):
        return []
    found = []
    workload = _workload_of(pod)
    for volume in pod.spec.volumes:
        targets = host_paths.writable_targets(pod.spec, volume.name)
        source = volume.volumeSource
        claim = source.persistentVolumeClaim.claimName
        if bound := volume_of(claim) if claim else None:
            uid = bound.spec.claimRef.uid
            identity = CLAIM_PREFIX + uid if targets else ""
            use = FolderUse(host_paths.path_of_volume(bound), identity, claim, uid)
        else:
            path = host_paths.host_path_of(source.hostPath)
            name = compose_name(path, min(targets, default="")) if is_compose(pod) else path
            use = FolderUse(path, f"{workload} {name}" if workload and targets else "")
        if (
            use.path
            and not host_paths.is_system_path(use.path)
            and host_paths.mounts_of_volume(pod.spec, volume.name)
        ):
            found.append(use)
    return found


def is_compose(pod: core.Pod) -> bool:
    return SERVICE_LABEL in pod.metadata.labels


def is_batch(pod: core.Pod) -> bool:
    """Whether others may be expected to remove what the pod leaves in a folder, as with a nightly export."""
    return pod.spec.restartPolicy != "Always" and not is_compose(pod)


def compose_prefix(project_label: str, service_label: str = "") -> str:
    """Returns how the identities of a project's uses begin, or those of one of its services."""
    return f"{COMPOSE_PREFIX}{project_label}/" + (f"{service_label} " if service_label else "")


def compose_name(source: str, target: str) -> str:
    """Returns how the identity of a bind mount ends. It stays the same if the project's folder moves."""
    return f"{posixpath.basename(source)}:{target}"


def _workload_of(pod: core.Pod) -> str:
    """Returns a name that the pod's successors have too, or "" if it has none."""
    metadata = pod.metadata
    owner = next((each for each in metadata.ownerReferences if each.controller), None)
    if owner is None and pod.spec.restartPolicy == "Never":
        return ""
    if is_compose(pod):
        return compose_prefix(metadata.labels.get(PROJECT_LABEL, ""), metadata.labels[SERVICE_LABEL]).rstrip()
    if owner is not None and owner.kind == "Job":
        scheduled = _SCHEDULED_JOB.fullmatch(owner.name)
        return CRON_JOB_PREFIX + scheduled[1] if scheduled else ""
    if owner is not None and owner.kind in ("ReplicaSet", "ReplicationController"):
        revision = metadata.labels.get("pod-template-hash", "")
        return f"deployment {owner.name.removesuffix(f'-{revision}')}"
    # Workflow engines and CI runners own such pods.
    return "" if pod.spec.restartPolicy == "Never" else f"pod {metadata.name}"
