"""Writes the output of the `orchestra` command to stdout, with clear errors if that fails.

A closed pipe raises BrokenPipeError on every platform. Other failures, like a full disk, raise
OrchestraError.
"""

import errno
import io
import os
import stat
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from typing import TextIO

from orchestra.base.errors import OrchestraError
from orchestra.base.system.portability import IS_WINDOWS


@contextmanager
def _translating_errors() -> Iterator[None]:
    try:
        yield
    except BrokenPipeError:
        raise
    except OSError as error:
        if IS_WINDOWS and error.errno == errno.EINVAL:
            # That is how Windows reports a pipe whose reader has exited.
            raise BrokenPipeError from error
        raise OrchestraError(f"cannot write to standard output: {error.strerror}") from error


def write_text(out: TextIO, text: str) -> None:
    """Writes text and flushes.

    Raises: BrokenPipeError if the pipe's reader has exited, OrchestraError for any other failure.
    """
    with _translating_errors():
        out.write(text)
        out.flush()


def make_private(out: TextIO) -> None:
    """Takes the group's and others' permissions off a regular file of the user. Call it before a credential.

    With sudo, the file belongs to the user who has typed the command.
    """
    if IS_WINDOWS:
        return
    try:
        status = os.fstat(out.fileno())
    except io.UnsupportedOperation:
        # The stream is in memory.
        return
    user = os.geteuid()
    is_own = status.st_uid == user or (user == 0 and str(status.st_uid) == os.environ.get("SUDO_UID"))
    if is_own and stat.S_ISREG(status.st_mode) and status.st_mode & 0o077:
        try:
            os.fchmod(out.fileno(), status.st_mode & 0o700)
        except OSError as error:
            # FAT has no permissions. The credential exists by now, and an error would lose it.
            print(f"Warning: other users may read the output file: {error.strerror}", file=sys.stderr)


def _write_all(file: io.RawIOBase, data: bytes) -> None:
    left = memoryview(data)
    while left:
        written = file.write(left)
        if written is None:
            # Another process that shares the pipe has made it non-blocking, as ssh and Node.js do.
            import select

            select.select([], [file], [])
        else:
            left = left[written:]


class ByteWriter:
    """Writes bytes to a text stream's binary buffer. A stream without one, as in tests, gets decoded text."""

    def __init__(self, stream: TextIO) -> None:
        self._stream = stream
        self._buffer = getattr(stream, "buffer", None)
        # A write to the file itself holds no lock, so the process can exit while a thread is blocked in one.
        file = getattr(self._buffer, "raw", self._buffer)
        self._file = file if isinstance(file, io.RawIOBase) else None

    @property
    def may_block(self) -> bool:
        return self._file is not None

    def write(self, data: bytes) -> None:
        """Writes and flushes. Raises: BrokenPipeError, OrchestraError."""
        with _translating_errors():
            if self._file is not None:
                self._stream.flush()
                _write_all(self._file, data)
            elif self._buffer is not None:
                self._stream.flush()
                self._buffer.write(data)
                self._buffer.flush()
            else:
                self._stream.write(data.decode("utf-8", "replace"))
