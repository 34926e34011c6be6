"""Mounts an image's layers as a container's root file system, between fork and exec.

These functions run while `/` is still the host's root, so they must not follow an image's symlinks, which
could lead to any of the host's files. `upper` is the directory for the container's writable layer.
"""

from __future__ import annotations

import contextlib
import errno
import os
import stat
from collections.abc import Sequence

from orchestra_agent.runtime.spawner.filesystem import volume_mounts
from orchestra_agent.runtime.spawner.filesystem.node_rootfs import (
    KERNEL_DIRECTORIES,
    PRIVATE_DIRECTORIES,
    NodeRootfs,
)
from orchestra_agent.runtime.spawner.filesystem.overlay import make_upper, mount_overlay
from orchestra_agent.runtime.spawner.filesystem.volume_sources import MountSpec
from orchestra_agent.runtime.spawner.linux import syscalls
from orchestra_agent.runtime.spawner.linux.devices import mount_dev
from orchestra_agent.runtime.spawner.linux.syscalls import MS_NODEV, MS_NOSUID

# Of a pushed folder's image, only this directory is mounted.
_APP = "/app"
# A tmpfs has no source device. This name appears in the device's column in /proc/mounts.
_TMPFS_SOURCE = "orchestra"


def mount_image(node: NodeRootfs, layers: Sequence[str], upper: str, *, is_kept: bool = False) -> None:
    """Mounts an image at `node.mount_point`, with directories for /proc, /sys and /dev.

    `layers` are the image's directories, the bottom one first. Without overlayfs there is at most one, which
    the container cannot write to. `is_kept` means that `upper` serves all runs of the container.
    Raises: OSError.
    """
    root = node.mount_point
    if not node.image_options:
        _mount_without_overlay(root, layers)
        return
    options = node.image_options
    if is_kept:
        for name in ("upper", "work"):
            os.makedirs(f"{upper}/{name}", 0o755, exist_ok=True)
        # A `volatile` layer ignores fsync, so the kernel refuses to mount it a second time. With an index, it
        # would refuse that after a reboot, when `mount_points_layer` has been created again.
        options = "userxattr,index=off" if "userxattr" in options else "index=off"
    else:
        make_upper(upper)
    lower = [*_top_first(layers), node.mount_points_layer]
    mount_overlay(root, lower, upper, options, name="overlay")
    for path in KERNEL_DIRECTORIES:
        _make_directory(root + path)


def mount_empty(node: NodeRootfs, pod_layer: str, upper: str) -> None:
    """Mounts an almost empty root, for a container that runs a host program but may see only some host paths.

    The caller adds those paths. `pod_layer` is a directory with the pod's files such as /etc/hosts.
    Raises: OSError.
    """
    root = node.mount_point
    if node.image_options:
        make_upper(upper)
        mount_overlay(root, [pod_layer, node.image_layer], upper, node.image_options)
    else:
        _mount_without_overlay(root, ())
    # `has_node_layer` implies that the spawner can create device files, which needs root. It has then filled
    # /dev in `image_layer`.
    has_device_files = bool(node.image_options) and node.has_node_layer
    if not has_device_files:
        # Bind-mounts devices of the host instead.
        mount_dev(root)


def _make_directory(path: str) -> None:
    """Creates a directory in place of a symlink or a file, so that a mount there stays inside the root."""
    with contextlib.suppress(FileNotFoundError):
        if stat.S_ISDIR(os.lstat(path).st_mode):
            return
        os.unlink(path)
    os.mkdir(path)


def _mount_without_overlay(root: str, layers: Sequence[str]) -> None:
    """Mounts the image read-only, with writable copies of its /tmp and /run."""
    if layers:
        volume_mounts.mirror_read_only(layers[0], root)
    else:
        syscalls.mount(_TMPFS_SOURCE, root, "tmpfs", MS_NOSUID | MS_NODEV, "mode=755,size=16m")
    for path in KERNEL_DIRECTORIES:
        _make_directory(root + path)
    # Each container has its own /tmp and /run.
    for path, mode in PRIVATE_DIRECTORIES:
        _make_directory(root + path)
        syscalls.mount(_TMPFS_SOURCE, root + path, "tmpfs", MS_NOSUID | MS_NODEV, f"mode={mode:o}")
        if layers and not os.path.islink(layers[0] + path) and os.path.isdir(layers[0] + path):
            _copy(layers[0] + path, root + path)


def _copy(source: str, target: str) -> None:
    """Copies directories, files and links with their owners and modes. It follows no link."""
    status = os.lstat(source)
    if stat.S_ISDIR(status.st_mode):
        os.makedirs(target, exist_ok=True)
        for name in os.listdir(source):
            _copy(f"{source}/{name}", f"{target}/{name}")
    elif stat.S_ISLNK(status.st_mode):
        os.symlink(os.readlink(source), target)
    elif stat.S_ISREG(status.st_mode):
        with open(source, "rb") as file, open(target, "xb") as copy:
            copy_data(file.fileno(), copy.fileno())
            copy.truncate(status.st_size)
    else:
        return
    with contextlib.suppress(OSError):
        # A user namespace may have no such owner.
        os.lchown(target, status.st_uid, status.st_gid)
    if not stat.S_ISLNK(status.st_mode):
        os.chmod(target, stat.S_IMODE(status.st_mode))


def copy_data(source: int, target: int) -> None:
    """Copies a file's bytes but not its holes, with which a small image could fill the node's memory."""
    offset = 0
    try:
        while True:
            offset = os.lseek(source, offset, os.SEEK_DATA)
            chunk = os.pread(source, 1 << 16, offset)
            if not chunk:
                break
            offset += os.pwrite(target, chunk, offset)
    except OSError as error:
        # ENXIO means that no more data follows.
        if error.errno != errno.ENXIO:
            raise


def mount_app(node: NodeRootfs, layers: Sequence[str], upper: str, read_only: bool) -> MountSpec:
    """Describes the mount of an image's /app, for a container whose root is the host's files.

    The code that mounts a `MountSpec` does not let `source` lead out of the directory `volume`. That is the
    image's root here, in case /app is a symlink. Raises: OSError.
    """
    if not node.image_options:
        return MountSpec(source=layers[0] + _APP, target=_APP, read_only=True, volume=layers[0])
    root = f"{node.directory}/app"
    for folder in (root, upper):
        os.makedirs(folder, exist_ok=True)
    make_upper(upper + _APP)
    mount_overlay(root, _top_first(layers), upper + _APP, node.image_options)
    return MountSpec(source=root + _APP, target=_APP, read_only=read_only, volume=root)


def _top_first(layers: Sequence[str]) -> list[str]:
    """Orders layers for overlayfs, the top one first, and drops repetitions.

    overlayfs refuses a directory twice, and the higher one hides the lower one anyway.
    """
    return list(dict.fromkeys(reversed(layers)))
