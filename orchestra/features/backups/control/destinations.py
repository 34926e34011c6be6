"""The destinations where backups are kept: a folder on this machine, or a folder in an S3-compatible store.

Although the methods are coroutines, they block on file I/O, so a master calls them only in a child process.
"""

import contextlib
import os
import shutil
import threading
from collections.abc import AsyncIterator, Iterable
from pathlib import Path
from typing import Protocol

from orchestra.aio.waiting import in_thread
from orchestra.base.errors import OrchestraError
from orchestra.features.backups.control.errors import DestinationUnavailable
from orchestra.features.backups.control.settings import Location
from orchestra.features.backups.restic import FILE_BYTES_MAX
from orchestra.store.persistence.disk import SystemDisk

_CHUNK_BYTES = 1 << 20


class BackupDestination(Protocol):
    """A collection of named files that holds backups.

    The backups' files are at its top. The methods from `folders` on are for the many small files of restic
    repositories, whose names are paths with slashes.
    """

    async def sizes(self) -> dict[str, int]:
        """Returns the size of each file by name, without the files in subfolders."""
        ...

    async def put(self, name: str, source: Path) -> bool:
        """Stores a file durably and atomically. Returns whether its checksum is confirmed."""
        ...

    async def get(self, name: str, target: Path) -> None: ...

    async def delete(self, name: str) -> None: ...

    async def folders(self, folder: str) -> list[str]:
        """Returns the names of a folder's subfolders. A missing folder has none."""
        ...

    async def sizes_below(self, folder: str) -> dict[str, int]:
        """Returns the size of each file at any depth in a folder, by its path relative to that folder."""
        ...

    async def size(self, name: str) -> int | None:
        """Returns the size of a file, or None if it does not exist."""
        ...

    async def read(self, name: str, offset: int = 0, length: int = 0) -> bytes | None:
        """Returns a part of a file, or None if it does not exist. A length of 0 means all up to the end."""
        ...

    async def write(self, name: str, content: bytes) -> bool:
        """Like `put`, from memory."""
        ...


class LocalFolder:
    """A BackupDestination that is a folder on this machine."""

    def __init__(self, path: Path) -> None:
        self._path = path
        # If it is set, nothing is written once this file is gone, as when the disk was unmounted.
        self.anchor = ""

    def path_of(self, name: str) -> Path:
        """Returns where a file is, to read it in place."""
        return self._path / name

    async def sizes(self) -> dict[str, int]:
        found = {}
        for path in self._path.iterdir():
            # Another process may delete the file after it was listed.
            with contextlib.suppress(FileNotFoundError):
                if path.is_file():
                    found[path.name] = path.stat().st_size
        return found

    async def put(self, name: str, source: Path) -> bool:
        """Copies a file into the folder under a temporary name, syncs it, and renames it."""
        # A master that was killed may have left partial files. Several clusters may share the folder, so
        # remove only this cluster's. `name` is orchestra-ID-TIMESTAMP, and each cluster has its own ID.
        for leftover in self._path.glob(f".{name.rpartition('-')[0]}-*.part"):
            leftover.unlink(missing_ok=True)
        with source.open("rb") as reader:
            self._store(name, iter(lambda: reader.read(_CHUNK_BYTES), b""))
        return False

    async def write(self, name: str, content: bytes) -> bool:
        """Stores a file, and creates its folders."""
        await in_thread(self._store, name, [content])
        return False

    def _store(self, name: str, chunks: Iterable[bytes]) -> None:
        if self.anchor and not (self._path / self.anchor).exists():
            raise DestinationUnavailable(f"{self._path} was unmounted or emptied during the backup")
        disk = SystemDisk()
        target = self._path / name
        # The name of a cluster's folder of restic repositories also begins with orchestra-ID-, so `put`
        # removes the leftovers of both.
        partial = self._path / f".{name.partition('/')[0]}.{threading.get_native_id()}.part"
        try:
            with contextlib.closing(disk.create(partial)) as writer:
                for chunk in chunks:
                    writer.write(chunk)
                writer.sync()
            disk.make_directory(target.parent)
            disk.rename(partial, target)
            disk.sync_directory(target.parent)
        finally:
            partial.unlink(missing_ok=True)

    async def get(self, name: str, target: Path) -> None:
        """Copies a file from the folder to `target`."""
        with (self._path / name).open("rb") as reader, target.open("wb") as writer:
            _drop_from_page_cache(reader.fileno())
            shutil.copyfileobj(reader, writer)

    async def delete(self, name: str) -> None:
        """Deletes a file, if it exists. A repository's last file takes the empty folders with it."""
        path = self._path / name
        path.unlink(missing_ok=True)
        if path.name == "config":
            for folder, _, _ in os.walk(path.parent, topdown=False):
                with contextlib.suppress(OSError):
                    os.rmdir(folder)

    async def folders(self, folder: str) -> list[str]:
        try:
            return sorted(path.name for path in (self._path / folder).iterdir() if path.is_dir())
        except FileNotFoundError:
            return []

    async def sizes_below(self, folder: str) -> dict[str, int]:
        def fail_unless_missing(error: OSError) -> None:
            # An incomplete list would look like lost files to restic.
            if not isinstance(error, FileNotFoundError):
                raise error

        top = self._path / folder
        found = {}
        for parent, _, names in os.walk(top, onerror=fail_unless_missing):
            for path in (Path(parent, name) for name in names):
                with contextlib.suppress(FileNotFoundError):
                    found[path.relative_to(top).as_posix()] = path.stat().st_size
        return found

    async def size(self, name: str) -> int | None:
        try:
            return (self._path / name).stat().st_size
        except FileNotFoundError:
            return None

    async def read(self, name: str, offset: int = 0, length: int = 0) -> bytes | None:
        return await in_thread(self._read, name, offset, length)

    def _read(self, name: str, offset: int, length: int) -> bytes | None:
        try:
            with (self._path / name).open("rb") as reader:
                size = os.fstat(reader.fileno()).st_size
                if not length:
                    _drop_from_page_cache(reader.fileno())
                reader.seek(min(offset, size))
                return reader.read(min(length or size, size, FILE_BYTES_MAX))
        except FileNotFoundError:
            return None


async def write_verified(destination: BackupDestination, name: str, content: bytes) -> int:
    """Stores a file, and reads it back unless its checksum is confirmed. Returns how many bytes were read."""
    if await destination.write(name, content):
        return 0
    if await destination.read(name) != content:
        await destination.delete(name)
        raise OrchestraError(f"{name} was damaged when it was read back, and is deleted")
    return len(content)


def _drop_from_page_cache(descriptor: int) -> None:
    """Makes the next read come from the disk, as verifying a backup requires."""
    if hasattr(os, "posix_fadvise"):
        os.posix_fadvise(descriptor, 0, 0, os.POSIX_FADV_DONTNEED)


@contextlib.asynccontextmanager
async def open_destination(location: Location, *, create: bool = False) -> AsyncIterator[BackupDestination]:
    """Opens the destination at a location. With `create`, a missing local folder is created.

    `location` is the path of a local folder, or the address of a folder in an S3 bucket.
    Raises: OrchestraError, also for an OSError in the body of the `async with` statement.
    """
    try:
        if isinstance(location, Path):
            if create and not location.exists():
                SystemDisk().make_directory(location)
            yield LocalFolder(location)
        else:
            from orchestra.features.backups.control.s3.bucket import open_bucket

            async with open_bucket(location) as bucket:
                yield bucket
    except OSError as error:
        raise OrchestraError(f"{error.filename or location}: {error.strerror or error}") from error
