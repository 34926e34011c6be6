"""Whether a pod exceeds its ephemeral-storage limits or the size limit of a volume.

Source: Kubernetes' pkg/kubelet/eviction (localStorageEviction), with the same messages.
"""

from collections.abc import Mapping

from orchestra.objects.pods.resources import amounts_of, pod_limits
from orchestra.objects.quantity import parse_quantity, quantity_of_bytes
from orchestra.pb import core

STORAGE = "ephemeral-storage"


def volume_limits(pod: core.Pod) -> dict[str, int]:
    """The size limits of emptyDir volumes on disk. The kernel enforces those of volumes in memory."""
    found = {}
    for volume in pod.spec.volumes:
        empty = volume.volumeSource.emptyDir
        if volume.volumeSource.HasField("emptyDir") and empty.medium != "Memory" and empty.sizeLimit.string:
            found[volume.name] = parse_quantity(empty.sizeLimit.string).value()
    return found


def has_limits(pod: core.Pod) -> bool:
    """Whether the pod has any such limit."""
    return bool(volume_limits(pod)) or any(STORAGE in c.resources.limits for c in pod.spec.containers)


def exceeded(
    pod: core.Pod, volumes: Mapping[str, int], containers: Mapping[str, int], total: int
) -> str | None:
    """Why to evict the pod, or None. volumes, containers: bytes by name. total: of the whole pod."""
    for name, limit in volume_limits(pod).items():
        if 0 < limit < volumes.get(name, 0):
            return f'Usage of EmptyDir volume "{name}" exceeds the limit "{quantity_of_bytes(limit)}". '
    limit = pod_limits(pod.spec).get(STORAGE, 0)
    if 0 < limit < total:
        shown = quantity_of_bytes(limit)
        return f"Pod ephemeral local storage usage exceeds the total limit of containers {shown}. "
    for container in pod.spec.containers:
        limit = amounts_of(container.resources.limits).get(STORAGE, 0)
        if 0 < limit < containers.get(container.name, 0):
            shown = quantity_of_bytes(limit)
            return f'Container {container.name} exceeded its local ephemeral storage limit "{shown}". '
    return None
