"""What the container of an image has at /dev and /sys, and its pod's files in /etc, as under containerd.

Source: containerd's default mounts and those of its CRI plugin; the OCI runtime specification, "Default
Devices".
"""

from __future__ import annotations

import errno
import os
import stat
from collections.abc import Mapping

from orchestra_agent.runtime.spawner import devices
from orchestra_agent.runtime.spawner.node_rootfs import ETC_FILES, NodeRootfs, mask
from orchestra_agent.runtime.spawner.pod_rootfs import PodRootfs
from orchestra_agent.runtime.spawner.syscalls import (
    MS_BIND,
    MS_HARMLESS,
    MS_MOVE,
    MS_NOEXEC,
    MS_NOSUID,
    MS_RDONLY,
    MS_REC,
    MS_REMOUNT,
    MS_STRICTATIME,
    mount,
)
from orchestra_agent.runtime.spawner.volume_sources import VolumeMount

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

# Below NodeRootfs.directory: the container's /dev, and an empty directory that covers masked ones.
_DEV = "stage/image/dev"
_EMPTY = "stage/image/empty"
_TTY_GROUP = 5


def stage(node: NodeRootfs, first_id: int = 0) -> None:
    """Mounts what depends on neither pod nor image. first_id: of a pod's user namespace. Raises: OSError."""
    dev = f"{node.directory}/{_DEV}"
    empty = f"{node.directory}/{_EMPTY}"
    for path in (dev, empty):
        os.makedirs(path, exist_ok=True)
    mask(empty)
    mount("tmpfs", dev, "tmpfs", MS_NOSUID | MS_STRICTATIME, "mode=755,size=65536k")
    try:
        devices.make_devices(dev)
    except PermissionError:
        # No user namespace may make devices.
        devices.bind_devices(os.path.dirname(dev))
    if "/proc/kcore" not in node.masked:
        os.unlink(f"{dev}/core")
    try:
        mount(
            "devpts",
            f"{dev}/pts",
            "devpts",
            MS_NOSUID | MS_NOEXEC,
            f"{devices.TERMINALS},gid={first_id + _TTY_GROUP}",
        )
    except OSError as error:
        if error.errno != errno.EINVAL:
            raise
        # The user namespace has no such group.
        mount("devpts", f"{dev}/pts", "devpts", MS_NOSUID | MS_NOEXEC, devices.TERMINALS)


def mount_all(node: NodeRootfs, pod: PodRootfs, request: Mapping[str, Any]) -> list[VolumeMount]:
    """Mounts it all in the image at `node.mount_point`. This process is in the pod's namespaces.

    Returns what has to be mounted among the volumes, because one of these or a link decides its place.
    Raises: OSError.
    """
    security = request.get("security") or {}
    volumes = {os.path.normpath(f"/{item[1].lstrip('/')}") for item in request.get("mounts", ())}
    volumes.update("/etc" for path in request.get("image_volumes", ()) if path.strip("/") == "etc")
    _mount_sys(node, security)
    shm = _mount_dev(node, pod, security)
    later = _mount_etc_files(node, pod, volumes, bool(security.get("read_only")))
    if "/dev" in volumes and "/dev/shm" not in volumes:
        later.append(VolumeMount(shm, "/dev/shm", False, shm))
    return later


def _mount_dev(node: NodeRootfs, pod: PodRootfs, security: Mapping[str, Any]) -> str:
    """Returns the source of /dev/shm."""
    at = node.mount_point
    mount(f"{node.directory}/{_DEV}", f"{at}/dev", "", MS_MOVE)
    devices.mount_message_queues(at, host_ipc=pod.host_ipc)
    shm = "/dev/shm" if pod.host_ipc else f"{pod.path}/shm"
    mount(shm, f"{at}/dev/shm", "", MS_BIND)
    if not pod.host_ipc:
        mount("", f"{at}/dev/shm", "", MS_BIND | MS_REMOUNT | MS_HARMLESS)
    for path in security.get("devices", ()):
        devices.bind_device(at, path, path)
    if security.get("privileged"):
        devices.copy_node_devices(at)
    return shm


def _mount_sys(node: NodeRootfs, security: Mapping[str, Any]) -> None:
    at = node.mount_point
    try:
        # Not MS_RDONLY: the first mount in a network namespace would decide that for privileged ones too.
        mount("sysfs", f"{at}/sys", "sysfs", MS_HARMLESS)
    except PermissionError:
        if security.get("confined"):
            raise
        # A user namespace may mount the sysfs of its own network namespaces only.
        mount("/sys" if security.get("privileged") else node.sysfs, f"{at}/sys", "", MS_BIND | MS_REC)
        return
    if not security.get("privileged"):
        mount("", f"{at}/sys", "", MS_BIND | MS_REMOUNT | MS_RDONLY | MS_HARMLESS)
    if not security.get("unmasked"):
        for path in (*node.masked, *node.masked_in_images):
            if path.startswith("/sys/") and os.access(at + path, os.F_OK):
                mount(f"{node.directory}/{_EMPTY}", at + path, "", MS_BIND)


def _mount_etc_files(
    node: NodeRootfs, pod: PodRootfs, volumes: set[str], read_only_root: bool
) -> list[VolumeMount]:
    """Mounts the files that all containers of the pod share. Returns the ones whose place is not plain."""
    at = node.mount_point
    later = []
    is_plain = "/etc" not in volumes and _is(stat.S_IFDIR, f"{at}/etc")
    for path, source in pod.files_of_images().items():
        if path in volumes:
            continue
        # The kubelet mounts the hosts file itself, and always for writing.
        read_only = read_only_root and path != "/etc/hosts"
        if is_plain and path in ETC_FILES and _is(stat.S_IFREG, at + path):
            mount(source, at + path, "", MS_BIND)
            if read_only:
                mount("", at + path, "", MS_BIND | MS_REMOUNT | MS_RDONLY | MS_HARMLESS)
        else:
            later.append(VolumeMount(source, path, read_only, pod.path))
    return later


def _is(kind: int, path: str) -> bool:
    """Whether a path is of this kind itself, and no link to one."""
    try:
        return stat.S_IFMT(os.lstat(path).st_mode) == kind
    except FileNotFoundError:
        return False
