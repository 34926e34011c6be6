"""Mounts volumes in a container's root, between fork and exec, in its own mount namespace.

A mountPath that exists is covered by the volume. For one that does not, a mount point is made in the
container's writable layer. Where the directory is read-only, a small tmpfs covers it, which shows each of its
entries (by bind mounts; symlinks are copied) and has room for mount points. The host's directories never
change.
"""

import contextlib
import errno
import os
import stat
from collections.abc import Iterator, Sequence

from orchestra_agent.runtime.spawner import syscalls

# A read-only directory with more entries is refused: each of them would take a mount.
_ENTRIES_MAX = 2048
# Further tries to open a source: an update of a ConfigMap or Secret may replace the file meanwhile.
_OPEN_AGAIN_MAX = 3
# What a volume may cover in /proc, as lxcfs does. Source: runc's checkProcMount.
_IN_PROC = ("cpuinfo", "diskstats", "loadavg", "meminfo", "slabinfo", "stat", "swaps", "uptime")


class VolumeMount:
    """A volume, or a path in it, that is to be mounted in a container."""

    def __init__(
        self, source: str, target: str, read_only: bool, volume: str, follows_host: bool = False
    ) -> None:
        # An existing file or directory.
        self.source = source
        self.target = target
        self.read_only = read_only
        # The volume's directory, which `source` must not leave.
        self.volume = volume
        # Whether later mounts of the host below `source` appear in the container (HostToContainer).
        self.follows_host = follows_host
        # Whether device files in it can be opened.
        self.has_devices = True


def open_sources(mounts: Sequence[VolumeMount]) -> list[tuple[int, VolumeMount]]:
    """Opens each source, before the root changes: then its path would lead elsewhere. Raises: OSError."""
    return [(_open_current(mount), mount) for mount in mounts]


def mount_all(sources: Sequence[tuple[int, VolumeMount]]) -> None:
    """Mounts the sources of open_sources() in this process's root, and closes them. Raises: OSError."""
    # Parents first: a volume may be mounted inside another.
    for fd, mount in sorted(sources, key=lambda pair: pair[1].target.count("/")):
        is_directory = stat.S_ISDIR(os.fstat(fd).st_mode)
        # The container's own symlinks count.
        target = os.path.realpath(mount.target)
        _check_target(target)
        if not os.path.exists(target):
            _make_mount_point(target, is_directory)
        elif os.path.isdir(target) != is_directory:
            raise NotADirectoryError(20, f"volume and mountPath {target} are not both directories")
        with _opened(target) as place:
            syscalls.mount(f"/proc/self/fd/{fd}", place, "", syscalls.MS_BIND | syscalls.MS_REC)
        # Opened again, it is the new mount.
        with _opened(target) as place:
            if not mount.follows_host:
                syscalls.mount("", place, "", syscalls.MS_PRIVATE | syscalls.MS_REC)
            if mount.read_only:
                syscalls.restrict_mounts(place, target, syscalls.MS_RDONLY)
            if not mount.has_devices:
                syscalls.restrict_mounts(place, target, syscalls.MS_NODEV)
        os.close(fd)


def _check_target(target: str) -> None:
    """Refuses places where a volume would decide what is mounted next, or keep the node's root mounted."""
    is_in_proc = f"{target}/".startswith("/proc/") and target.removeprefix("/proc/") not in _IN_PROC
    if target == "/" or is_in_proc:
        raise PermissionError(errno.EPERM, f"a volume cannot be mounted at {target}: change its mountPath")


@contextlib.contextmanager
def _opened(path: str, *, make: bool = False) -> Iterator[str]:
    """Yields a name that keeps leading to a path without links. make: makes missing directories on the way.

    The node's root is still mounted, and another container of the pod may put a link to it into a volume at
    any time. Source: CVE-2021-30465. Raises: OSError.
    """
    fd = os.open("/", os.O_PATH | os.O_CLOEXEC)
    try:
        for name in filter(None, path.split("/")):
            if make:
                with contextlib.suppress(FileExistsError):
                    os.mkdir(name, dir_fd=fd)
            fd, above = os.open(name, os.O_PATH | os.O_NOFOLLOW | os.O_CLOEXEC, dir_fd=fd), fd
            os.close(above)
            if name == ".." or stat.S_ISLNK(os.fstat(fd).st_mode):
                raise OSError(errno.ELOOP, f"{path} has changed while a volume was mounted there")
        yield f"/proc/self/fd/{fd}"
    finally:
        os.close(fd)


