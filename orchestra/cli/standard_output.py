"""Writes the output of the `orchestra` command to stdout, with clear errors if that fails.

A closed pipe raises BrokenPipeError on every platform. Other failures, like a full disk, raise
OrchestraError.
"""

import errno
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


class ByteWriter:
    """Writes bytes to a text stream's binary buffer. A stream without one, as in tests, gets decoded text."""

    def __init__(self, stream: TextIO) -> None:
        self._stream = stream
        self._buffer = getattr(stream, "buffer", None)

    def write(self, data: bytes) -> None:
        """Writes and flushes. Raises: BrokenPipeError, OrchestraError."""
        with _translating_errors():
            if self._buffer is not None:
                self._stream.flush()
                self._buffer.write(data)
                self._buffer.flush()
            else:
                self._stream.write(data.decode("utf-8", "replace"))
