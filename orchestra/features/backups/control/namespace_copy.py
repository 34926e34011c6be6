"""Adapts objects to another namespace, so that they take nothing from their originals. It does no I/O."""

from collections.abc import Sequence
from typing import Final

from orchestra.features.backups.control.stored_objects import SavedObject
from orchestra.objects.generic.templates import template_of
from orchestra.objects.kinds.served import ParsedObject
from orchestra.objects.volumes.host_paths import is_within, normalized
from orchestra.objects.workloads.scale_to_zero import ASLEEP
from orchestra.pb import apps, batch, core, rbac

_HELM_NAMESPACE: Final = "meta.helm.sh/release-namespace"


def move_references(obj: SavedObject, old: str, new: str) -> None:
    """Changes the fields that are known to name the object's own namespace."""
    if obj.metadata.annotations.get(_HELM_NAMESPACE) == old:
        obj.metadata.annotations[_HELM_NAMESPACE] = new
    if isinstance(obj, rbac.RoleBinding):
        for subject in obj.subjects:
            if subject.namespace == old:
                subject.namespace = new
            elif subject.name == f"system:serviceaccounts:{old}":
                subject.name = f"system:serviceaccounts:{new}"
            elif subject.name.startswith(f"system:serviceaccount:{old}:"):
                subject.name = f"system:serviceaccount:{new}:{subject.name.rpartition(':')[2]}"


def helm_release_of(obj: SavedObject) -> str:
    """Returns the name of the release of which an object is Helm's record, or ""."""
    is_record = isinstance(obj, core.Secret | core.ConfigMap) and obj.metadata.name.startswith(
        "sh.helm.release."
    )
    return obj.metadata.labels.get("name", "") if is_record else ""


def pod_spec_of(obj: SavedObject) -> core.PodSpec:
    """Returns the spec of the pods that an object of a built-in kind starts, or an empty one."""
    if isinstance(obj, core.Pod):
        return obj.spec
    template = None if isinstance(obj, ParsedObject | core.PodTemplate) else template_of(obj)
    return core.PodSpec() if template is None else template.spec


def shared_path(obj: SavedObject, copied_paths: Sequence[str]) -> str:
    """Returns a host path or an NFS share to which an object's pods would write in any namespace, or ""."""
    spec = pod_spec_of(obj)
    containers = (*spec.initContainers, *spec.containers)
    written = {mount.name for each in containers for mount in each.volumeMounts if not mount.readOnly}
    for source in (each.volumeSource for each in spec.volumes if each.name in written):
        is_copied = any(is_within(normalized(source.hostPath.path), each) for each in copied_paths)
        if source.hostPath.path and not is_copied:
            return source.hostPath.path
        if source.nfs.path and not source.nfs.readOnly:
            return f"{source.nfs.server}:{source.nfs.path}"
    return ""


def stop(obj: SavedObject) -> str:
    """Keeps a workload from starting pods. Returns its state in words, or "" if that is impossible."""
    if isinstance(obj, batch.Job | batch.CronJob):
        obj.spec.suspend = True
        return "suspended"
    if isinstance(obj, apps.Deployment | apps.StatefulSet | apps.ReplicaSet | core.ReplicationController):
        obj.spec.replicas = 0
        obj.metadata.annotations.pop(ASLEEP, None)
        return "scaled to zero"
    return ""
