"""Implements an image's VOLUME instructions: each gets a directory with a copy of the image's files.

That directory is on the node's own file system, and not in the overlayfs that is the container's root. Some
programs need that: podman, for example, cannot keep its own overlay layers on an overlayfs. The directory is
removed with the container's writable layer.

Source: containerd's WithVolumes.
"""

from __future__ import annotations

import contextlib
import os
import stat
from collections.abc import Sequence

from orchestra_agent.runtime.spawner.filesystem.overlay import remove_upper
from orchestra_agent.runtime.spawner.filesystem.volume_sources import MountSpec, resolved_in_image
from orchestra_agent.runtime.spawner.linux import syscalls

# Importing `typing` for this constant would cost memory in the spawner.
TYPE_CHECKING = False
if TYPE_CHECKING:
    from orchestra_agent.runtime.spawner.config import ProcessConfig

# The value of MountSpec.kind by which `volume_mounts.py` tells these volumes from the pod's own.
KIND = "of image"
# A copy delays the start, so a VOLUME with more than this stays in the container's writable layer.
_BYTES_MAX = 64 << 20
_FILES_MAX = 10_000
_KERNEL_DIRECTORIES = ("/proc/", "/sys/", "/dev/")


def make(config: ProcessConfig, writable_layer: str, others: Sequence[MountSpec]) -> list[MountSpec]:
    """Creates an empty directory for each VOLUME where the pod mounts nothing. Raises: OSError.

    They are created in `writable_layer`, beside overlayfs's upperdir and workdir.
    `others` are the pod's own mounts.
    """
    taken = {mount.target for mount in others}
    mounts = []
    for number, path in enumerate(config["image_volumes"]):
        folder = f"{writable_layer}/volume-{number}"
        mount = MountSpec(source=folder, target=path, read_only=False, volume=folder, kind=KIND)
        # In a container without an image, mount points are created differently.
        mount.in_image = True
        mount.flags = syscalls.MS_NODEV if config["no_devices_in_volumes"] else 0
        if mount.target not in taken:
            taken.add(mount.target)
            # A failed start may have left the folder behind.
            remove_upper(folder)
            os.makedirs(folder, 0o755)
            mounts.append(mount)
    return mounts


def fill(fd: int, mount: MountSpec) -> int:
    """Copies the files that the image has at `mount.target` into the volume. Raises: OSError.

    It runs in the container's root before any volume is mounted. `fd` is a detached bind mount (open_tree(2))
    of the empty directory that `make` has created.

    Returns the descriptor to mount. That is usually `fd`. If the image has too much there, or something other
    than a directory, it is a detached bind mount of the target itself. It is -1 if the target is `/` or in
    /proc, /sys or /dev, where nothing may be mounted over it.
    """
    path = resolved_in_image(mount.target)
    if path == "/" or f"{path}/".startswith(_KERNEL_DIRECTORIES):
        return -1
    if not os.path.exists(path):
        return fd
    files = _files_below(path) if os.path.isdir(path) else None
    if files is None:
        return syscalls.clone_mount(path, recursive=True)
    copy = f"/proc/self/fd/{fd}"
    # The first name of each inode, so that hard links stay hard links.
    first_names: dict[tuple[int, int], str] = {}
    for name, status in files[1:]:
        first = first_names.setdefault((status.st_dev, status.st_ino), name)
        if first != name and stat.S_ISREG(status.st_mode):
            os.link(copy + first, copy + name)
        else:
            _copy(path + name, copy + name, status)
    # Attributes are copied last, because creating a file changes the times of its directory.
    for name, status in reversed(files):
        _copy_attributes(path + name, copy + name, status)
    return fd


def _files_below(top: str) -> list[tuple[str, os.stat_result]] | None:
    """Lists the directory as `/.`, then its tree with parents first. None if it is too large to copy."""
    files = [("/.", os.stat(top))]
    size = 0
    for folder, status in files:
        if stat.S_ISDIR(status.st_mode):
            for name in os.listdir(top + folder):
                files.append((f"{folder}/{name}", os.lstat(f"{top}{folder}/{name}")))
                size += files[-1][1].st_size
                if size > _BYTES_MAX or len(files) > _FILES_MAX:
                    return None
    return files


def _copy(source: str, target: str, status: os.stat_result) -> None:
    if stat.S_ISDIR(status.st_mode):
        os.mkdir(target)
    elif stat.S_ISLNK(status.st_mode):
        os.symlink(os.readlink(source), target)
    elif stat.S_ISREG(status.st_mode):
        with open(source, "rb") as old, open(target, "xb") as new:
            while piece := old.read(1 << 16):
                new.write(piece)
    else:
        os.mknod(target, status.st_mode, status.st_rdev)


def _copy_attributes(source: str, target: str, status: os.stat_result) -> None:
    with contextlib.suppress(OSError):
        # A user namespace may have no such owner.
        os.chown(target, status.st_uid, status.st_gid, follow_symlinks=False)
    if not stat.S_ISLNK(status.st_mode):
        os.chmod(target, stat.S_IMODE(status.st_mode))
        with contextlib.suppress(OSError):
            # Not every file system has capabilities and ACLs.
            for name in os.listxattr(source):
                os.setxattr(target, name, os.getxattr(source, name))
    os.utime(target, ns=(status.st_atime_ns, status.st_mtime_ns), follow_symlinks=False)
