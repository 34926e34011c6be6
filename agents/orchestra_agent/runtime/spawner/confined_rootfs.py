"""The parts of a root that differ for a container without an image that Pod Security confines.

Its root is empty but for the paths that the agent names, read-only. Its /sys has none of the file systems
that the node mounts there, and of the control groups only its own, as an image's has.
"""

from __future__ import annotations

import contextlib
import os
import stat
from collections.abc import Iterator, Sequence

from orchestra_agent.runtime.spawner import cgroupfs, syscalls
from orchestra_agent.runtime.spawner.node_rootfs import NodeRootfs, mask
from orchestra_agent.runtime.spawner.syscalls import (
    MS_BIND,
    MS_HARMLESS,
    MS_NODEV,
    MS_RDONLY,
    MS_REC,
    mount,
)

_NOBODY = 65534
_EMPTY = (
    ("/tmp", 0o1777), ("/run", 0o755), ("/run/lock", 0o1777), ("/var", 0o755), ("/var/tmp", 0o1777),
    ("/var/log", 0o755), ("/home", 0o755), ("/root", 0o700),
)  # fmt: skip
_GROUPS = "/sys/fs/cgroup"


def show_programs(node: NodeRootfs, paths: Sequence[str]) -> None:
    """Fills the empty root at `node.mount_point`. No path may be below another. Raises: OSError."""
    at = node.mount_point
    for path, mode in _EMPTY:
        os.makedirs(at + path, exist_ok=True)
        os.chmod(at + path, mode)
    os.symlink("/run", f"{at}/var/run")
    # An overlay without a writable layer needs two others.
    nothing = f"{node.directory}/nothing"
    os.makedirs(nothing, exist_ok=True)
    for path in paths:
        try:
            mode = os.lstat(path).st_mode
        except FileNotFoundError:
            continue
        os.makedirs(os.path.dirname(at + path), exist_ok=True)
        if stat.S_ISLNK(mode):
            os.symlink(os.readlink(path), at + path)
        elif stat.S_ISDIR(mode) and mode & stat.S_IROTH:
            os.mkdir(at + path)
            _show_folder(path, at + path, nothing)
        elif stat.S_ISREG(mode) and mode & stat.S_IROTH:
            with open(path, "rb") as source, open(at + path, "xb") as copy:
                copy.write(source.read())
    for path in node.hidden:
        is_shown = path.startswith(tuple(f"{each}/" for each in paths)) and os.path.isdir(at + path)
        if is_shown and os.path.realpath(at + path) == at + path:
            mask(at + path)


def _show_folder(path: str, target: str, nothing: str) -> None:
    """Shows what every user of the node may read in a folder.

    overlayfs reads its layers with the rights of the user who has mounted it. Here that is the user `nobody`,
    so even root in the container cannot read a script that has a password and the mode 700.
    """
    fds = [os.open(each, os.O_PATH | os.O_CLOEXEC) for each in (path, nothing, target)]
    try:
        source, empty, place = (f"/proc/self/fd/{fd}" for fd in fds)
        with _as_nobody():
            mount("orchestra", place, "overlay", MS_RDONLY | MS_NODEV, f"lowerdir={source}:{empty}")
    except OSError:
        # There is no overlayfs, or it does not take this file system.
        mount(path, target, "", MS_BIND | MS_REC)
        syscalls.mount_read_only(target)
    finally:
        for fd in fds:
            os.close(fd)


@contextlib.contextmanager
def _as_nobody() -> Iterator[None]:
    """Has the kernel check access to files as for the user nobody. The right to mount stays."""
    groups = os.getgroups()
    os.setgroups([])
    before = syscalls.set_file_user(_NOBODY, _NOBODY)
    try:
        yield
    finally:
        syscalls.set_file_user(*before)
        os.setgroups(groups)


def mount_sys(node: NodeRootfs, group: str) -> None:
    """Mounts /sys, once this process is in its network namespace and its control group. Raises: OSError."""
    at = node.mount_point
    mount("sysfs", f"{at}/sys", "sysfs", MS_RDONLY | MS_HARMLESS)
    for path in node.masked:
        if path.startswith("/sys/"):
            mask(at + path)
    own = {
        point: path
        for point, path in cgroupfs.own_groups("/proc/self").values()
        if path.endswith(f"/{group}")
    }
    if not own:
        return
    if _GROUPS in own:
        mount(own[_GROUPS], at + _GROUPS, "", MS_BIND)
    else:
        mount("orchestra", at + _GROUPS, "tmpfs", MS_HARMLESS, "mode=755")
        for point, path in own.items():
            name = os.path.basename(point)
            os.mkdir(f"{at}{_GROUPS}/{name}")
            mount(path, f"{at}{_GROUPS}/{name}", "", MS_BIND)
            for controller in name.split(",") if "," in name else ():
                os.symlink(name, f"{at}{_GROUPS}/{controller}")
    syscalls.mount_read_only(at + _GROUPS)
    # Then /proc/self/cgroup agrees with these mounts, and programs find their limits.
    syscalls.unshare(syscalls.CLONE_NEWCGROUP)
