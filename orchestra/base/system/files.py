"""Resolves the path of a file that is replaced by renaming a new one into place."""

import os
import stat
from pathlib import Path

from orchestra.base.errors import OrchestraError


def file_to_replace(path: Path) -> Path:
    """Resolves symbolic links: renaming onto a link would replace the link and not its file.

    Raises: OrchestraError for a device, a pipe or a socket, which the rename would delete.
    """
    real = Path(os.path.realpath(path))
    try:
        mode = real.stat().st_mode
    except OSError:
        # It does not exist yet, or cannot be accessed; then writing it fails with the reason.
        return real
    if not stat.S_ISREG(mode) and not stat.S_ISDIR(mode):
        raise OrchestraError(f"{path}: is {kind_of_file(mode)}, not a file, and is not overwritten")
    return real


def kind_of_file(mode: int) -> str:
    """The type of a file, for error messages."""
    if stat.S_ISCHR(mode) or stat.S_ISBLK(mode):
        return "a device"
    if stat.S_ISFIFO(mode):
        return "a pipe"
    if stat.S_ISSOCK(mode):
        return "a socket"
    if stat.S_ISLNK(mode):
        return "a link"
    return "a directory" if stat.S_ISDIR(mode) else "a file"
