"""Enforces the capacity of a local PersistentVolume with a project quota on its directory.

That works on XFS and ext4, if they are mounted with `prjquota`. Each volume has one project id for its files.

Source: quotactl(2), ioctl_xfs_fsgetxattr(2).
"""

import ctypes
import errno
import fcntl
import os
import stat
import struct
import zlib
from pathlib import Path

from orchestra_agent.runtime.spawner.linux.syscalls import is_host_root
from orchestra_agent.volumes.failures import VolumeFailure
from orchestra_agent.volumes.files.walk import walk

# quotactl_fd has this number on x86-64 and aarch64, since Linux 5.14.
_QUOTACTL_FD = 443
# The commands Q_XGETQSTAT, Q_GETQUOTA and Q_SETQUOTA.
_GET_STATE = 0x5805
_GET_QUOTA = 0x800007
_SET_QUOTA = 0x800008
# The quota type: by project, as opposed to by user or by group.
_PRJQUOTA = 2
# struct fs_quota_stat, of which only the flags matter, and its flag FS_QUOTA_PDQ_ENFD.
_STATE = struct.Struct("2xH124x")
_PROJECTS_ENFORCED = 0x20
# struct if_dqblk: the hard and soft limit in blocks, the used bytes, the hard and soft limit of inodes, the
# used inodes, two grace times, and a mask of the valid fields.
_QUOTA = struct.Struct("8QI4x")
_BLOCK_BYTES = 1024
# QIF_BLIMITS in that mask: only the limits of blocks are set.
_BLOCK_LIMITS = 1
# struct fsxattr: the flags, two fields that stay unchanged, the project id, and the rest.
_ATTRIBUTES = struct.Struct("I8sI12s")
# With this flag, new files in a directory get the directory's project id.
_FS_XFLAG_PROJINHERIT = 0x200
# The ioctls FS_IOC_FSGETXATTR and FS_IOC_FSSETXATTR.
_GET_ATTRIBUTES = 0x801C581F
_SET_ATTRIBUTES = 0x401C5820
_NO_QUOTAS = (errno.ENOSYS, errno.ESRCH, errno.EINVAL, errno.EPERM, errno.EOPNOTSUPP)
# The first project id that is used here. It is far above the ids that administrators choose.
_FIRST_PROJECT = 1 << 30
# How many ids are tried in search of an unused one.
_TRIES_MAX = 1000


def limit_folder(folder: Path, size: int) -> bool:
    """Limits a folder to `size` bytes, and returns whether it could.

    It returns False if the file system or the kernel has no project quotas, or this process may not set them.
    Raises: OSError, VolumeFailure.
    """
    # Root in a user namespace may not set quotas.
    if not is_host_root():
        return False
    fd = os.open(folder, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        if not _enforces_projects(fd):
            return False
        _, _, project, _ = _attributes(fd)
        if project < _FIRST_PROJECT:
            project = _unused_project(fd, zlib.crc32(os.fsencode(folder)))
            # A moved or restored volume has files already. `walk` goes bottom up, so `folder` itself gets the
            # id last. That way, the next call repeats an interrupted walk.
            for path, found in walk(folder):
                _set_project(path, project, _FS_XFLAG_PROJINHERIT if stat.S_ISDIR(found.st_mode) else 0)
        blocks = -(-size // _BLOCK_BYTES)
        _quotactl(fd, _SET_QUOTA, project, _QUOTA.pack(blocks, blocks, 0, 0, 0, 0, 0, 0, _BLOCK_LIMITS))
        return True
    finally:
        os.close(fd)


def _quotactl(fd: int, command: int, project: int, data: bytes) -> bytes:
    buffer = ctypes.create_string_buffer(data, len(data))
    numbers = map(ctypes.c_long, (_QUOTACTL_FD, fd, command << 8 | _PRJQUOTA, project))
    if ctypes.CDLL(None, use_errno=True).syscall(*numbers, buffer) < 0:
        raise OSError(ctypes.get_errno(), f"project quota: {os.strerror(ctypes.get_errno())}")
    return buffer.raw


def _enforces_projects(fd: int) -> bool:
    try:
        return bool(_STATE.unpack(_quotactl(fd, _GET_STATE, 0, bytes(_STATE.size)))[0] & _PROJECTS_ENFORCED)
    except OSError as error:
        if error.errno in _NO_QUOTAS:
            return False
        raise


def _unused_project(fd: int, start: int) -> int:
    """Returns a project id that no file has. The search begins at a position that `start` determines."""
    for step in range(_TRIES_MAX):
        project = _FIRST_PROJECT + (start + step) % _FIRST_PROJECT
        try:
            # Field 5 is the number of used inodes.
            files = _QUOTA.unpack(_quotactl(fd, _GET_QUOTA, project, bytes(_QUOTA.size)))[5]
        except FileNotFoundError:
            # XFS answers ENOENT for a project that it has never seen.
            return project
        if not files:
            # A deleted volume may have left a limit on this id. Clear it, since the files that are about to
            # get the id may exceed it.
            _quotactl(fd, _SET_QUOTA, project, _QUOTA.pack(0, 0, 0, 0, 0, 0, 0, 0, _BLOCK_LIMITS))
            return project
    raise VolumeFailure("the file system has no unused project for a quota")


def _attributes(fd: int) -> tuple[int, bytes, int, bytes]:
    return _ATTRIBUTES.unpack(fcntl.ioctl(fd, _GET_ATTRIBUTES, bytes(_ATTRIBUTES.size)))


def _set_project(path: str, project: int, flag: int) -> None:
    fd = os.open(path, os.O_RDONLY | os.O_NONBLOCK | os.O_CLOEXEC)
    try:
        flags, others, _, rest = _attributes(fd)
        fcntl.ioctl(fd, _SET_ATTRIBUTES, _ATTRIBUTES.pack(flags | flag, others, project, rest))
    finally:
        os.close(fd)
