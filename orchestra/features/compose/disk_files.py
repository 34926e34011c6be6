"""This machine's files, from which the conversion of a Compose project copies bind mounts and secrets.

The package `conversion` itself does no I/O.
"""

import os
from itertools import islice

from orchestra.base.system.portability import IS_LINUX
from orchestra.features.compose.conversion.target import FileInfo


class DiskFiles:
    """Implements the protocol `conversion.Files`."""

    def stat(self, path: str) -> FileInfo:
        found = os.stat(path)
        owner = (found.st_uid, found.st_gid) if IS_LINUX else None
        return FileInfo(found.st_mode, found.st_size, owner, has_permissions=os.name == "posix")

    def real_path(self, path: str) -> str:
        return os.path.realpath(path)

    def list_folder(self, path: str, count_max: int) -> list[str]:
        with os.scandir(path) as entries:
            return [entry.name for entry in islice(entries, count_max)]

    def read(self, path: str, bytes_max: int) -> bytes:
        with open(path, "rb") as file:
            return file.read(bytes_max)
