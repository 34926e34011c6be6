"""Writes text and bytes to standard output, with clear errors for a full disk or a closed pipe."""

import errno
from collections.abc import Iterator
from contextlib import contextmanager
from typing import TextIO

from orchestra.base.errors import OrchestraError
from orchestra.base.system.portability import IS_WINDOWS


@contextmanager
def _telling() -> Iterator[None]:
    try:
        yield
    except BrokenPipeError:
        raise
    except OSError as error:
        if IS_WINDOWS and error.errno == errno.EINVAL:
            # That is how Windows reports a pipe whose reader has gone.
            raise BrokenPipeError from error
        raise OrchestraError(f"cannot write to standard output: {error.strerror}") from error


def put(out: TextIO, text: str) -> None:
    """Writes text and flushes.

    Raises: BrokenPipeError if the reader has gone, OrchestraError for any other failure.
    """
    with _telling():
        out.write(text)
        out.flush()


class Sink:
    """Writes bytes to a stream; as text if it has no binary buffer, as in tests."""

    def __init__(self, stream: TextIO) -> None:
        self._stream = stream
        self._buffer = getattr(stream, "buffer", None)

    def write(self, data: bytes) -> None:
        """Writes and flushes. Raises: as put()."""
        with _telling():
            if self._buffer is not None:
                self._stream.flush()
                self._buffer.write(data)
                self._buffer.flush()
            else:
                self._stream.write(data.decode("utf-8", "replace"))
