"""Keeps two restores of a master from writing to one volume, whatever names their commands have for it."""

import contextlib
import fcntl
import hashlib
from collections.abc import Iterator, Mapping
from pathlib import Path

from orchestra.base.errors import OrchestraError
from orchestra.features.backups.control.restoring.history import SourceName


@contextlib.contextmanager
def locked(file: Path, titles: Mapping[SourceName, str]) -> Iterator[None]:
    """Locks one byte of the file for each source, against other processes. Raises: OrchestraError."""
    with file.open("ab") as lock:
        for name, title in sorted(titles.items()):
            offset = int.from_bytes(hashlib.sha256("/".join(name).encode()).digest()[:7])
            try:
                fcntl.lockf(lock, fcntl.LOCK_EX | fcntl.LOCK_NB, 1, offset)
            except (BlockingIOError, PermissionError):
                raise OrchestraError(
                    f"a restore of {title} in namespace {name.namespace} is running: wait until it has ended"
                ) from None
        yield
