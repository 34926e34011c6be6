"""Where backups are kept. Files are read and written blocking: a master leaves that to a child process."""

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


class Place(Protocol):
    """Files by name."""

    async def sizes(self) -> dict[str, int]:
        """Of all files, without those of folders inside."""
        ...

    async def put(self, name: str, source: Path) -> None:
        """Stores a file durably, wholly or not at all."""
        ...

    async def get(self, name: str, target: Path) -> None: ...

    async def delete(self, name: str) -> None: ...


class Folder:
    """A Place on this machine."""

    def __init__(self, path: Path) -> None:
        self._path = path

    async def sizes(self) -> dict[str, int]:
        """See Place."""
        found = {}
        for path in self._path.iterdir():
            # A master may be deleting it.
            with contextlib.suppress(FileNotFoundError):
                if path.is_file():
                    found[path.name] = path.stat().st_size
        return found

    async def put(self, name: str, source: Path) -> None:
        """See Place."""
        # What a killed master has left of the same series.
        for left in self._path.glob(f".{name.rpartition('-')[0]}-*.part"):
            left.unlink(missing_ok=True)
        disk, partial = SystemDisk(), self._path / f".{name}.{os.getpid()}.part"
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
        """See Place."""
        with (self._path / name).open("rb") as reader, target.open("wb") as writer:
            # A trial is about what the disk holds, not the kernel's cache.
            if hasattr(os, "posix_fadvise"):
                os.posix_fadvise(reader.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
            shutil.copyfileobj(reader, writer)

    async def delete(self, name: str) -> None:
        """See Place."""
        (self._path / name).unlink(missing_ok=True)


@contextlib.asynccontextmanager
async def open_place(location: Location, *, create: bool = False) -> AsyncIterator[Place]:
    """create: makes a missing folder. Raises: OrchestraError, also for what fails in the place's methods."""
    try:
        if isinstance(location, Path):
            if create and not location.exists():
                SystemDisk().make_directory(location)
            yield Folder(location)
        else:
            from orchestra.master.backups.s3 import open_bucket

            async with open_bucket(location) as bucket:
                yield bucket
    except OSError as error:
        raise OrchestraError(f"{error.filename or location}: {error.strerror or error}") from error
