"""Populates an empty volume with the files that a container's image has at its mount path, as Docker does.

This runs between fork and exec, when `/` is the container's root and no volume is mounted yet. So the image's
symlinks cannot lead to the node's files. Running containers may change the volume at any time, so its entries
are reached only through directory descriptors, and no symlink in it is followed.

The copy is made in the directory _COPYING inside the volume. Renaming that to _COPIED commits it, and then
its entries move up into the volume. So after a crash, the next container starts again or finishes the move,
and no program ever starts on half a copy. flock(2) on the volume keeps two containers from working at once.

Source: moby's populateVolume and copyExistingContents.
"""

from __future__ import annotations

import contextlib
import errno
import fcntl
import os
import stat
import time
from collections.abc import Iterator

from orchestra_agent.runtime.spawner.filesystem.image_rootfs import copy_data
from orchestra_agent.runtime.spawner.filesystem.volume_sources import resolved_in_image
from orchestra_agent.runtime.spawner.linux import syscalls

_COPYING = ".orchestra-copying"
_COPIED = ".orchestra-copied"
# mkfs creates this directory, so a volume with nothing else counts as empty.
_LOST_AND_FOUND = "lost+found"
_KERNEL_DIRECTORIES = ("/proc/", "/sys/", "/dev/")
_LOCK_RETRY_S = 0.05
_DIRECTORY = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW


def populate(mount_fd: int, target: str, root_id: int) -> None:
    """Copies the image's directory `target` into a volume, if that is empty. Raises: OSError.

    `mount_fd` is a detached bind mount of the volume. `root_id` is the node's uid for the container's root.
    """
    source = resolved_in_image(target)
    if source == "/" or f"{source}/".startswith(_KERNEL_DIRECTORIES) or not os.path.isdir(source):
        return
    if not stat.S_ISDIR(os.fstat(mount_fd).st_mode) or os.fstatvfs(mount_fd).f_flag & os.ST_RDONLY:
        return
    try:
        with _opened(".", _DIRECTORY, mount_fd) as volume:
            # Waiting in flock(2) could take forever: a program such as a database may lock its directory.
            while _has_work(volume):
                try:
                    fcntl.flock(volume, fcntl.LOCK_EX | fcntl.LOCK_NB)
                except BlockingIOError:
                    time.sleep(_LOCK_RETRY_S)
                else:
                    _populate_locked(source, volume, root_id)
                    return
    except OSError as error:
        why = f"{error.strerror}: {error.filename}" if error.filename else error.strerror
        raise OSError(error.errno, f"cannot copy the image's {target} into its volume: {why}") from None


@contextlib.contextmanager
def _opened(name: str, flags: int, directory: int | None = None) -> Iterator[int]:
    fd = os.open(name, flags | os.O_CLOEXEC, 0o600, dir_fd=directory)
    try:
        yield fd
    finally:
        os.close(fd)


def _entries(directory: int) -> set[str]:
    return set(os.listdir(directory)) - {_LOST_AND_FOUND}


def _has_work(volume: int) -> bool:
    """Whether the volume is empty, or has an unfinished copy."""
    entries = _entries(volume)
    return not entries or _COPYING in entries or _COPIED in entries


def _populate_locked(source: str, volume: int, root_id: int) -> None:
    if _COPYING in _entries(volume):
        _remove(_COPYING, volume)
    if _COPIED in _entries(volume) and not stat.S_ISDIR(os.lstat(_COPIED, dir_fd=volume).st_mode):
        # A container has created this, and it must not keep others from starting.
        _remove(_COPIED, volume)
    if not _entries(volume):
        os.mkdir(_COPYING, 0o700, dir_fd=volume)
        try:
            with _opened(_COPYING, _DIRECTORY, volume) as copy:
                _copy_entries(source, copy, path=_COPYING, volume=volume, first_paths={})
        except OSError:
            # The disk may be full, and the next attempt may never come.
            _remove(_COPYING, volume)
            raise
        if os.listdir(source):
            syscalls.sync_file_system(volume)
        os.rename(_COPYING, _COPIED, src_dir_fd=volume, dst_dir_fd=volume)
    if _COPIED not in _entries(volume):
        return
    with _opened(_COPIED, _DIRECTORY, volume) as copy:
        for name in set(os.listdir(copy)) - set(os.listdir(volume)):
            os.rename(name, name, src_dir_fd=copy, dst_dir_fd=volume)
    # Docker populates a volume when it creates the container, which is before any container of a Compose
    # project runs. So if another container has given the empty volume an owner, that owner has to stay.
    if os.fstat(volume).st_uid == root_id:
        _copy_attributes(source, f"/proc/self/fd/{volume}", os.lstat(source))
    _remove(_COPIED, volume)
    os.fsync(volume)


