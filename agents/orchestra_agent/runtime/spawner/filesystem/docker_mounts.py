"""Adds to the root file system of a container with Docker options: tmpfs mounts, devices, populated volumes.

`DockerMounts` runs between fork and exec. Only the forked child imports it, to save the spawner's memory. An
"opened" mount is a pair of a detached bind mount (open_tree(2)) and its `MountSpec`.

Source: moby's oci_linux.go; runc's rootfs_linux.go.
"""

from __future__ import annotations

import contextlib
import errno
import os
import stat

from orchestra_agent.runtime.spawner.filesystem import volume_population
from orchestra_agent.runtime.spawner.filesystem.volume_sources import MountSpec, resolved_in_image
from orchestra_agent.runtime.spawner.linux import syscalls

# This replaces `typing.TYPE_CHECKING`, to save the import of `typing`.
TYPE_CHECKING = False
if TYPE_CHECKING:
    from orchestra_agent.runtime.spawner.protocol.request_parts import DockerSettings, TmpfsSettings

# The flag of mount(2) that each option sets. Source: linux/mount.h.
_FLAG_SET_BY = {
    "ro": syscalls.MS_RDONLY, "nosuid": syscalls.MS_NOSUID, "nodev": syscalls.MS_NODEV,
    "noexec": syscalls.MS_NOEXEC, "sync": 0x10, "dirsync": 0x80, "noatime": 0x400, "nodiratime": 0x800,
    "relatime": 0x200000, "strictatime": syscalls.MS_STRICTATIME,
}  # fmt: skip
# Each of these options undoes another one.
_OPPOSITE_OF = {
    "rw": "ro", "suid": "nosuid", "dev": "nodev", "exec": "noexec", "async": "sync", "atime": "noatime",
    "diratime": "nodiratime", "norelatime": "relatime", "nostrictatime": "strictatime",
}  # fmt: skip


class DockerMounts:
    """Call `open` while `/` is the node's root, and then `fill` once it is the container's.

    `root_id` is the node's uid and gid for the container's root, which is 0 without a user namespace.
    """

    def __init__(self, settings: DockerSettings, root_id: int) -> None:
        self._settings = settings
        self._root_id = root_id
        # The descriptor and the target of each tmpfs that has no mode in its settings.
        self._tmpfs_without_mode: list[tuple[int, str]] = []
        # The target and the node's file of each device that gets a device file of its own.
        self._devices_to_create: list[tuple[str, os.stat_result]] = []

    def open(self, volumes: list[tuple[int, MountSpec]], scratch: str, *, nodev: bool) -> None:
        """Adds the tmpfs mounts and bind-mounted devices to the opened `volumes`. Raises: OSError.

        `scratch` is any directory that may briefly be covered by a mount. With `nodev`, no tmpfs may have
        usable device files, because no cgroup restricts the container's devices.
        """
        for tmpfs in self._settings["tmpfs"]:
            volumes.append(self._open_tmpfs(tmpfs, scratch, nodev=nodev))
        for source, target in self._settings["devices"]:
            # With a file of its own, the container cannot change the owner or the mode of the node's device.
            if syscalls.is_host_root() and target.startswith("/dev/"):
                self._devices_to_create.append((target, os.stat(source)))
            else:
                mount = MountSpec(source, target, read_only=False, volume=source, kind="node")
                mount.in_image = True
                volumes.append((syscalls.clone_mount(source), mount))
        # One mount may be inside another.
        volumes.sort(key=lambda opened: opened[1].target.count("/"))

    def _open_tmpfs(self, tmpfs: TmpfsSettings, scratch: str, *, nodev: bool) -> tuple[int, MountSpec]:
        flags = syscalls.MS_NOSUID_NODEV_NOEXEC
        data = []
        for option in tmpfs["options"]:
            if option in _FLAG_SET_BY:
                flags |= _FLAG_SET_BY[option]
            elif option in _OPPOSITE_OF:
                flags &= ~_FLAG_SET_BY[_OPPOSITE_OF[option]]
            else:
                data.append(option)
        if nodev:
            flags |= syscalls.MS_NODEV
        data += [f"uid={self._root_id + tmpfs['uid']}", f"gid={self._root_id + tmpfs['gid']}"]
        if tmpfs["mode"] is not None:
            data.append(f"mode={tmpfs['mode']:o}")
        try:
            # It becomes read-only later, after it has got its mode and the mount points inside it.
            syscalls.mount("tmpfs", scratch, "tmpfs", flags & ~syscalls.MS_RDONLY, ",".join(data))
        except OSError as error:
            why = os.strerror(error.errno or 0)
            raise OSError(error.errno, f"tmpfs {tmpfs['target']} with {','.join(data)}: {why}") from None
        fd = syscalls.clone_mount(scratch)
        syscalls.unmount(scratch)
        read_only = bool(flags & syscalls.MS_RDONLY)
        mount = MountSpec("", tmpfs["target"], read_only, volume="", kind="memory", is_recursive=False)
        mount.in_image = True
        mount.flags = flags & syscalls.MS_NOSUID_NODEV_NOEXEC
        if tmpfs["mode"] is None:
            self._tmpfs_without_mode.append((fd, mount.target))
        return fd, mount

    def fill(self, volumes: list[tuple[int, MountSpec]]) -> None:
        """Takes the steps that need the image's files, before any volume covers them. Raises: OSError."""
        for fd, mount in volumes:
            if mount.target in self._settings["populate"]:
                volume_population.populate(fd, mount.target, self._root_id)
        for fd, target in self._tmpfs_without_mode:
            covered = resolved_in_image(target)
            if os.path.isdir(covered):
                os.chmod(f"/proc/self/fd/{fd}", stat.S_IMODE(os.stat(covered).st_mode))
        for target, device in self._devices_to_create:
            self._create_device(target, device)
        try:
            # Many programs test for this file to find out that they run in a container.
            os.mknod("/.dockerenv", stat.S_IFREG | 0o755)
        except OSError as error:
            if error.errno not in (errno.EEXIST, errno.EROFS):
                raise

    def _create_device(self, target: str, device: os.stat_result) -> None:
        os.makedirs(os.path.dirname(target), exist_ok=True)
        # It may replace a standard device, such as /dev/random.
        with contextlib.suppress(FileNotFoundError):
            os.unlink(target)
        os.mknod(target, device.st_mode, device.st_rdev)
        os.chown(target, self._root_id + device.st_uid, self._root_id + device.st_gid)
        os.chmod(target, stat.S_IMODE(device.st_mode))
