"""Populates a container's /dev: standard devices such as /dev/null, the usual links, and the node's devices.

A `root` is the directory at which the container's root file system is being assembled, before pivot_root.
A `dev` is the path of a directory that will be a container's /dev.
"""

from __future__ import annotations

import errno
import os
import stat

from orchestra_agent.runtime.spawner.linux import syscalls

# The devices that every container has: major and minor number by name. Source: the kernel's devices.txt.
DEVICES = {
    "null": (1, 3), "zero": (1, 5), "full": (1, 7), "random": (1, 8), "urandom": (1, 9), "tty": (5, 0),
}  # fmt: skip
_LINKS = {
    "fd": "/proc/self/fd", "stdin": "/proc/self/fd/0", "stdout": "/proc/self/fd/1",
    "stderr": "/proc/self/fd/2", "ptmx": "pts/ptmx", "core": "/proc/kcore",
}  # fmt: skip
# The mount options of a container's /dev/pts.
DEVPTS_OPTIONS = "newinstance,ptmxmode=0666,mode=0620"
_DIRECTORIES = ("pts", "shm", "mqueue")
# The folders of a system container's manager. They hold no devices, and the first has a whole /proc and /sys.
_MANAGER_DIRECTORIES = (".lxc", ".lxd-mounts", ".incus-mounts")


def add_links(dev: str) -> None:
    """Adds the links and directories that programs expect in a /dev."""
    for name, target in _LINKS.items():
        os.symlink(target, f"{dev}/{name}")
    for name in _DIRECTORIES:
        os.mkdir(f"{dev}/{name}")


def make_devices(dev: str) -> None:
    """Creates the standard devices and links in a directory, which takes privilege. Raises: OSError."""
    if not syscalls.is_host_root():
        # Incus can emulate mknod(2), but no device opens on a file system that a user namespace has mounted.
        raise PermissionError(errno.EPERM, "only the host's root creates devices")
    for name, numbers in DEVICES.items():
        os.mknod(f"{dev}/{name}", stat.S_IFCHR | 0o666, os.makedev(*numbers))
        os.chmod(f"{dev}/{name}", 0o666)
    add_links(dev)


def mount_dev(root: str) -> None:
    """Fills a container's /dev by bind mounts, which need no right to create devices. Raises: OSError."""
    # The source of a tmpfs mount, here "orchestra", is only a label.
    syscalls.mount("orchestra", f"{root}/dev", "tmpfs", syscalls.MS_NOSUID, "mode=755,size=64k")
    bind_devices(root)


def bind_devices(root: str) -> None:
    """Bind-mounts the node's standard devices into an empty /dev below `root`. Raises: OSError."""
    for name in DEVICES:
        bind_device(root, f"/dev/{name}", f"/dev/{name}")
        # A read-only mount keeps the container from changing the mode or owner of the node's device file.
        # It does not prevent reading from or writing to the device.
        syscalls.mount_read_only(f"{root}/dev/{name}")
    add_links(f"{root}/dev")


def mount_message_queues(root: str, *, host_ipc: bool) -> None:
    """Mounts /dev/mqueue below `root`. Raises: OSError."""
    target = f"{root}/dev/mqueue"
    try:
        syscalls.mount("mqueue", target, "mqueue", syscalls.MS_NOSUID_NODEV_NOEXEC)
    except PermissionError:
        if not host_ipc:
            raise
        # In a user namespace, mounting mqueue for the node's IPC namespace is forbidden. Bind the node's
        # /dev/mqueue instead, if it has one. mq_open(3) works even if nothing is mounted.
        if os.path.ismount("/dev/mqueue"):
            syscalls.mount("/dev/mqueue", target, "", syscalls.MS_BIND)


def node_devices() -> list[str]:
    """Returns the paths in the node's /dev that a privileged container gets besides the standard entries.

    Symbolic links are left out.
    """
    standard_names = {*DEVICES, *_LINKS, *_DIRECTORIES, *_MANAGER_DIRECTORIES, "console"}
    return [
        entry.path
        for entry in os.scandir("/dev")
        if entry.name not in standard_names and not entry.is_symlink()
    ]


def copy_node_devices(root: str, folder: str = "/dev") -> None:
    """For a privileged container, adds the node's devices that the /dev below `root` lacks. Raises: OSError.

    They are created as new device files, so that a change of their owners or modes stays in the container.
    Where that is not permitted, they are bind-mounted.
    """
    for entry in os.scandir(folder):
        if entry.name in _MANAGER_DIRECTORIES:
            continue
        target = root + entry.path
        try:
            status = entry.stat(follow_symlinks=False)
        except FileNotFoundError:
            # The device was unplugged.
            continue
        if stat.S_ISDIR(status.st_mode):
            # Skip a directory that is already a mount point in the container, such as /dev/pts or /dev/shm.
            if not os.path.ismount(target) and os.access(entry.path, os.R_OK | os.X_OK):
                copy_node_devices(root, entry.path)
        elif stat.S_IFMT(status.st_mode) in (stat.S_IFCHR, stat.S_IFBLK):
            if entry.name == "console" or os.path.lexists(target):
                continue
            os.makedirs(root + folder, exist_ok=True)
            try:
                os.mknod(target, status.st_mode, status.st_rdev)
            except PermissionError:
                bind_device(root, entry.path, entry.path)
            else:
                os.chown(target, status.st_uid, status.st_gid)
                os.chmod(target, stat.S_IMODE(status.st_mode))


def bind_device(root: str, source: str, target: str) -> None:
    """Bind-mounts the node's device, or directory of devices, `source` at the path `target` below `root`."""
    if os.path.isdir(source):
        os.makedirs(root + target, exist_ok=True)
    else:
        os.makedirs(os.path.dirname(root + target), exist_ok=True)
        os.close(os.open(root + target, os.O_CREAT | os.O_WRONLY | os.O_CLOEXEC, 0o600))
    syscalls.mount(source, root + target, "", syscalls.MS_BIND | syscalls.MS_REC)
