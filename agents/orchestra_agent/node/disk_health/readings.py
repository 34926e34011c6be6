"""Reads the state of block devices and file systems. A parameter `root` is "", except in tests.

Source: the kernel's Documentation/admin-guide/iostats.rst, and fs/ext4/super.c for ext4's options.
"""

import contextlib
import errno
import os
import re
from functools import lru_cache
from typing import Final, NamedTuple

from orchestra_agent.runtime.spawner.linux import mountinfo

# Newer kernels show these options, instead of "ro", when ext4 has stopped writing after an error.
_EXT4_STOPPED: Final = frozenset(("emergency_ro", "shutdown"))
# CP_ERROR_FLAG: f2fs has stopped writing checkpoints.
_F2FS_STOPPED: Final = 0x8
_READ_BYTES_MAX: Final = 1 << 16


class DiskCounters(NamedTuple):
    """A block device's I/O statistics."""

    # Changes whenever a request of any kind completes, even in part.
    progress: int
    in_flight: int
    # The completed writes, and their total duration including the time in the queue.
    writes: int
    write_ms: int


class Disk(NamedTuple):
    """A whole block device, by its kernel name, such as sda or dm-0."""

    name: str
    # All devices on which this one is stacked.
    lower: tuple[str, ...] = ()


class FileSystem(NamedTuple):
    """The state of a mounted file system."""

    # Its st_dev.
    number: int
    # Its block device or ZFS pool. It is "" for one without either, and after the device has disappeared.
    name: str = ""
    disks: tuple[Disk, ...] = ()
    is_read_only: bool = False
    # The kernel has stopped all writes after an error.
    is_stopped: bool = False
    # ZFS blocks all I/O, because the pool has lost too many devices.
    is_suspended: bool = False
    # Includes errors from before the boot.
    errors: int = 0
    mount_point: str = ""


def _read(path: str) -> str:
    """Returns a file of /sys or /proc, or "" if this kernel, device or user has none."""
    try:
        fd = os.open(path, os.O_RDONLY)
        try:
            return os.read(fd, _READ_BYTES_MAX).decode()
        finally:
            os.close(fd)
    except OSError:
        return ""


def _names(folder: str) -> list[str]:
    try:
        return sorted(os.listdir(folder))
    except (FileNotFoundError, PermissionError):
        return []


def parse_counters(stat: str) -> DiskCounters | None:
    """Parses a device's file `stat`. Returns None if it is empty."""
    fields = [int(word) for word in stat.split()]
    if not fields:
        return None
    # Requests and sectors of reads, writes and discards, and then flushes. Old kernels lack the last three.
    progress = sum(fields[index] for index in (0, 2, 4, 6, 11, 13, 15) if index < len(fields))
    return DiskCounters(progress, in_flight=fields[8], writes=fields[4], write_ms=fields[7])


def read_counters(name: str) -> DiskCounters | None:
    """Returns None if there is no such device. It never waits for the device."""
    return parse_counters(_read(f"/sys/class/block/{name}/stat"))


def counts_flushes(kernel_release: str) -> bool:
    """Whether `in_flight` includes a request that waits for a cache flush, or in the queue behind one."""
    return [int(each) for each in re.findall(r"\d+", kernel_release)[:2]] >= [6, 16]


def is_any_task_in_iowait() -> bool:
    """Whether a task of the machine is waiting for some block device."""
    return "\nprocs_blocked 0\n" not in _read("/proc/stat")


def read_first_block(name: str) -> None:
    """Reads from a device, bypassing the page cache. It may block forever. Raises: OSError."""
    import mmap

    fd = os.open(f"/dev/{name}", os.O_RDONLY | os.O_DIRECT)
    try:
        with mmap.mmap(-1, mmap.PAGESIZE) as aligned:
            os.readv(fd, [aligned])
    finally:
        os.close(fd)


def write_through(folder: str) -> None:
    """Sets a folder's times, and waits for the disk. It may block forever. Raises: OSError."""
    fd = os.open(folder, os.O_RDONLY)
    try:
        os.utime(fd)
        os.fsync(fd)
    finally:
        os.close(fd)


def wait_until_unlocked(folder: str) -> None:
    """Blocks while the folder is locked, as by a mkdir(2) on a slow disk, but not for a freeze."""
    with contextlib.suppress(OSError), os.scandir(folder) as entries:
        next(entries, None)


def device_name(number: int, root: str = "") -> str:
    """Returns the kernel's name of a block device, or "" if it has none with this number."""
    try:
        return os.path.basename(os.readlink(f"{root}/sys/dev/block/{os.major(number)}:{os.minor(number)}"))
    except (FileNotFoundError, PermissionError):
        return ""


