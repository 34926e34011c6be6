"""Builds the root of a pushed folder, or of a confined container without an image, between fork and exec.

That root is empty except for the node's programs, libraries and parts of /etc. A container is confined if its
pod's Kubernetes namespace enforces the Pod Security level baseline or restricted. Its /sys is then a fresh
sysfs, without the node's mounts below it (such as debugfs), and with only the container's own cgroups.
"""

from __future__ import annotations

import contextlib
import os
import stat
from collections.abc import Iterator, Sequence

from orchestra_agent.runtime.spawner.control_groups import cgroupfs
from orchestra_agent.runtime.spawner.filesystem.node_rootfs import ETC_FILES, NodeRootfs, mask
from orchestra_agent.runtime.spawner.linux import syscalls
from orchestra_agent.runtime.spawner.linux.syscalls import (
    MS_BIND,
    MS_NODEV,
    MS_NOSUID_NODEV_NOEXEC,
    MS_RDONLY,
    MS_REC,
    mount,
)

_NOBODY = 65534
# The source argument of mount(2) for file systems without a device. It is only a label in /proc/mounts.
_SOURCE_LABEL = "orchestra"
# The directories that are created empty: (path, mode).
_EMPTY_DIRECTORIES = (
    ("/tmp", 0o1777), ("/run", 0o755), ("/run/lock", 0o1777), ("/var", 0o755), ("/var/tmp", 0o1777),
    ("/var/log", 0o755), ("/home", 0o755), ("/root", 0o700),
)  # fmt: skip
_CGROUP_ROOT = "/sys/fs/cgroup"


def add_node_paths(
    node: NodeRootfs, paths: Sequence[str], pod_files: Sequence[str], *, as_nobody: bool
) -> None:
    """Adds the node's paths, none of which may be below another, to the empty root. Raises: OSError.

    `pod_files` take the place of the node's files.
    """
    root = node.mount_point
    for path, mode in _EMPTY_DIRECTORIES:
        os.makedirs(root + path, exist_ok=True)
        os.chmod(root + path, mode)
    os.symlink("/run", f"{root}/var/run")
    # An overlay without a writable layer needs two lower layers, so this empty directory is the second.
    empty_layer = f"{node.directory}/nothing"
    os.makedirs(empty_layer, exist_ok=True)
    for path in paths:
        try:
            # resolv.conf is often a link to a file in /run.
            mode = os.stat(path, follow_symlinks=path in ETC_FILES).st_mode
        except FileNotFoundError:
            continue
        if path in pod_files:
            continue
        os.makedirs(os.path.dirname(root + path), exist_ok=True)
        if stat.S_ISLNK(mode):
            os.symlink(os.readlink(path), root + path)
        elif stat.S_ISDIR(mode) and mode & stat.S_IROTH:
            os.mkdir(root + path)
            if not (as_nobody and _mount_readable_files(path, root + path, empty_layer)):
                # This does not hide the files that `nobody` may not read.
                mount(path, root + path, flags=MS_BIND | MS_REC)
                syscalls.mount_read_only(root + path)
        elif stat.S_ISREG(mode) and mode & stat.S_IROTH:
            with open(path, "rb") as source, open(root + path, "xb") as copy:
                copy.write(source.read())
    # Orchestra's data directories stay hidden, even if they are below one of the paths.
    for path in node.hidden:
        is_in_root = path.startswith(tuple(f"{each}/" for each in paths)) and os.path.isdir(root + path)
        if is_in_root and os.path.realpath(root + path) == root + path:
            mask(root + path)


def _mount_readable_files(path: str, target: str, empty_layer: str) -> bool:
    """Mounts a directory of the node at `target`, showing only what every user of the node may read.

    overlayfs reads its layers with the rights of the user who has mounted it. Here that is the user `nobody`,
    so even root in the container cannot read a script that contains a password and has the mode 700.
    Returns False if there is no overlayfs, or if it does not support this file system.
    """
    fds = [os.open(each, os.O_PATH | os.O_CLOEXEC) for each in (path, empty_layer, target)]
    try:
        source, empty, mount_point = (f"/proc/self/fd/{fd}" for fd in fds)
        with _as_nobody():
            mount(_SOURCE_LABEL, mount_point, "overlay", MS_RDONLY | MS_NODEV, f"lowerdir={source}:{empty}")
    except OSError:
        return False
    else:
        return True
    finally:
        for fd in fds:
            os.close(fd)


@contextlib.contextmanager
def _as_nobody() -> Iterator[None]:
    """Makes the kernel check access to files as for the user nobody. The right to mount stays."""
    groups = os.getgroups()
    os.setgroups([])
    before = syscalls.set_file_user(user=_NOBODY, group=_NOBODY)
    try:
        yield
    finally:
        syscalls.set_file_user(*before)
        os.setgroups(groups)


def mount_sys(node: NodeRootfs, group: str) -> None:
    """Mounts /sys, once this process is in its network namespace and its cgroup `group`. Raises: OSError."""
    root = node.mount_point
    mount("sysfs", f"{root}/sys", "sysfs", MS_RDONLY | MS_NOSUID_NODEV_NOEXEC)
    for path in node.masked:
        if path.startswith("/sys/"):
            mask(root + path)
    # Keep the hierarchies in which this process's cgroup is the container's.
    own = {
        point: path
        for point, path in cgroupfs.own_groups("/proc/self").values()
        if path.endswith(f"/{group}")
    }
    if not own:
        return
    if _CGROUP_ROOT in own:
        # cgroup v2 has one hierarchy, which is mounted at /sys/fs/cgroup itself.
        mount(own[_CGROUP_ROOT], root + _CGROUP_ROOT, flags=MS_BIND)
    else:
        mount(_SOURCE_LABEL, root + _CGROUP_ROOT, "tmpfs", MS_NOSUID_NODEV_NOEXEC, "mode=755")
        for point, path in own.items():
            name = os.path.basename(point)
            os.mkdir(f"{root}{_CGROUP_ROOT}/{name}")
            mount(path, f"{root}{_CGROUP_ROOT}/{name}", flags=MS_BIND)
            if "," in name:
                # A hierarchy such as "cpu,cpuacct" also gets a link for each of its controllers.
                for controller in name.split(","):
                    os.symlink(name, f"{root}{_CGROUP_ROOT}/{controller}")
    syscalls.mount_read_only(root + _CGROUP_ROOT)
    # In a new cgroup namespace, /proc/self/cgroup shows the container's cgroup as "/". That matches these
    # mounts, so programs find their limits.
    syscalls.unshare(syscalls.CLONE_NEWCGROUP)
