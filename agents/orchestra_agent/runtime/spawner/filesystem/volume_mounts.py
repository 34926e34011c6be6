"""Mounts volumes in a container's root filesystem, between fork and exec, in its own mount namespace.

It runs after `pivot_root(".", ".")`. Paths already resolve in the container's root then. But that call leaves
the old root (the node's files) mounted on top of `/`, and the caller unmounts it only afterwards.

A missing mount point is created in the enclosing volume, if one is mounted above that path, or else in the
container's writable layer. In a container without an image, the directory that needs the new mount point may
be read-only. It is then "mirrored": covered with a writable tmpfs, into which its entries are bind-mounted
(symlinks are copied).
"""

import contextlib
import errno
import os
import stat
from collections.abc import Iterator, Sequence

from orchestra_agent.runtime.spawner.filesystem import image_volumes
from orchestra_agent.runtime.spawner.filesystem.volume_sources import MountSpec
from orchestra_agent.runtime.spawner.linux import syscalls
from orchestra_agent.runtime.spawner.linux.descriptors import close_all
from orchestra_agent.runtime.spawner.linux.syscalls import MS_NODEV, MS_NOSUID, MS_RDONLY, MS_REC

# The most entries that a mirrored directory may have, because each of them takes a mount.
_ENTRIES_MAX = 2048
# The files in /proc that a volume may cover, as lxcfs does. Source: runc's checkProcMount.
_COVERABLE_PROC_FILES = (
    "cpuinfo", "diskstats", "loadavg", "meminfo", "slabinfo", "stat", "swaps", "uptime",
    "sys/crypto/fips_enabled", "sys/kernel/ns_last_pid",
)  # fmt: skip
# A container's default mount at one of these paths is unmounted before a volume takes that path, so that
# /proc/mounts does not list both.
_DEFAULT_MOUNTS = ("/dev", "/dev/mqueue", "/dev/pts", "/dev/shm", "/sys", "/sys/fs/cgroup")
# Values of MountSpec.kind.
_WRITTEN_BY_AGENT = ("files", "secrets", "token")
_IN_MEMORY = ("memory", "secrets", "token")


class _MountedVolume:
    """A volume that has been mounted."""

    def __init__(self, fd: int, mount: MountSpec, path: str) -> None:
        self.fd = fd
        self.mount = mount
        # Its mount point, with symlinks resolved.
        self.path = path
        # A path that leads to this mount even if the container's symlinks change.
        self.opened = f"/proc/self/fd/{fd}"

    def contains(self, path: str) -> bool:
        """Whether a path without symlinks is this volume or lies in it."""
        return f"{path}/".startswith(f"{self.path}/")

    @property
    def allows_mount_points(self) -> bool:
        """Whether this volume is read-only, but may be made writable briefly to create a mount point.

        That is allowed for the pod's temporary volumes, such as an emptyDir or a whole ConfigMap, and for a
        volume at /dev if the container has an image.
        """
        mount = self.mount
        is_written_by_agent = mount.kind in _WRITTEN_BY_AGENT and mount.source == mount.volume
        return mount.read_only and (
            is_written_by_agent
            or mount.kind in ("disk", "memory")
            or (mount.in_image and self.path == "/dev")
        )

    @contextlib.contextmanager
    def writable(self) -> Iterator[None]:
        """Makes the mount writable inside `with`. The container's program does not run yet."""
        syscalls.change_mount(self.opened, clear=MS_RDONLY)
        yield
        syscalls.change_mount(self.opened, add=MS_RDONLY)


def mount_all(sources: Sequence[tuple[int, MountSpec]]) -> None:
    """Mounts volumes in this process's root, and closes their descriptors. Raises: OSError.

    `sources` has a detached bind mount (open_tree(2)) of each mount's source, in the order of mounting.
    """
    wanted = []
    for fd, mount in sources:
        if mount.kind == image_volumes.KIND:
            # The result is -1 if the volume has to be skipped.
            fd = image_volumes.fill(fd, mount)
        if fd >= 0:
            wanted.append((fd, mount))
    mounted_so_far: list[_MountedVolume] = []
    for fd, mount in wanted:
        if path := _prepare_mount_point(mount, stat.S_ISDIR(os.fstat(fd).st_mode), mounted_so_far):
            if (
                mount.in_image
                and path in _DEFAULT_MOUNTS
                and not any(each.contains(path) for each in mounted_so_far)
            ):
                # There may be no mount to replace, for example on a node without cgroups.
                with contextlib.suppress(OSError):
                    syscalls.unmount(path)
            folder, name = os.path.split(path)
            with _opened(folder) as parent:
                # A symlink in the last component is not followed here.
                syscalls.attach_mount(fd, f"{parent}/{name}")
            mounted_so_far.append(_MountedVolume(fd, mount, path))
            _set_options(mounted_so_far[-1])
    close_all({fd for fd, _ in (*sources, *wanted)})


