"""Files that have been read, to be put into a ConfigMap or a Secret."""

from collections.abc import Sequence
from typing import Final, NamedTuple

from orchestra.features.compose.conversion.target import FileInfo

# The default mode of a secret or a config.
READABLE: Final = 0o444


class CopiedFile(NamedTuple):
    # Relative to the copied folder, or the file's own name.
    path: str
    content: bytes
    # The permission bits.
    mode: int
    # As in FileInfo.
    owner: tuple[int, int] | None = None


class Content(NamedTuple):
    """A file, or all files below a folder."""

    files: Sequence[CopiedFile]
    is_folder: bool = False
    # Of that file or folder, if it is on a disk.
    info: FileInfo | None = None
    # Whether the permissions on the disk keep some user from reading some of it.
    is_private: bool = False
