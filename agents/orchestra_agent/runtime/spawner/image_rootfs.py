"""Mounts an image for a container, between fork and exec. No link in it may lead to the host."""

from __future__ import annotations

import contextlib
import errno
import os
import stat
from collections.abc import Sequence

from orchestra_agent.runtime.spawner import syscalls, volume_mounts
from orchestra_agent.runtime.spawner.devices import mount_dev
from orchestra_agent.runtime.spawner.node_rootfs import PRIVATE, SYSTEM, NodeRootfs
from orchestra_agent.runtime.spawner.overlay import make_upper, mount_overlay
from orchestra_agent.runtime.spawner.syscalls import MS_NODEV, MS_NOSUID
from orchestra_agent.runtime.spawner.volume_sources import VolumeMount

_APP = "/app"


def mount_image(node: NodeRootfs, layers: Sequence[str], upper: str) -> None:
    """Mounts an image at `node.mount_point`, with directories for /proc, /sys and /dev.

    Without overlayfs `layers` is at most one directory, which the container cannot write to. Raises: OSError.
    """
    at = node.mount_point
    if not node.image_options:
        _mount_without_overlay(at, layers)
        return
    make_upper(upper)
    mount_overlay(at, [*_top_first(layers), node.mount_points], upper, node.image_options, "overlay")
    for path in SYSTEM:
        _make_directory(at + path)


def mount_empty(node: NodeRootfs, names: str, upper: str) -> None:
    """Mounts a root at `node.mount_point` that has only /dev and the pod's layer `names`. Raises: OSError."""
    at = node.mount_point
    if node.image_options:
        make_upper(upper)
        mount_overlay(at, [names, node.image_layer], upper, node.image_options)
    else:
        _mount_without_overlay(at, ())
    if not node.image_options or not node.has_layer:
        mount_dev(at)


def _make_directory(path: str) -> None:
    """Makes a directory in place of a link or a file, so that a mount there stays in the root."""
    with contextlib.suppress(FileNotFoundError):
        if stat.S_ISDIR(os.lstat(path).st_mode):
            return
        os.unlink(path)
    os.mkdir(path)


def _mount_without_overlay(at: str, layers: Sequence[str]) -> None:
    """Mounts the image read-only, with writable copies of its /tmp and /run."""
    if layers:
        volume_mounts.mirror_read_only(layers[0], at)
    else:
        syscalls.mount("orchestra", at, "tmpfs", MS_NOSUID | MS_NODEV, "mode=755,size=16m")
    for path in SYSTEM:
        _make_directory(at + path)
    for path, mode in PRIVATE:
        _make_directory(at + path)
        syscalls.mount("orchestra", at + path, "tmpfs", MS_NOSUID | MS_NODEV, f"mode={mode:o}")
        if layers and not os.path.islink(layers[0] + path) and os.path.isdir(layers[0] + path):
            _copy(layers[0] + path, at + path)


def _copy(source: str, target: str) -> None:
    """Copies directories, files and links with their owners and modes. It follows no link."""
    found = os.lstat(source)
    if stat.S_ISDIR(found.st_mode):
        os.makedirs(target, exist_ok=True)
        for name in os.listdir(source):
            _copy(f"{source}/{name}", f"{target}/{name}")
    elif stat.S_ISLNK(found.st_mode):
        os.symlink(os.readlink(source), target)
    elif stat.S_ISREG(found.st_mode):
        with open(source, "rb") as file, open(target, "xb") as copy:
            _copy_data(file.fileno(), copy.fileno())
            copy.truncate(found.st_size)
    else:
        return
    with contextlib.suppress(OSError):
        # A user namespace may have no such owner.
        os.lchown(target, found.st_uid, found.st_gid)
    if not stat.S_ISLNK(found.st_mode):
        os.chmod(target, stat.S_IMODE(found.st_mode))


def _copy_data(source: int, target: int) -> None:
    """Copies a file's bytes but not its holes, with which a small image could fill the node's memory."""
    at = 0
    try:
        while piece := os.pread(source, 1 << 16, at := os.lseek(source, at, os.SEEK_DATA)):
            at += os.pwrite(target, piece, at)
    except OSError as error:
        # That error says that no data follows.
        if error.errno != errno.ENXIO:
            raise


def mount_app(node: NodeRootfs, layers: Sequence[str], upper: str, read_only: bool) -> VolumeMount:
    """Returns the /app of an image that stands on the node's files, as a volume to mount. Raises: OSError."""
    if not node.image_options:
        return VolumeMount(layers[0] + _APP, _APP, True, layers[0])
    at = f"{node.directory}/app"
    for folder in (at, upper):
        os.makedirs(folder, exist_ok=True)
    make_upper(upper + _APP)
    mount_overlay(at, _top_first(layers), upper + _APP, node.image_options)
    return VolumeMount(at + _APP, _APP, read_only, at)


def _top_first(layers: Sequence[str]) -> list[str]:
    """Orders layers for overlayfs, the top one first, and drops repetitions.

    overlayfs refuses a directory twice, and the higher one hides the lower one anyway.
    """
    return list(dict.fromkeys(reversed(layers)))
