"""The destinations where backups are kept: a folder on this machine, or a folder in an S3-compatible store.

Both scheduled backups of the cluster's state and manual ones (`orchestra snapshot`) use them. Although the
methods are coroutines, they block on file I/O, so a master (control plane server) calls them only in a child
process, `worker.py`.
"""

import contextlib
import os
import shutil
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Protocol

from orchestra.base.errors import OrchestraError
from orchestra.master.backups.settings import Location
from orchestra.store.persistence.disk import SystemDisk

_CHUNK_BYTES = 1 << 20


class BackupDestination(Protocol):
    """A flat collection of named files that holds backups."""

    async def sizes(self) -> dict[str, int]:
        """Returns the size of each file by name, without the files in subfolders."""
        ...

    async def put(self, name: str, source: Path) -> None:
        """Stores a file durably and atomically."""
        ...

    async def get(self, name: str, target: Path) -> None: ...

    async def delete(self, name: str) -> None: ...


class LocalFolder:
    """A BackupDestination that is a folder on this machine."""

    def __init__(self, path: Path) -> None:
        self._path = path

    async def sizes(self) -> dict[str, int]:
        """Returns the size of each file in the folder, by name."""
        found = {}
        for path in self._path.iterdir():
            # Another process may delete the file after it was listed.
            with contextlib.suppress(FileNotFoundError):
                if path.is_file():
                    found[path.name] = path.stat().st_size
        return found

    async def put(self, name: str, source: Path) -> None:
        """Copies a file into the folder under a temporary name, syncs it, and renames it."""
        # A master that was killed may have left partial files. Several clusters may share the folder, so
        # remove only this cluster's. `name` is orchestra-ID-TIMESTAMP, and each cluster has its own ID.
        for leftover in self._path.glob(f".{name.rpartition('-')[0]}-*.part"):
            leftover.unlink(missing_ok=True)
        # `SystemDisk` wraps the operating system's file calls. Its `sync` methods flush to the disk.
        disk = SystemDisk()
        partial = self._path / f".{name}.{os.getpid()}.part"
        try:
            with source.open("rb") as reader, contextlib.closing(disk.create(partial)) as writer:
                while chunk := reader.read(_CHUNK_BYTES):
                    writer.write(chunk)
                writer.sync()
            disk.rename(partial, self._path / name)
            disk.sync_directory(self._path)
        finally:
            partial.unlink(missing_ok=True)

    async def get(self, name: str, target: Path) -> None:
        """Copies a file from the folder to `target`."""
        with (self._path / name).open("rb") as reader, target.open("wb") as writer:
            # Verifying a backup has to read what is on the disk, not what is in the page cache.
            if hasattr(os, "posix_fadvise"):
                os.posix_fadvise(reader.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
            shutil.copyfileobj(reader, writer)

    async def delete(self, name: str) -> None:
        """Deletes a file, if it exists."""
        (self._path / name).unlink(missing_ok=True)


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
            from orchestra.master.backups.s3 import open_bucket

            async with open_bucket(location) as bucket:
                yield bucket
    except OSError as error:
        raise OrchestraError(f"{error.filename or location}: {error.strerror or error}") from error