def _open_current(mount: VolumeMount) -> int:
    for _ in range(_OPEN_AGAIN_MAX):
        with contextlib.suppress(FileNotFoundError):
            return _open_source(mount)
    return _open_source(mount)


def _open_source(mount: VolumeMount) -> int:
    real = os.path.realpath(mount.source)
    volume = os.path.realpath(mount.volume)
    if real != volume and not real.startswith(volume.rstrip("/") + "/"):
        raise PermissionError(1, f"subPath of the volume at {mount.target} leads out of the volume")
    fd = os.open(real, os.O_PATH | os.O_CLOEXEC)
    # Another container of the pod may have replaced a directory on the way by a symlink meanwhile.
    if os.readlink(f"/proc/self/fd/{fd}") != real:
        raise PermissionError(1, f"subPath of the volume at {mount.target} has changed while it was opened")
    return fd


def make_working_directory(path: str, user: int | None, group: int | None) -> None:
    """Makes a missing workingDir, as container engines do, and gives it to the container's user.

    Raises: OSError.
    """
    if os.path.lexists(path):
        return
    made = os.path.realpath(path)
    existing = _existing_parent(made)
    _make_mount_point(made, True)
    while user is not None and made != existing:
        with contextlib.suppress(OSError):
            # A user namespace may have no such owner.
            os.chown(made, user, -1 if group is None else group)
        made = os.path.dirname(made)


def _existing_parent(target: str) -> str:
    """The nearest directory above a missing path that exists; "" if the path itself exists."""
    if os.path.exists(target):
        return ""
    parent = os.path.dirname(target)
    while not os.path.isdir(parent):
        if os.path.lexists(parent):
            raise NotADirectoryError(20, f"{target}: {parent} is not a directory")
        parent = os.path.dirname(parent)
    return os.path.realpath(parent)


def _make_mount_point(target: str, is_directory: bool) -> None:
    parent = _existing_parent(target)
    try:
        _make(target, is_directory)
    except OSError as error:
        if error.errno != errno.EROFS:
            raise
        mirror(parent, parent)
        _make(target, is_directory)


def _make(target: str, is_directory: bool) -> None:
    with _opened(target if is_directory else os.path.dirname(target), make=True) as folder:
        if not is_directory:
            with contextlib.suppress(FileExistsError):
                os.mknod(f"{folder}/{os.path.basename(target)}", stat.S_IFREG | 0o644)


def mirror_read_only(directory: str, at: str) -> None:
    """A root without an overlay: each entry is read-only, in a tmpfs for mount points. Raises: OSError."""
    mirror(directory, at)
    syscalls.mount_read_only(at)
    syscalls.mount(
        "", at, "", syscalls.MS_BIND | syscalls.MS_REMOUNT | syscalls.MS_NOSUID | syscalls.MS_NODEV
    )


def mirror(directory: str, at: str) -> None:
    """Mounts a small tmpfs at `at` that shows each entry of `directory`. Raises: OSError."""
    with _opened(os.path.realpath(directory)) as opened:
        _mirror(opened, directory, at)


def _mirror(opened: str, directory: str, at: str) -> None:
    names = os.listdir(opened)
    if len(names) > _ENTRIES_MAX:
        raise OSError(
            7, f"{directory} has {len(names)} entries, too many to add a mount point: make it on the node"
        )
    mode = stat.S_IMODE(os.stat(opened).st_mode)
    flags = syscalls.MS_NOSUID | syscalls.MS_NODEV
    syscalls.mount("orchestra", at, "tmpfs", flags, f"mode={mode:o},size=16m")
    for name in names:
        source, target = f"{opened}/{name}", f"{at.rstrip('/')}/{name}"
        try:
            found = os.lstat(source)
        except OSError:
            continue
        if stat.S_ISLNK(found.st_mode):
            os.symlink(os.readlink(source), target)
            continue
        if stat.S_ISDIR(found.st_mode):
            os.mkdir(target)
        else:
            os.close(os.open(target, os.O_CREAT | os.O_WRONLY | os.O_CLOEXEC, 0o600))
        syscalls.mount(source, target, "", syscalls.MS_BIND | syscalls.MS_REC)
