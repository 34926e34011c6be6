"""A `Disk` that never writes, for taking a backup from the data directory of a stopped master."""

import errno
import os
from pathlib import Path

from orchestra.base.system.portability import try_lock
from orchestra.store.persistence.disk import Lock, SystemDisk, WritableFile


class OverlayDisk(SystemDisk):
    """Reads the real files, but keeps all changes in memory.

    The store's start-up code writes to the data directory, for example to recover from a crash. With this
    disk, it works even on a read-only mount. Each changed file is held in memory completely.
    """

    def __init__(self) -> None:
        super().__init__()
        # The contents of the changed files. None marks a removed file.
        self._files: dict[Path, bytearray | None] = {}
        # The directories that exist only in memory.
        self._directories: set[Path] = set()

    def make_directory(self, path: Path) -> None:
        if not path.is_dir():
            self._directories.add(path)

    def names(self, path: Path) -> list[str]:
        names = set() if path in self._directories else set(super().names(path))
        for file, content in self._files.items():
            if file.parent != path:
                continue
            if content is None:
                names.discard(file.name)
            else:
                names.add(file.name)
        return sorted(names)

    def create(self, path: Path) -> WritableFile:
        content = self._files[path] = bytearray()
        return _FileInMemory(self, content, 0)

    def append(self, path: Path, offset: int) -> WritableFile:
        content = self._files.get(path)
        if content is None:
            content = self._files[path] = bytearray(self.read(path))
        return _FileInMemory(self, content, offset)

    def size(self, path: Path) -> int:
        if path in self._files:
            return len(self._content(path))
        return super().size(path)

    def read(self, path: Path, offset: int = 0, length: int = -1) -> bytes:
        if path in self._files:
            return bytes(self._content(path)[offset : None if length < 0 else offset + length])
        return super().read(path, offset, length)

    def rename(self, old: Path, new: Path) -> None:
        content = bytearray(self.read(old))
        self._files[old] = None
        self._files[new] = content

    def remove(self, path: Path) -> None:
        # Raises if the file does not exist.
        self.size(path)
        self._files[path] = None

    def sync_directory(self, path: Path) -> None:
        """Does nothing: changes are in memory."""

    def lock(self, path: Path) -> Lock | None:
        """Takes a shared lock on a file, or returns None if a running master has locked it.

        If the file does not exist, no master runs, and the returned lock does nothing.
        """
        try:
            descriptor = os.open(path, os.O_RDONLY)
        except FileNotFoundError:
            return _NoLock()
        try:
            if not try_lock(descriptor, shared=True):
                os.close(descriptor)
                return None
        except OSError:
            os.close(descriptor)
            raise
        return _SharedLock(descriptor)

    def _content(self, path: Path) -> bytearray:
        content = self._files[path]
        if content is None:
            raise FileNotFoundError(errno.ENOENT, "No such file or directory", str(path))
        return content


class _FileInMemory:
    def __init__(self, disk: OverlayDisk, content: bytearray, offset: int) -> None:
        self._disk = disk
        self._content = content
        self._offset = offset

    def write(self, data: bytes) -> None:
        self._disk.bytes_written += len(data)
        self.allocate(self._offset)
        self._content[self._offset : self._offset + len(data)] = data
        self._offset += len(data)

    def allocate(self, size: int) -> None:
        self._content.extend(bytes(max(size - len(self._content), 0)))

    def sync(self) -> None:
        """Does nothing: the content is in memory."""

    def truncate(self, size: int) -> None:
        del self._content[size:]
        self.allocate(size)
        self._offset = size

    def close(self) -> None:
        """Does nothing: the content stays in memory."""


class _NoLock:
    def release(self) -> None:
        """Does nothing."""


class _SharedLock:
    def __init__(self, descriptor: int) -> None:
        self._descriptor = descriptor

    def release(self) -> None:
        os.close(self._descriptor)
