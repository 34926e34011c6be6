"""Lets a container in a user namespace see the owners that its image and its volumes have on the disk.

Each layer and volume gets an id-mapped mount, and the root is made of these in the ordinary way. The node's
own files and devices get none: to such a container they belong to `nobody`.

Source: mount_setattr(2), "ID-mapped mounts".
"""

from __future__ import annotations

import errno
import os
import stat

from orchestra_agent.runtime.spawner import image_mounts, rootfs, syscalls, volume_sources
from orchestra_agent.runtime.spawner.node_rootfs import NodeRootfs
from orchestra_agent.runtime.spawner.pod_rootfs import PodRootfs
from orchestra_agent.runtime.spawner.user_namespaces import UserNamespace
from orchestra_agent.runtime.spawner.volume_sources import VolumeMount

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any


def build(
    users: UserNamespace, node: NodeRootfs, pod: PodRootfs, request: dict[str, Any]
) -> list[tuple[int, VolumeMount]]:
    """As `rootfs.build`. From now on, what this process makes belongs to the pod's root. Raises: OSError."""
    own = (node.mount_points, node.image_layer, f"{node.directory}/node")
    layers = {*request.get("layers", ()), *own}
    for layer in layers:
        # It covers the layer in this process's mount namespace only.
        fd = syscalls.clone_mount(layer)
        _map(fd, users, "the image")
        syscalls.attach_mount(fd, os.path.realpath(layer))
        os.close(fd)
    syscalls.set_file_user(users.first, users.first)
    # That has taken the capabilities that concern files.
    syscalls.set_capabilities(-1)
    if request.get("base") == "image":
        # It covers the /dev that was staged for the node's root.
        image_mounts.stage(node, users.first)
    # Other volumes are made for this container, with the node's ids of its users.
    asked = {(mount.source, mount.target) for mount in volume_sources.requested(request)}
    volumes = rootfs.build(node, pod, request)
    for fd, mount in volumes:
        if (
            (mount.source, mount.target) in asked
            and mount.volume not in layers
            and not _has_devices(fd, mount)
        ):
            _map(fd, users, f"the volume at {mount.target}")
    return volumes


def _has_devices(fd: int, mount: VolumeMount) -> bool:
    found = os.fstat(fd)
    is_in_dev = f"{mount.source}/".startswith("/dev/") and found.st_dev == os.stat("/dev").st_dev
    return is_in_dev or stat.S_IFMT(found.st_mode) in (stat.S_IFCHR, stat.S_IFBLK)


def _map(fd: int, users: UserNamespace, title: str) -> None:
    try:
        syscalls.map_ids(fd, users.fd)
    except OSError as error:
        if error.errno not in (errno.EINVAL, errno.EPERM):
            raise
        raise OSError(
            error.errno,
            f"{title} cannot be used with hostUsers: false, because its file system cannot map ids. "
            "ext4, XFS, Btrfs and tmpfs can, and NFS cannot",
        ) from None
