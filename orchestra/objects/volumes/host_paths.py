"""Finds the paths of its node that a pod mounts, and tells those that can hold data from the others."""

import posixpath
import re
from typing import Final

from orchestra.objects import volumes
from orchestra.pb import core, storage

_NEVER_DATA: Final = re.compile(r"/|/(dev|proc|sys|var/run|run(?!/media/))(/.*)?|.*\.sock(et)?", re.S)
_SYSTEM_PATH: Final = re.compile(
    r"/(etc|usr|var|tmp|var/tmp|var/lib)|/(bin|sbin|boot|lib(64)?|usr/(s?bin|lib\w*|share|src)|opt/cni"
    r"|etc/(localtime|timezone|TZ|hosts|hostname|resolv\.conf|machine-id|os-release|ssl|ca-certificates|cni)"
    r"|tmp/\.X11-unix|var/(log|lock|cache)|var/lib/(kubelet|docker(?!/volumes/)|containerd|cni|calico)"
    r"|(etc|opt)/orchestra|var/lib/orchestra(-agent|-restore)?)(/.*)?"
)
_KUBELET_FOLDER: Final = "/var/lib/kubelet"
# In an agent's messages on a folder or on mounted storage.
IS_HALF_RESTORED: Final = "has a mix of old and new files from an interrupted restore"


def normalized(path: str) -> str:
    return posixpath.normpath("/" + path.lstrip("/"))


def is_within(path: str, folder: str) -> bool:
    """Whether a path is this folder or lies in it. Both must be normalized."""
    return path == folder or path.startswith(folder + "/")


def can_hold_data(path: str) -> bool:
    return "\0" not in path and not _NEVER_DATA.fullmatch(path)


def is_system_path(path: str) -> bool:
    """Whether a path belongs to the machine, and not to an application."""
    return _SYSTEM_PATH.fullmatch(path) is not None


def is_driver(spec: core.PodSpec) -> bool:
    """Whether a pod's host paths hold the data of claims, or a driver's state on this node."""
    return any(is_within(host_path_of(each.volumeSource.hostPath), _KUBELET_FOLDER) for each in spec.volumes)


def host_path_of(source: core.HostPathVolumeSource) -> str:
    """Returns the normalized path, or "" for a device, a socket, the kernel's files or the whole machine."""
    path = normalized(source.path)
    return path if can_hold_data(path) and source.type not in ("Socket", "CharDevice", "BlockDevice") else ""


def path_of_volume(volume: storage.PersistentVolume) -> str:
    """Like `host_path_of`, for a `hostPath` or `local` volume that Orchestra has not provisioned."""
    source = volume.spec.persistentVolumeSource
    if volumes.is_provisioned(volume) or volumes.link_source(volume) or volume.spec.volumeMode == "Block":
        return ""
    return host_path_of(source.hostPath) or host_path_of(core.HostPathVolumeSource(path=source.local.path))


def mounts_of_volume(spec: core.PodSpec, volume: str) -> list[core.VolumeMount]:
    containers = (*spec.initContainers, *spec.containers)
    return [mount for each in containers for mount in each.volumeMounts if mount.name == volume]


def writable_targets(spec: core.PodSpec, volume: str) -> list[str]:
    """Returns the paths in the containers at which one of the pod's volumes is mounted without readOnly."""
    return [normalized(mount.mountPath) for mount in mounts_of_volume(spec, volume) if not mount.readOnly]
