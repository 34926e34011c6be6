"""Tells whether pods write to a volume, or only read it."""

from collections.abc import Iterable

from orchestra.objects import volumes
from orchestra.objects.volumes import host_paths
from orchestra.pb import core, storage


def writes_to(pod: core.Pod, volume: core.Volume) -> bool:
    source = volume.volumeSource
    if source.persistentVolumeClaim.readOnly or source.nfs.readOnly or source.csi.readOnly:
        return False
    return bool(host_paths.writable_targets(pod.spec, volume.name))


def access_of(volume: storage.PersistentVolume, pods: Iterable[core.Pod]) -> str:
    """Returns the annotation ACCESS for a volume that is not provisioned, or "". `pods` name its claim."""
    access = volume.metadata.annotations.get(volumes.ACCESS, "")
    if access == volumes.WRITTEN:
        return access
    writes = [
        writes_to(pod, each)
        for pod in pods
        if volumes.MOUNT_POD not in pod.metadata.labels
        for each in pod.spec.volumes
        if volumes.claim_name(pod, each) == volume.spec.claimRef.name
    ]
    if not writes:
        return access
    return volumes.WRITTEN if any(writes) else volumes.ONLY_READ
