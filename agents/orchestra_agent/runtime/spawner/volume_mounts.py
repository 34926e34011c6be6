"""Mounts volumes in a container's root, between fork and exec, in its own mount namespace.

A missing mount point is made in the container's writable layer, or in the volume above it. Where the node's
own files are read-only, a small tmpfs covers the directory, which shows each of its entries (by bind mounts;
symlinks are copied) and has room for mount points.
"""

import contextlib
import errno
import os
import stat
from collections.abc import Iterator, Sequence

from orchestra_agent.runtime.spawner import image_volumes, syscalls
from orchestra_agent.runtime.spawner.descriptors import close_all
from orchestra_agent.runtime.spawner.syscalls import MS_NODEV, MS_NOSUID, MS_RDONLY, MS_REC
from orchestra_agent.runtime.spawner.volume_sources import VolumeMount

# A read-only directory with more entries is refused: each of them would take a mount.
_ENTRIES_MAX = 2048
# What a volume may cover in /proc, as lxcfs does. Source: runc's checkProcMount.
_IN_PROC = (
    "cpuinfo", "diskstats", "loadavg", "meminfo", "slabinfo", "stat", "swaps", "uptime",
    "sys/crypto/fips_enabled", "sys/kernel/ns_last_pid",
)  # fmt: skip
# A volume there replaces an image's own mount, which programs would otherwise find in /proc/mounts.
_REPLACED = ("/dev", "/dev/mqueue", "/dev/pts", "/dev/shm", "/sys", "/sys/fs/cgroup")
# Kinds of volumes.
_WRITTEN_BY_AGENT = ("files", "secrets", "token")
_IN_MEMORY = ("memory", "secrets", "token")


class _Mounted:
    """A volume in its place. fd: the mount. path: where it is, without links."""

    def __init__(self, fd: int, mount: VolumeMount, path: str) -> None:
        self.fd = fd
        self.mount = mount
        self.path = path
        self.opened = f"/proc/self/fd/{fd}"

    def has(self, path: str) -> bool:
        """Whether a path without links is this volume or in it."""
        return f"{path}/".startswith(f"{self.path}/")

    @property
    def takes_mount_points(self) -> bool:
        """Whether mount points are made in it although it is read-only. runc does that in /dev."""
        mount = self.mount
        is_written_by_agent = mount.kind in _WRITTEN_BY_AGENT and mount.source == mount.volume
        return mount.read_only and (
            is_written_by_agent
            or mount.kind in ("disk", "memory")
            or (mount.in_image and self.path == "/dev")
        )

    @contextlib.contextmanager
    def writable(self) -> Iterator[None]:
        """Lifts `read_only` meanwhile. The container's program does not run yet."""
        syscalls.change_mount(self.opened, clear=MS_RDONLY)
        yield
        syscalls.change_mount(self.opened, add=MS_RDONLY)


def mount_all(sources: Sequence[tuple[int, VolumeMount]]) -> None:
    """Mounts the sources of open_sources() in this process's root, and closes them. Raises: OSError."""
    wanted = [
        (image_volumes.fill(fd, mount) if mount.kind == image_volumes.KIND else fd, mount)
        for fd, mount in sources
    ]
    wanted = [pair for pair in wanted if pair[0] >= 0]
    done: list[_Mounted] = []
    for fd, mount in wanted:
        if path := _place_for(mount, stat.S_ISDIR(os.fstat(fd).st_mode), done):
            if mount.in_image and path in _REPLACED and not any(each.has(path) for each in done):
                # The node may have no control groups.
                with contextlib.suppress(OSError):
                    syscalls.unmount(path)
            folder, name = os.path.split(path)
            with _opened(folder) as above:
                # A link is not followed here.
                syscalls.attach_mount(fd, f"{above}/{name}")
            done.append(_Mounted(fd, mount, path))
            _set_options(done[-1])
    close_all({fd for fd, _ in (*sources, *wanted)})


