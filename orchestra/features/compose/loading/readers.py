"""The file systems from which a Compose project is loaded: the disk, or texts in memory.

A master loads pasted text with a `MemoryReader`, so that the text cannot name the master's own files.
"""

import errno
import os
import stat
import sys
from collections.abc import Mapping
from typing import Protocol

# The file name that stands for standard input.
STANDARD_INPUT = "-"


class Reader(Protocol):
    """Supplies files by their absolute paths."""

    # An absolute path. If it does not begin with "/", all paths follow the rules of Windows.
    working_directory: str

    def is_file(self, path: str) -> bool:
        """Whether the path exists and is not a directory."""

    def is_public(self, path: str) -> bool:
        """Whether a file that has been read is known to be world-readable."""

    def read(self, path: str, bytes_max: int) -> bytes:
        """Returns at most `bytes_max` bytes of a file, or of STANDARD_INPUT. Raises OSError."""


class DiskReader:
    """Reads this machine's files. `standard_input` is for a caller that has already consumed that stream."""

    def __init__(self, working_directory: str | None = None, standard_input: bytes | None = None) -> None:
        self.working_directory = os.path.abspath(working_directory or os.curdir)
        self._standard_input = standard_input

    def is_file(self, path: str) -> bool:
        # A named pipe counts, because password managers supply `.env` as one.
        return os.path.exists(path) and not os.path.isdir(path)

    def is_public(self, path: str) -> bool:
        return os.name == "posix" and bool(os.stat(path).st_mode & stat.S_IROTH)

    def read(self, path: str, bytes_max: int) -> bytes:
        if path == STANDARD_INPUT:
            if self._standard_input is None:
                self._standard_input = sys.stdin.buffer.read(bytes_max)
            return self._standard_input[:bytes_max]
        if "\0" in path:
            raise OSError(errno.EINVAL, "The path contains a NUL character")
        with open(path, "rb") as file:
            return file.read(bytes_max)


class MemoryReader:
    """Has only the given files. Their names are relative to the working directory, such as `.env`."""

    def __init__(self, files: Mapping[str, bytes], working_directory: str = "/project") -> None:
        self.working_directory = working_directory
        separator = "/" if working_directory.startswith("/") else "\\"
        prefix = working_directory.rstrip(separator) + separator
        self._files = {prefix + name: data for name, data in files.items()}

    def is_file(self, path: str) -> bool:
        return path in self._files

    def is_public(self, path: str) -> bool:
        return False

    def read(self, path: str, bytes_max: int) -> bytes:
        if path not in self._files:
            raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT))
        return self._files[path][:bytes_max]
