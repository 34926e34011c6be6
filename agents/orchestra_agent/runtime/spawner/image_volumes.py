"""The VOLUMEs of an image: a directory for each, which begins as a copy of what the image has there.

It is on the node's own file system and not in the overlay, because images declare VOLUMEs for what an overlay
cannot hold, such as the layers of podman. It ends with the container's writable layer.

Source: containerd's WithVolumes.
"""

from __future__ import annotations

import contextlib
import os
import stat
from collections.abc import Mapping, Sequence

from orchestra_agent.runtime.spawner import syscalls
from orchestra_agent.runtime.spawner.overlay import remove_upper
from orchestra_agent.runtime.spawner.volume_sources import VolumeMount

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

KIND = "of image"
# A copy delays the start. A VOLUME with more than this stays in the container's writable layer.
_BYTES_MAX = 64 << 20
_FILES_MAX = 10_000
_OF_KERNEL = ("/proc/", "/sys/", "/dev/")


def make(request: Mapping[str, Any], upper: str, others: Sequence[VolumeMount]) -> list[VolumeMount]:
    """Makes an empty directory in `upper` for each VOLUME where the pod mounts nothing. Raises: OSError."""
    taken = {mount.target for mount in others}
    made = []
    for number, path in enumerate(request["image_volumes"]):
        folder = f"{upper}/volume-{number}"
        mount = VolumeMount(folder, path, False, folder, kind=KIND)
        mount.in_image = True
        mount.flags = syscalls.MS_NODEV if request.get("no_devices_in_volumes") else 0
        if mount.target not in taken:
            taken.add(mount.target)
            # A start that failed may have left it.
            remove_upper(folder)
            os.makedirs(folder, 0o755)
            made.append(mount)
    return made


def fill(fd: int, mount: VolumeMount) -> int:
    """Copies the image's files into the directory `fd`, before any volume covers them. Raises: OSError.

    Returns what is to be mounted: `fd`, the files themselves, or -1 where the container needs what is there.
    """
    path = os.path.realpath(mount.target)
    if path == "/" or f"{path}/".startswith(_OF_KERNEL):
        return -1
    if not os.path.exists(path):
        return fd
    files = _files_below(path) if os.path.isdir(path) else None
    if files is None:
        return syscalls.clone_mount(path, recursive=True)
    copy = f"/proc/self/fd/{fd}"
    first_names: dict[tuple[int, int], str] = {}
    for name, found in files[1:]:
        first = first_names.setdefault((found.st_dev, found.st_ino), name)
        if first != name and stat.S_ISREG(found.st_mode):
            os.link(copy + first, copy + name)
        else:
            _copy(path + name, copy + name, found)
    # Directories come after their files, which would change their times.
    for name, found in reversed(files):
        _copy_attributes(path + name, copy + name, found)
    return fd


def _files_below(top: str) -> list[tuple[str, os.stat_result]] | None:
    """The directory as `/.` and all that is in it, each after its parent. None if it is too much to copy."""
    files = [("/.", os.stat(top))]
    size = 0
    for folder, found in files:
        if stat.S_ISDIR(found.st_mode):
            for name in os.listdir(top + folder):
                files.append((f"{folder}/{name}", os.lstat(f"{top}{folder}/{name}")))
                size += files[-1][1].st_size
                if size > _BYTES_MAX or len(files) > _FILES_MAX:
                    return None
    return files


def _copy(source: str, target: str, found: os.stat_result) -> None:
    if stat.S_ISDIR(found.st_mode):
        os.mkdir(target)
    elif stat.S_ISLNK(found.st_mode):
        os.symlink(os.readlink(source), target)
    elif stat.S_ISREG(found.st_mode):
        with open(source, "rb") as old, open(target, "xb") as new:
            while piece := old.read(1 << 16):
                new.write(piece)
    else:
        os.mknod(target, found.st_mode, found.st_rdev)


def _copy_attributes(source: str, target: str, found: os.stat_result) -> None:
    with contextlib.suppress(OSError):
        # A user namespace may have no such owner.
        os.chown(target, found.st_uid, found.st_gid, follow_symlinks=False)
    if not stat.S_ISLNK(found.st_mode):
        os.chmod(target, stat.S_IMODE(found.st_mode))
        with contextlib.suppress(OSError):
            # Not every file system has capabilities and ACLs.
            for name in os.listxattr(source):
                os.setxattr(target, name, os.getxattr(source, name))
    os.utime(target, ns=(found.st_atime_ns, found.st_mtime_ns), follow_symlinks=False)
