"""Creates files without replacing any, and without following a symbolic link."""

import contextlib
import os
from typing import Final

# On Linux, a folder need not be readable.
_TRAVERSING: Final = getattr(os, "O_PATH", os.O_RDONLY)


def create_if_missing(path: str, content: bytes, mode: int, owner: tuple[int, int]) -> bool:
    """Returns whether it has created the file, with any missing folders. Raises: OSError.

    `path` must be absolute, and have no symbolic link above the file. Only root sets the `owner`.
    """
    *folders, name = path.strip("/").split("/")
    with contextlib.ExitStack() as stack:
        parent = os.open("/", os.O_RDONLY)
        stack.callback(os.close, parent)
        for folder in folders:
            is_new = False
            with contextlib.suppress(FileExistsError):
                os.mkdir(folder, 0o755, dir_fd=parent)
                is_new = True
            parent = os.open(folder, _TRAVERSING | os.O_DIRECTORY | os.O_NOFOLLOW, dir_fd=parent)
            stack.callback(os.close, parent)
            if is_new and not os.geteuid():
                os.chown(".", *owner, dir_fd=parent)
        try:
            descriptor = os.open(name, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600, dir_fd=parent)
        except FileExistsError:
            return False
        try:
            with open(descriptor, "wb") as file:
                file.write(content)
                file.flush()
                if not os.geteuid():
                    os.fchown(descriptor, *owner)
                os.fchmod(descriptor, mode & 0o777)
                os.fsync(descriptor)
        except OSError:
            # A part of the file would keep the next attempt from writing it.
            os.unlink(name, dir_fd=parent)
            raise
    return True