def _set_options(mounted: _Mounted) -> None:
    mount = mounted.mount
    opened = mounted.opened
    if mount.is_bidirectional:
        propagation = syscalls.MS_SHARED
    else:
        propagation = syscalls.MS_SLAVE if mount.follows_host else syscalls.MS_PRIVATE
    syscalls.mount("", opened, "", propagation | MS_REC)
    # The kubelet's tmpfs has neither flag.
    clear = MS_NOSUID | MS_NODEV if mount.in_image and mount.kind in _IN_MEMORY else 0
    add = MS_RDONLY if mount.read_only and not mount.is_recursive else 0
    if add or clear:
        syscalls.change_mount(opened, add=add, clear=clear)
    if flags := mount.flags | (MS_RDONLY if mount.read_only and mount.is_recursive else 0):
        syscalls.restrict_mounts(opened, mounted.path, flags)


def _place_for(mount: VolumeMount, is_directory: bool, done: Sequence[_Mounted]) -> str:
    """Finds or makes a mount point, and returns its path without links; "" if the mount is left out."""
    if link := _in_place_of_key(mount, is_directory, done):
        return link
    # The container's own symlinks count.
    path = os.path.realpath(mount.target)
    _check_target(path, mount)
    above = next((each for each in reversed(done) if each.has(os.path.dirname(path))), None)
    if os.path.exists(path):
        if os.path.isdir(path) != is_directory:
            wanted, found = ("directory", "file") if is_directory else ("file", "directory")
            raise NotADirectoryError(
                errno.ENOTDIR, f"a {wanted} cannot be mounted at {mount.target}, which is a {found}"
            )
        # Before 0.5.0 the program wrote to that volume, and its data must not seem to be lost.
        is_lasting = (
            above is not None and above.mount.kind in ("node", "remote") and not above.mount.read_only
        )
        has_data = mount.kind == image_volumes.KIND and is_lasting and is_directory and os.listdir(path)
        return "" if has_data else path
    # It raises for a file on the way, with its name.
    _existing_parent(path)
    if above is not None and above.takes_mount_points:
        with above.writable():
            _make(path, is_directory)
    elif above is not None and mount.in_image:
        try:
            _make(path, is_directory)
        except OSError as error:
            if error.errno != errno.EROFS:
                raise
            if mount.kind in ("token", image_volumes.KIND):
                # The manifest does not ask for these.
                return ""
            raise OSError(
                errno.EROFS,
                f"cannot make the mount point {mount.target}: the volume at {above.mount.target} is a "
                f"read-only file system. Create {path.removeprefix(above.path)[1:]} in that volume",
            ) from None
    else:
        _make_mount_point(path, is_directory)
    return path


def _in_place_of_key(mount: VolumeMount, is_directory: bool, done: Sequence[_Mounted]) -> str:
    """Makes room for a mount where a ConfigMap or Secret has a key. Returns the key's link if that will do.

    The link leads to a directory that the next update removes, and with it every mount there.
    """
    above = next((each for each in reversed(done) if mount.target.startswith(f"{each.mount.target}/")), None)
    if above is None or above.mount.kind not in _WRITTEN_BY_AGENT or not above.takes_mount_points:
        return ""
    name, _, rest = mount.target.removeprefix(f"{above.mount.target}/").partition("/")
    link = f"{above.opened}/{name}"
    if name.startswith("..") or not os.path.islink(link):
        return ""
    if not rest and not is_directory:
        return f"{above.path}/{name}"
    with above.writable():
        os.unlink(link)
        os.mkdir(link)
    return ""


def _check_target(path: str, mount: VolumeMount) -> None:
    """Refuses places where a volume would decide what is mounted next, or keep the node's root mounted."""
    is_in_proc = f"{path}/".startswith("/proc/") and path.removeprefix("/proc/") not in _IN_PROC
    is_proc_of_node = mount.in_image and mount.kind == "node" and mount.source == path == "/proc"
    if path == "/" or (is_in_proc and not is_proc_of_node):
        raise PermissionError(errno.EPERM, f"a volume cannot be mounted at {path}: change its mountPath")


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
        source = f"{opened}/{name}"
        target = f"{at.rstrip('/')}/{name}"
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
