"""Creates, checks, mounts and grows the ext4 file system of a mirrored volume, on the primary's DRBD device.

Everything that touches the file system blocks while DRBD is suspended. So these functions run in the
background, and never use it in the event loop. They raise VolumeFailure and OSError.
"""

import contextlib
import errno
import os
import re
import signal
from pathlib import Path
from typing import Final

from orchestra.aio.waiting import in_daemon_thread
from orchestra.base.log import get_logger
from orchestra.objects.volumes import DATA_FOLDER
from orchestra.objects.volumes.drbd import MOUNT_FOLDER
from orchestra.store.persistence.disk import SystemDisk
from orchestra_agent.features.drbd.programs import run
from orchestra_agent.node.tree_removal import mounts_below
from orchestra_agent.runtime.spawner.linux import mountinfo
from orchestra_agent.volumes.failures import VolumeFailure

log = get_logger("agent.mirrors")

# No blocks are reserved for root, and the inode tables and the journal are not zeroed: the image has only
# zeros. The usage type "default" gives a small volume the block size and layout with which it can grow large.
MKFS_OPTIONS: Final = ("-q", "-m0", "-Tdefault", "-Enodiscard,lazy_itable_init=1,lazy_journal_init=1")
MOUNT_OPTIONS: Final = "nodev,noinit_itable"
# The position and the value of the magic number in the superblock, which mkfs.ext4 writes last.
_MAGIC_OFFSET: Final = 1080
_MAGIC: Final = b"\x53\xef"
# The next field, s_state, without recorded errors. A journal that needs a replay does not change it.
_STATE_CLEAN: Final = b"\x01\x00"
_CHECK_OUTPUT_CHARS_MAX: Final = 300
# Two lines of a file in /proc/PID/fdinfo.
_DESCRIPTOR: Final = re.compile(rb"^flags:\s*(?P<flags>[0-7]+)\nmnt_id:\s*(?P<mount>\d+)", re.MULTILINE)


def is_mounted(point: Path) -> bool:
    """Whether something is mounted at `point`. This reads only the kernel's table of mounts."""
    return bool(mounts_below(point.parent.resolve()))


def _superblock_has(device: str, fields: bytes) -> bool:
    with open(device, "rb", buffering=0) as opened:
        return os.pread(opened.fileno(), len(fields), _MAGIC_OFFSET) == fields


async def has_errors(device: str) -> bool:
    """Whether the superblock records errors, or is itself damaged."""
    return not await in_daemon_thread(lambda: _superblock_has(device, _MAGIC + _STATE_CLEAN))


async def check(device: str) -> None:
    """Replays the journal. If errors are recorded, it checks everything and makes the safe repairs.

    An error may be recorded only in the journal, so this has to precede every mount, as under the kubelet.
    """
    try:
        await run("e2fsck", "-p", device)
    except VolumeFailure as error:
        output = str(error)[:_CHECK_OUTPUT_CHARS_MAX]
        if await has_errors(device):
            raise VolumeFailure(
                "the file system has errors that cannot be repaired automatically: restore a backup, or run "
                f"`e2fsck -fy {device}` on this node, which may discard damaged files ({output})"
            ) from error
        # e2fsck also exits with an error after a repair, and if it is too old for the file system.
        log.warning("a mirrored volume has no recorded errors after its check", device=device, output=output)


async def mount(device: str, point: Path, *, may_format: bool, needs_flushes: bool = True) -> None:
    """Mounts the file system. With `may_format`, it is first created if the device has none.

    `needs_flushes` may be False only if each completed write to the device is durable.
    """
    if may_format and not await in_daemon_thread(lambda: _superblock_has(device, _MAGIC)):
        await run("mkfs.ext4", *MKFS_OPTIONS, device)
    point.mkdir(0o700, exist_ok=True)
    options = MOUNT_OPTIONS if needs_flushes else f"{MOUNT_OPTIONS},nobarrier"
    await run("mount", "-t", "ext4", "-o", options, "--source", device, "--target", str(point))


async def unmount(point: Path) -> None:
    """Unmounts the file system, also in the mount namespaces of containers that see the node's files."""
    if is_mounted(point):
        await run("umount", "--lazy", str(point))
    # Removing a directory unmounts what other namespaces have mounted on it. Source: mount_namespaces(7).
    with contextlib.suppress(FileNotFoundError):
        await in_daemon_thread(point.rmdir)


async def grow(device: str) -> None:
    """Enlarges the mounted file system to the size of its device."""
    await run("resize2fs", device)


def link_data(home: Path) -> None:
    """Makes the home folder's entry `data` a symlink into the mounted file system, unless it exists."""
    if not os.path.lexists(home / DATA_FOLDER):
        (home / DATA_FOLDER).symlink_to(f"{MOUNT_FOLDER}/{DATA_FOLDER}")
        SystemDisk().sync_directory(home)


async def flush(point: Path) -> None:
    """Writes all cached data of the file system to both copies."""
    await run("sync", "--file-system", str(point))


async def kill_users(device: str) -> None:
    """Sends SIGKILL to each process that has a file of the device open or mapped, except the agent.

    A process that waits for a blocked write cannot exit yet. But once it has the signal, it never returns
    from that system call, and so cannot tell anybody that the write has succeeded.
    """
    number = os.stat(device).st_rdev
    # All threads of the shared pool may be waiting for the blocked file system.
    await in_daemon_thread(lambda: _kill_users(f"{os.major(number)}:{os.minor(number)}"))


def _kill_users(device_number: str) -> None:
    for pid in filter(str.isdigit, os.listdir("/proc")):
        # A process may exit at any time.
        with contextlib.suppress(ProcessLookupError, FileNotFoundError):
            if int(pid) != os.getpid() and _uses_device(Path("/proc", pid), device_number):
                os.kill(int(pid), signal.SIGKILL)


def _uses_device(process: Path, device_number: str) -> bool:
    """Whether a process has a file open or mapped on the device "MAJOR:MINOR".

    It reads only /proc. A call of stat on an open file could hang, for example on a dead NFS server.
    """
    major, minor = map(int, device_number.split(":"))
    if f" {major:02x}:{minor:02x} ".encode() in (process / "maps").read_bytes():
        return True
    try:
        mounts = mountinfo.read(str(process / "mountinfo"))
    except OSError as error:
        # A process that has exited has no mount namespace.
        if error.errno == errno.EINVAL:
            return False
        raise
    mount_ids = {each.id for each in mounts if each.device == device_number}
    if not mount_ids:
        return False
    for descriptor in (process / "fdinfo").iterdir():
        with contextlib.suppress(FileNotFoundError):
            found = _DESCRIPTOR.search(descriptor.read_bytes())
            # A descriptor with O_PATH can neither write nor sync. The container runtime holds such ones.
            if found and int(found["mount"]) in mount_ids and not int(found["flags"], 8) & os.O_PATH:
                return True
    return False