def _set_options(mounted: _MountedVolume) -> None:
    mount = mounted.mount
    opened = mounted.opened
    if mount.is_bidirectional:
        propagation = syscalls.MS_SHARED
    else:
        propagation = syscalls.MS_SLAVE if mount.follows_host else syscalls.MS_PRIVATE
    syscalls.mount("", opened, "", propagation | MS_REC)
    # Clear nosuid and nodev on volumes in a tmpfs, to match Kubernetes, which sets neither on them.
    clear = MS_NOSUID | MS_NODEV if mount.in_image and mount.kind in _IN_MEMORY else 0
    add = MS_RDONLY if mount.read_only and not mount.is_recursive else 0
    if add or clear:
        syscalls.change_mount(opened, add=add, clear=clear)
    if flags := mount.flags | (MS_RDONLY if mount.read_only and mount.is_recursive else 0):
        syscalls.restrict_mounts(opened, mounted.path, flags)


def _prepare_mount_point(
    mount: MountSpec, is_directory: bool, mounted_so_far: Sequence[_MountedVolume]
) -> str:
    """Finds or creates a mount point. Returns its path without symlinks, or "" to skip the mount."""
    if link := _handle_mount_at_config_key(mount, is_directory, mounted_so_far):
        return link
    # This follows symlinks within the container's root.
    path = os.path.realpath(mount.target)
    _check_target(path, mount)
    enclosing = next(
        (each for each in reversed(mounted_so_far) if each.contains(os.path.dirname(path))), None
    )
    if os.path.exists(path):
        if os.path.isdir(path) != is_directory:
            wanted, found = ("directory", "file") if is_directory else ("file", "directory")
            raise NotADirectoryError(
                errno.ENOTDIR, f"a {wanted} cannot be mounted at {mount.target}, which is a {found}"
            )
        # The enclosing persistent volume may hold the program's data at the path of an image's VOLUME. Skip
        # the mount if it would hide those files.
        is_persistent = (
            enclosing is not None
            and enclosing.mount.kind in ("node", "remote")
            and not enclosing.mount.read_only
        )
        has_data = mount.kind == image_volumes.KIND and is_persistent and is_directory and os.listdir(path)
        return "" if has_data else path
    # This raises an error that names the component of the path that is a file, if there is one.
    _existing_parent(path)
    if enclosing is not None and enclosing.allows_mount_points:
        with enclosing.writable():
            _make(path, is_directory)
    elif enclosing is not None and mount.in_image:
        try:
            _make(path, is_directory)
        except OSError as error:
            if error.errno != errno.EROFS:
                raise
            if mount.kind in ("token", image_volumes.KIND):
                # The pod's manifest has not asked for these mounts, so they are skipped.
                return ""
            raise OSError(
                errno.EROFS,
                f"cannot make the mount point {mount.target}: the volume at {enclosing.mount.target} is a "
                f"read-only file system. Create {path.removeprefix(enclosing.path)[1:]} in that volume",
            ) from None
    else:
        _make_mount_point(path, is_directory)
    return path


def _handle_mount_at_config_key(
    mount: MountSpec, is_directory: bool, mounted_so_far: Sequence[_MountedVolume]
) -> str:
    """Handles a mount whose target is at or below a key's file in a ConfigMap or Secret volume.

    As in Kubernetes, that file is a symlink into the directory `..data`, which each update of the volume
    replaces. A mount that followed the symlink would be lost at the next update. So:

    - For a file that is mounted at the key, this returns the symlink's own path, to use as the mount point.
    - For a directory at the key, or any mount below the key, it replaces the symlink with an empty directory,
      and returns "".

    It also returns "" for all other mounts. The caller then finds or creates the mount point as usual.
    """
    enclosing = next(
        (each for each in reversed(mounted_so_far) if mount.target.startswith(f"{each.mount.target}/")), None
    )
    if (
        enclosing is None
        or enclosing.mount.kind not in _WRITTEN_BY_AGENT
        or not enclosing.allows_mount_points
    ):
        return ""
    name, _, rest = mount.target.removeprefix(f"{enclosing.mount.target}/").partition("/")
    link = f"{enclosing.opened}/{name}"
    if name.startswith("..") or not os.path.islink(link):
        return ""
    if not rest and not is_directory:
        return f"{enclosing.path}/{name}"
    with enclosing.writable():
        os.unlink(link)
        os.mkdir(link)
    return ""