def disks_of(name: str, root: str = "") -> tuple[Disk, ...]:
    """Returns the disks that a block device depends on, lowest first.

    A partition stands for its whole disk, because another partition's load may starve it. An md array is
    left to its members, whose counters do not depend on the RAID level and the kernel's version.
    """
    devices = f"{root}/sys/class/block"
    if os.path.exists(f"{devices}/{name}/partition"):
        name = os.readlink(f"{devices}/{name}").split("/")[-2]
    lower = tuple(disk for each in _names(f"{devices}/{name}/slaves") for disk in disks_of(each, root))
    if name.startswith("md"):
        return lower
    return (*lower, Disk(name, tuple(each.name for each in lower)))


def on_block_device(number: int, name: str, root: str = "") -> FileSystem:
    """Returns the state of a file system that has a single device."""
    ext4_options = _read(f"{root}/proc/fs/ext4/{name}/options").split()
    f2fs_flags = int(_read(f"{root}/sys/fs/f2fs/{name}/stat/cp_status") or "0", 16)
    return FileSystem(
        number,
        name,
        disks_of(name, root),
        is_stopped=not _EXT4_STOPPED.isdisjoint(ext4_options) or bool(f2fs_flags & _F2FS_STOPPED),
        errors=int(_read(f"{root}/sys/fs/ext4/{name}/errors_count") or 0),
    )


def on_btrfs(number: int, name: str, root: str = "") -> FileSystem:
    """Returns the state of the Btrfs file system that has the device `name`."""
    for uuid in _names(f"{root}/sys/fs/btrfs"):
        folder = f"{root}/sys/fs/btrfs/{uuid}"
        members = _names(f"{folder}/devices")
        if name not in members:
            continue
        disks = tuple(disk for each in members for disk in disks_of(each, root))
        ids = _names(f"{folder}/devinfo")
        # Several devices can make up for the errors of one. If they cannot, Btrfs turns read-only.
        stats = _read(f"{folder}/devinfo/{ids[0]}/error_stats") if len(ids) == 1 else ""
        return FileSystem(number, name, disks, errors=sum(map(int, stats.split()[1::2])))
    return FileSystem(number, name)


def on_zfs(number: int, dataset: str, root: str = "") -> FileSystem:
    """Returns the state of a ZFS dataset's pool. Only `zpool` knows the pool's devices."""
    pool = dataset.partition("/")[0]
    state = _read(f"{root}/proc/spl/kstat/zfs/{pool}/state").strip()
    return FileSystem(number, pool, is_suspended=state == "SUSPENDED")


@lru_cache(maxsize=64)
def _type_and_source(folder: str, number: int) -> tuple[str, str]:
    """Searches the table of mounts, which may have thousands. `number` only invalidates the cache."""
    mount = mountinfo.mount_of(folder)
    return ("", "") if mount is None else (mount.type, mount.source)


def _identify(folder: str, number: int) -> FileSystem:
    if name := device_name(number):
        return on_block_device(number, name)
    type_, source = _type_and_source(folder, number)
    if type_ == "btrfs":
        return on_btrfs(number, os.path.basename(os.path.realpath(source)))
    return on_zfs(number, source) if type_ == "zfs" else FileSystem(number)


def _mount_point(folder: str) -> str:
    path = os.path.realpath(folder)
    while path != "/" and not os.path.ismount(path):
        path = os.path.dirname(path)
    return path


def read_file_system(folder: str, last: FileSystem | None) -> FileSystem | None:
    """Returns the state of a folder's file system, or None without such a folder. It may block forever."""
    try:
        found = _identify(folder, os.stat(folder).st_dev)
        if found.is_suspended:
            return found
        is_read_only = bool(os.statvfs(folder).f_flag & os.ST_RDONLY)
        return found._replace(is_read_only=is_read_only, mount_point=_mount_point(folder))
    except OSError as error:
        # XFS shows in no other way that it has shut down.
        if error.errno == errno.EIO:
            return (last or FileSystem(0))._replace(is_stopped=True)
        return None


def has_failed_since(before: FileSystem | None, now: FileSystem | None) -> bool:
    """Whether what was read between two readings of a folder's file system cannot be trusted."""
    if before is None or now is None:
        return True
    is_replaced = (before.number, before.name) != (now.number, now.name)
    has_stopped = now.is_stopped and not before.is_stopped
    # Btrfs on several devices shows a failure in no other way.
    has_turned_read_only = now.is_read_only and not before.is_read_only
    return is_replaced or has_stopped or has_turned_read_only or now.errors > before.errors