def _copy_entries(
    source: str, target: int, *, path: str, volume: int, first_paths: dict[tuple[int, int], str]
) -> None:
    """Copies the contents of the image's directory `source` into the open directory `target`.

    `path` is that of `target` in the volume. `first_paths` has the path of the first copy of each file with
    several names, by (device, inode), so that hard links stay hard links.
    """
    for name in os.listdir(source):
        original = f"{source}/{name}"
        status = os.lstat(original)
        if stat.S_ISREG(status.st_mode) and status.st_nlink > 1:
            first = first_paths.setdefault((status.st_dev, status.st_ino), f"{path}/{name}")
            if first != f"{path}/{name}":
                # A symlink that was planted in `first` does no harm: link(2) never leaves the mount.
                os.link(first, name, src_dir_fd=volume, dst_dir_fd=target, follow_symlinks=False)
                continue
        if stat.S_ISDIR(status.st_mode):
            os.mkdir(name, 0o700, dir_fd=target)
            with _opened(name, _DIRECTORY, target) as below:
                _copy_entries(original, below, path=f"{path}/{name}", volume=volume, first_paths=first_paths)
        elif stat.S_ISREG(status.st_mode):
            with (
                _opened(original, os.O_RDONLY | os.O_NOFOLLOW) as old,
                _opened(name, os.O_WRONLY | os.O_CREAT | os.O_EXCL, target) as new,
            ):
                copy_data(old, new)
                os.ftruncate(new, status.st_size)
        elif stat.S_ISLNK(status.st_mode):
            os.symlink(os.readlink(original), name, dir_fd=target)
        elif stat.S_ISFIFO(status.st_mode):
            os.mkfifo(name, 0o600, dir_fd=target)
        else:
            # A socket is useless without its server, and a device file could give another pod a device.
            continue
        with _opened(name, os.O_PATH | os.O_NOFOLLOW, target) as copy:
            _copy_attributes(original, f"/proc/self/fd/{copy}", status)


def _copy_attributes(source: str, opened: str, status: os.stat_result) -> None:
    """Copies the owner, mode, extended attributes and times. `opened` is /proc/self/fd/N of the copy."""
    # EINVAL means that the user namespace of a rootless agent has no such owner.
    with _ignoring(errno.EINVAL):
        os.chown(opened, status.st_uid, status.st_gid)
    if not stat.S_ISLNK(status.st_mode):
        # chown(2) clears the set-uid bit and file capabilities, so it has to come first.
        os.chmod(opened, stat.S_IMODE(status.st_mode))
        # Not every file system has extended attributes, and only the node's root may set some of them.
        with _ignoring(errno.ENOTSUP):
            for name in os.listxattr(source, follow_symlinks=False):
                with _ignoring(errno.ENOTSUP, errno.EPERM, errno.EINVAL):
                    os.setxattr(opened, name, os.getxattr(source, name, follow_symlinks=False))
    os.utime(opened, ns=(status.st_atime_ns, status.st_mtime_ns))


@contextlib.contextmanager
def _ignoring(*numbers: int) -> Iterator[None]:
    try:
        yield
    except OSError as error:
        if error.errno not in numbers:
            raise


def _remove(name: str, directory: int) -> None:
    """Removes a file or a directory tree in an open directory."""
    if not stat.S_ISDIR(os.lstat(name, dir_fd=directory).st_mode):
        os.unlink(name, dir_fd=directory)
        return
    with _opened(name, _DIRECTORY, directory) as below:
        for each in os.listdir(below):
            _remove(each, below)
    os.rmdir(name, dir_fd=directory)
