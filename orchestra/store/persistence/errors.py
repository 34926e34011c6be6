"""Errors of the data directory and the disk of a master.

Code that raises one should name the file in the message, and say what the operator can do.
"""

from pathlib import Path

from orchestra.base.errors import OrchestraError


class StorageError(OrchestraError):
    """The data directory cannot be used."""


class DirectoryInUse(StorageError):
    """Another process uses the data directory."""


class WrongIdentity(StorageError):
    """A file belongs to another Raft member or another cluster, or is in another version's format."""


class Damaged(StorageError):
    """Durable data on disk differs from what was written."""

    def __init__(self, path: Path, offset: int, problem: str, remedy: str) -> None:
        super().__init__(f"{path}: damaged at offset {offset}: {problem}. {remedy}")
        self.path = path
        self.offset = offset


class DiskFailed(StorageError):
    """A write or a sync has failed. What is on disk is unknown until a restart reads it."""


class DiskFull(StorageError):
    """There is no space for the write. Nothing of it was kept; it may be retried."""


class DataArchiveDamaged(StorageError):
    """The data archive of a backup file is corrupt."""
