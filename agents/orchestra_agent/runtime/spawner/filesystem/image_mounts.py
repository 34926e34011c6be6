"""Mounts /dev, /sys and the pod's files in /etc for a container that runs an image, as containerd does.

This runs between fork and exec. To "stage" a mount is to make it in a scratch directory, and to move or bind
it into the container's root later. To "mask" a path is to hide it under an empty mount.

Source: containerd's default mounts and those of its CRI plugin; the OCI runtime specification, "Default
Devices".
"""

from __future__ import annotations

import errno
import os
import stat

from orchestra_agent.runtime.spawner.defaults import security_of
from orchestra_agent.runtime.spawner.filesystem.node_rootfs import ETC_FILES, NodeRootfs, mask
from orchestra_agent.runtime.spawner.filesystem.pod_rootfs import PodRootfs
from orchestra_agent.runtime.spawner.filesystem.volume_sources import MountSpec
from orchestra_agent.runtime.spawner.linux import devices
from orchestra_agent.runtime.spawner.linux.syscalls import (
    MS_BIND,
    MS_MOVE,
    MS_NOEXEC,
    MS_NOSUID,
    MS_NOSUID_NODEV_NOEXEC,
    MS_RDONLY,
    MS_REC,
    MS_REMOUNT,
    MS_STRICTATIME,
    mount,
)

TYPE_CHECKING = False
if TYPE_CHECKING:
    from orchestra_agent.runtime.spawner.config import ProcessConfig
    from orchestra_agent.runtime.spawner.protocol.request_parts import SecuritySettings

# Below NodeRootfs.directory: the container's /dev, and an empty directory to mount over masked directories.
_DEV = "stage/image/dev"
_EMPTY = "stage/image/empty"
_TTY_GROUP = 5


def stage(node: NodeRootfs, first_id: int = 0) -> None:
    """Stages the mounts that depend on neither the pod nor the image. Raises: OSError.

    `first_id` is the uid and gid on the node that root in the pod's user namespace is mapped to, or 0 without
    a user namespace.
    """
    dev = f"{node.directory}/{_DEV}"
    empty = f"{node.directory}/{_EMPTY}"
    for path in (dev, empty):
        os.makedirs(path, exist_ok=True)
    mask(empty)
    mount("tmpfs", dev, "tmpfs", MS_NOSUID | MS_STRICTATIME, "mode=755,size=65536k")
    try:
        devices.make_devices(dev)
    except PermissionError:
        # Creating devices is not allowed in a user namespace. Bind-mount the node's standard devices instead.
        devices.bind_devices(root=os.path.dirname(dev))
    # The new /dev has a symlink `core` to /proc/kcore, which would dangle on a kernel without that file.
    # `node.masked` includes it only if it exists.
    if "/proc/kcore" not in node.masked:
        os.unlink(f"{dev}/core")
    try:
        mount(
            "devpts",
            f"{dev}/pts",
            "devpts",
            MS_NOSUID | MS_NOEXEC,
            f"{devices.DEVPTS_OPTIONS},gid={first_id + _TTY_GROUP}",
        )
    except OSError as error:
        if error.errno != errno.EINVAL:
            raise
        # The tty group's gid is not mapped in this user namespace.
        mount("devpts", f"{dev}/pts", "devpts", MS_NOSUID | MS_NOEXEC, devices.DEVPTS_OPTIONS)


def mount_all(node: NodeRootfs, pod: PodRootfs, config: ProcessConfig) -> list[MountSpec]:
    """Mounts /dev, /sys and the files in /etc below the container's root, which is at `node.mount_point`.

    This process must be in the pod's Linux namespaces. Returns the mounts that must be made later, together
    with the volumes, because a volume or a symlink determines where they end up. Raises: OSError.
    """
    security = security_of(config)
    # The paths in the container at which volumes will be mounted.
    volumes = {os.path.normpath(f"/{target.lstrip('/')}") for _source, target, *_ in config["mounts"]}
    # An image's VOLUME at /etc would cover the files that are mounted there.
    volumes.update("/etc" for path in config["image_volumes"] if path.strip("/") == "etc")
    _mount_sys(node, security)
    shm = _mount_dev(node, pod, security)
    deferred = _mount_etc_files(node, pod, volumes, security["read_only"])
    if "/dev" in volumes and "/dev/shm" not in volumes:
        # A volume at /dev will cover the /dev/shm that was just mounted, so mount it again with the volumes.
        deferred.append(MountSpec(shm, "/dev/shm", read_only=False, volume=shm))
    return deferred


