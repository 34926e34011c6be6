"""Builds the root file system for a pod with `hostUsers: false`, so that files keep their owners in the pod.

Volumes, image layers and the layers that Orchestra creates each get an ID-mapped mount, through which a file
that has uid N on disk also has uid N in the pod's user namespace. `rootfs` builds the root from these mounts.
The node's own files and devices are not mapped, so in the pod they belong to `nobody`.

Source: mount_setattr(2), "ID-mapped mounts".
"""

from __future__ import annotations

import errno
import os
import stat

from orchestra_agent.runtime.spawner.filesystem import image_mounts, rootfs, volume_sources
from orchestra_agent.runtime.spawner.filesystem.node_rootfs import NodeRootfs
from orchestra_agent.runtime.spawner.filesystem.pod_rootfs import PodRootfs
from orchestra_agent.runtime.spawner.filesystem.volume_sources import MountSpec
from orchestra_agent.runtime.spawner.isolation.user_namespaces import UserNamespace
from orchestra_agent.runtime.spawner.linux import syscalls

TYPE_CHECKING = False
if TYPE_CHECKING:
    from orchestra_agent.runtime.spawner.config import ProcessConfig


def build(
    users: UserNamespace, node: NodeRootfs, pod: PodRootfs, config: ProcessConfig
) -> list[tuple[int, MountSpec]]:
    """Mounts a container's root like `rootfs.build`, and returns each volume with its file descriptor.

    It runs in the forked process that will become the container. Files that this process creates from now on
    belong to the pod's root user.
    """
    # The overlay layers that Orchestra creates itself.
    builtin_layers = (
        node.mount_points_layer,
        node.image_layer,
        # Hides the node's /tmp, /run and Orchestra's data from a container that sees the node's files.
        f"{node.directory}/node",
    )
    layers = {*config["layers"], *builtin_layers}
    for layer in layers:
        # The mapped clone covers the layer in this process's mount namespace only.
        fd = syscalls.clone_mount(layer)
        _map_ids(fd, users, "the image")
        syscalls.attach_mount(fd, os.path.realpath(layer))
        os.close(fd)
    syscalls.set_file_user(users.first_id, users.first_id)
    # With a file system uid other than 0, the kernel has dropped the capabilities that concern files, such as
    # CAP_DAC_OVERRIDE. The mask -1 restores all capabilities.
    syscalls.set_capabilities(-1)
    runs_image = config["base"] == "image"
    if runs_image:
        # This process has already prepared a tmpfs that will become the container's /dev, but that belongs to
        # the node's root user. `stage` prepares it again, now owned by the pod's root user.
        image_mounts.stage(node, users.first_id)
    # Only the volumes that the agent has requested are mapped. The mounts that `rootfs.build` adds itself,
    # such as /dev/shm and /etc/hosts, have the right owners already.
    requested = {(mount.source, mount.target) for mount in volume_sources.requested(config)}
    volumes = rootfs.build(node, pod, config)
    for fd, mount in volumes:
        if (
            (mount.source, mount.target) in requested
            # The directory of an image volume may be a layer, mapped above.
            and mount.volume not in layers
            and not _has_devices(fd, mount)
        ):
            _map_ids(fd, users, f"the volume at {mount.target}")
    return volumes


def _has_devices(fd: int, mount: MountSpec) -> bool:
    status = os.fstat(fd)
    is_in_dev = f"{mount.source}/".startswith("/dev/") and status.st_dev == os.stat("/dev").st_dev
    return is_in_dev or stat.S_IFMT(status.st_mode) in (stat.S_IFCHR, stat.S_IFBLK)


def _map_ids(fd: int, users: UserNamespace, title: str) -> None:
    """Makes a detached mount ID-mapped. `title` names it in the error message."""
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
