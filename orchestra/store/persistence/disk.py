"""`Disk`, the file operations for the Raft log and snapshots, and its real implementation.

`Disk` is a Protocol, so that tests can substitute one that simulates crashes and failures. All operations
block, so asynchronous callers run them in a thread. They raise OSError.
"""

import errno
import os
from pathlib import Path
from typing import Protocol

from orchestra.base.system import portability

# The errno values that mean that a disk, a quota or a limit on a file's size is exhausted.
NO_SPACE_ERRNOS = frozenset((errno.ENOSPC, errno.EDQUOT, errno.EFBIG))


class WritableFile(Protocol):
    """A file that is open for sequential writing."""

    def write(self, data: bytes) -> None:
        """Appends all of the data. After an error, any part of it may have been written."""
        ...

    def allocate(self, size: int) -> None:
        """Extends the file with zeros to this size. The write position does not change."""
        ...

    def sync(self) -> None:
        """Returns once all written data is durable."""
        ...

    def truncate(self, size: int) -> None:
        """Truncates the file, and moves the write position to its new end."""
        ...

    def close(self) -> None:
        """Closes the file without syncing it."""
        ...


class Lock(Protocol):
    """A held file lock. It is also released when the process exits."""

    def release(self) -> None:
        """Releases the lock."""
        ...


class Disk(Protocol):
    """A file system."""

    @property
    def bytes_written(self) -> int:
        """Bytes written through this object."""
        ...

    def make_directory(self, path: Path) -> None:
        """Creates a directory and its parents, durably."""
        ...

    def names(self, path: Path) -> list[str]:
        """The names of a directory's entries, sorted."""
        ...

    def create(self, path: Path) -> WritableFile:
        """Creates or truncates a file. Its name is durable after `sync_directory`."""
        ...

    def append(self, path: Path, offset: int) -> WritableFile:
        """Opens an existing file to write from `offset` on, overwriting any data that is there."""
        ...

    def size(self, path: Path) -> int:
        """The size of a file in bytes."""
        ...

    def read(self, path: Path, offset: int = 0, length: int = -1) -> bytes:
        """Reads a file from `offset` on, at most `length` bytes (-1: to the end)."""
        ...

    def rename(self, old: Path, new: Path) -> None:
        """Renames a file. An existing file with the new name is replaced."""
        ...

    def remove(self, path: Path) -> None:
        """Removes a file."""
        ...

    def sync_directory(self, path: Path) -> None:
        """Returns once creations, renames and removals in a directory are durable."""
        ...

    def lock(self, path: Path) -> Lock | None:
        """Locks a file, and writes this process's id to it. Returns None if another process has the lock."""
        ...


class SystemDisk:
    """The `Disk` of the operating system's file systems."""

    def __init__(self) -> None:
        self.bytes_written = 0

    def make_directory(self, path: Path) -> None:
        if not path.is_dir():
            if path.parent != path:
                self.make_directory(path.parent)
            path.mkdir(exist_ok=True)
            self.sync_directory(path.parent)

    def names(self, path: Path) -> list[str]:
        return sorted(os.listdir(path))

    def create(self, path: Path) -> WritableFile:
        return _SystemFile(
            self, os.open(path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC | portability.O_BINARY, 0o600)
        )

    def append(self, path: Path, offset: int) -> WritableFile:
        descriptor = os.open(path, os.O_WRONLY | portability.O_BINARY)
        os.lseek(descriptor, offset, os.SEEK_SET)
        return _SystemFile(self, descriptor)

    def size(self, path: Path) -> int:
        return os.stat(path).st_size

    def read(self, path: Path, offset: int = 0, length: int = -1) -> bytes:
        with open(path, "rb") as file:
            file.seek(offset)
            return file.read(length)

    def rename(self, old: Path, new: Path) -> None:
        os.replace(old, new)

    def remove(self, path: Path) -> None:
        os.unlink(path)

    def sync_directory(self, path: Path) -> None:
        portability.sync_directory(path)

    def lock(self, path: Path) -> Lock | None:
        descriptor = os.open(path, os.O_RDWR | os.O_CREAT, 0o600)
        try:
            if not portability.try_lock(descriptor):
                os.close(descriptor)
                return None
        except OSError:
            os.close(descriptor)
            raise
        os.ftruncate(descriptor, 0)
        os.write(descriptor, b"%d\n" % os.getpid())
        return _SystemLock(descriptor)


class _SystemFile:
    def __init__(self, disk: SystemDisk, descriptor: int) -> None:
        self._disk = disk
        self._descriptor = descriptor

    def write(self, data: bytes) -> None:
        written = os.write(self._descriptor, data)
        self._disk.bytes_written += written
        while written < len(data):
            more = os.write(self._descriptor, memoryview(data)[written:])
            self._disk.bytes_written += more
            written += more

    def sync(self) -> None:
        portability.sync_data(self._descriptor)

    def allocate(self, size: int) -> None:
        if hasattr(os, "posix_fallocate"):
            os.posix_fallocate(self._descriptor, 0, size)
        elif os.fstat(self._descriptor).st_size < size:
            os.ftruncate(self._descriptor, size)

    def truncate(self, size: int) -> None:
        os.ftruncate(self._descriptor, size)
        os.lseek(self._descriptor, size, os.SEEK_SET)

    def close(self) -> None:
        os.close(self._descriptor)


class _SystemLock:
    def __init__(self, descriptor: int) -> None:
        self._descriptor = descriptor

    def release(self) -> None:
        os.close(self._descriptor)


def replace_file(disk: Disk, path: Path, data: bytes, *, sync_directory: bool = True) -> None:
    """Writes a file atomically and durably: after a crash it has either the old content or the new.

    A caller that replaces several files may pass `sync_directory=False`, and sync their directory at the end.
    """
    unfinished = path.with_name(path.name + ".tmp")
    file = disk.create(unfinished)
    try:
        file.write(data)
        file.sync()
    finally:
        file.close()
    disk.rename(unfinished, path)
    if sync_directory:
        disk.sync_directory(path.parent)
