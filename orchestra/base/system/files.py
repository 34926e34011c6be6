"""Checks the destination of an atomic write, which renames a temporary file over an existing file."""

import os
import stat
from pathlib import Path

from orchestra.base.errors import OrchestraError


def file_to_replace(path: Path) -> Path:
    """Returns `path` with symbolic links resolved, since a rename would replace a link and not its target.

    Raises: OrchestraError for a device, a pipe or a socket, which the rename would delete.
    """
    real = Path(os.path.realpath(path))
    try:
        mode = real.stat().st_mode
    except OSError:
        # The file does not exist yet, or is inaccessible. In the second case the caller's write reports the
        # error.
        return real
    if not stat.S_ISREG(mode) and not stat.S_ISDIR(mode):
        raise OrchestraError(f"{path}: is {kind_of_file(mode)}, not a file, and is not overwritten")
    return real


def kind_of_file(mode: int) -> str:
    """Describes the file type in a `st_mode`, for error messages."""
    if stat.S_ISCHR(mode) or stat.S_ISBLK(mode):
        return "a device"
    if stat.S_ISFIFO(mode):
        return "a pipe"
    if stat.S_ISSOCK(mode):
        return "a socket"
    if stat.S_ISLNK(mode):
        return "a link"
    return "a directory" if stat.S_ISDIR(mode) else "a file"