def _mount_dev(node: NodeRootfs, pod: PodRootfs, security: SecuritySettings) -> str:
    """Moves the staged /dev into the root and completes it. Returns the source of /dev/shm."""
    root = node.mount_point
    mount(f"{node.directory}/{_DEV}", f"{root}/dev", "", MS_MOVE)
    devices.mount_message_queues(root, host_ipc=pod.host_ipc)
    shm = "/dev/shm" if pod.host_ipc else f"{pod.path}/shm"
    mount(shm, f"{root}/dev/shm", "", MS_BIND)
    if not pod.host_ipc:
        mount("", f"{root}/dev/shm", "", MS_BIND | MS_REMOUNT | MS_NOSUID_NODEV_NOEXEC)
    for path in security["devices"]:
        devices.bind_device(root, path, path)
    if security["privileged"]:
        devices.copy_node_devices(root)
    return shm


def _mount_sys(node: NodeRootfs, security: SecuritySettings) -> None:
    root = node.mount_point
    try:
        # This mount omits MS_RDONLY. All sysfs mounts in a network namespace share one superblock, so a
        # read-only first mount would make /sys read-only for the pod's privileged containers too.
        mount("sysfs", f"{root}/sys", "sysfs", MS_NOSUID_NODEV_NOEXEC)
    except PermissionError:
        # A confined pod must not get the bind mount of the node's /sys below.
        if security["confined"]:
            raise
        # The kernel refuses to mount sysfs if the network namespace does not belong to this user namespace.
        # So bind-mount the node's /sys, or `node.sysfs`, a read-only copy with the sensitive paths masked.
        mount("/sys" if security["privileged"] else node.sysfs, f"{root}/sys", "", MS_BIND | MS_REC)
        return
    if not security["privileged"]:
        mount("", f"{root}/sys", "", MS_BIND | MS_REMOUNT | MS_RDONLY | MS_NOSUID_NODEV_NOEXEC)
    # `masked_in_images` has the CPUs' thermal_throttle directories.
    if not security["unmasked"]:
        for path in (*node.masked, *node.masked_in_images):
            if path.startswith("/sys/") and os.access(root + path, os.F_OK):
                mount(f"{node.directory}/{_EMPTY}", root + path, "", MS_BIND)


def _mount_etc_files(
    node: NodeRootfs, pod: PodRootfs, volumes: set[str], read_only_root: bool
) -> list[MountSpec]:
    """Mounts the files that all containers of the pod share, such as /etc/hosts.

    Returns those that must be mounted later, because /etc is a volume or the target is no regular file.
    """
    root = node.mount_point
    deferred = []
    etc_is_plain_directory = "/etc" not in volumes and _has_type(stat.S_IFDIR, f"{root}/etc")
    node_path_by_container_path = pod.files_of_images()
    for path, source in node_path_by_container_path.items():
        if path in volumes:
            continue
        # As in Kubernetes, /etc/hosts is writable even with readOnlyRootFilesystem.
        read_only = read_only_root and path != "/etc/hosts"
        if etc_is_plain_directory and path in ETC_FILES and _has_type(stat.S_IFREG, root + path):
            mount(source, root + path, "", MS_BIND)
            if read_only:
                mount("", root + path, "", MS_BIND | MS_REMOUNT | MS_RDONLY | MS_NOSUID_NODEV_NOEXEC)
        else:
            deferred.append(MountSpec(source, path, read_only, volume=pod.path))
    return deferred


def _has_type(kind: int, path: str) -> bool:
    """Whether a path is of this file type itself, as opposed to a symlink to such a file."""
    try:
        return stat.S_IFMT(os.lstat(path).st_mode) == kind
    except FileNotFoundError:
        return False