def _check_target(path: str, mount: MountSpec) -> None:
    """Refuses a mount at `/`, and most mounts at or below /proc.

    After the volumes are mounted, the topmost mount at `/` is unmounted, to remove the old root that
    pivot_root has left there. A volume at `/` would be unmounted instead, and the node's files would stay.

    A volume in /proc could fake the /proc/self/fd links through which later volumes are mounted. A container
    with an image may still mount the node's real /proc there, as a hostPath.
    """
    is_in_proc = f"{path}/".startswith("/proc/") and path.removeprefix("/proc/") not in _COVERABLE_PROC_FILES
    is_host_path_of_proc = mount.in_image and mount.kind == "node" and mount.source == path == "/proc"
    if path == "/" or (is_in_proc and not is_host_path_of_proc):
        raise PermissionError(errno.EPERM, f"a volume cannot be mounted at {path}: change its mountPath")


@contextlib.contextmanager
def _opened(path: str, *, make: bool = False) -> Iterator[str]:
    """Opens a path that has no symlinks, and yields a /proc/self/fd path for it. Raises: OSError.

    With `make`, it creates missing directories. Symlinks are refused because another container of the pod
    may create one in a shared volume at any time, to redirect a mount into the old root (the node's files).
    Source: CVE-2021-30465.
    """
    fd = os.open("/", os.O_PATH | os.O_CLOEXEC)
    try:
        for name in filter(None, path.split("/")):
            if make:
                with contextlib.suppress(FileExistsError):
                    os.mkdir(name, dir_fd=fd)
            parent_fd = fd
            fd = os.open(name, os.O_PATH | os.O_NOFOLLOW | os.O_CLOEXEC, dir_fd=parent_fd)
            os.close(parent_fd)
            if name == ".." or stat.S_ISLNK(os.fstat(fd).st_mode):
                raise OSError(errno.ELOOP, f"{path} has changed while a volume was mounted there")
        yield f"/proc/self/fd/{fd}"
    finally:
        os.close(fd)


def make_working_directory(path: str, user: int | None, group: int | None) -> None:
    """Creates a missing workingDir, as container engines do, and gives it to the container's user.

    Raises: OSError.
    """
    if os.path.lexists(path):
        return
    created = os.path.realpath(path)
    existing = _existing_parent(created)
    _make_mount_point(created, is_directory=True)
    while user is not None and created != existing:
        with contextlib.suppress(OSError):
            # A user namespace may have no such owner.
            os.chown(created, user, -1 if group is None else group)
        created = os.path.dirname(created)


def _existing_parent(target: str) -> str:
    """Returns the nearest existing directory above a missing path, or "" if the path itself exists."""
    if os.path.exists(target):
        return ""
    parent = os.path.dirname(target)
    while not os.path.isdir(parent):
        if os.path.lexists(parent):
            raise NotADirectoryError(errno.ENOTDIR, f"{target}: {parent} is not a directory")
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


def mirror_read_only(directory: str, mount_point: str) -> None:
    """Mirrors a directory with read-only entries. Raises: OSError.

    The result serves as a container's root where overlayfs cannot be used.
    """
    mirror(directory, mount_point)
    syscalls.mount_read_only(mount_point)
    # Make the tmpfs itself writable again. The bind mounts in it stay read-only.
    syscalls.mount(
        "", mount_point, "", syscalls.MS_BIND | syscalls.MS_REMOUNT | syscalls.MS_NOSUID | syscalls.MS_NODEV
    )


def mirror(directory: str, mount_point: str) -> None:
    """Mounts a small tmpfs at `mount_point` that shows each entry of `directory`. Raises: OSError."""
    with _opened(os.path.realpath(directory)) as opened:
        _mirror(opened, directory, mount_point)


def _mirror(opened: str, directory: str, mount_point: str) -> None:
    names = os.listdir(opened)
    if len(names) > _ENTRIES_MAX:
        raise OSError(
            errno.E2BIG,
            f"{directory} has {len(names)} entries, too many to add a mount point: make it on the node",
        )
    mode = stat.S_IMODE(os.stat(opened).st_mode)
    flags = syscalls.MS_NOSUID | syscalls.MS_NODEV
    syscalls.mount("orchestra", mount_point, "tmpfs", flags, f"mode={mode:o},size=16m")
    for name in names:
        source = f"{opened}/{name}"
        target = f"{mount_point.rstrip('/')}/{name}"
        try:
            status = os.lstat(source)
        except OSError:
            continue
        if stat.S_ISLNK(status.st_mode):
            os.symlink(os.readlink(source), target)
            continue
        if stat.S_ISDIR(status.st_mode):
            os.mkdir(target)
        else:
            os.close(os.open(target, os.O_CREAT | os.O_WRONLY | os.O_CLOEXEC, 0o600))
        syscalls.mount(source, target, "", syscalls.MS_BIND | syscalls.MS_REC)
