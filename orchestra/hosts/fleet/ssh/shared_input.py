"""Gives the scripts on many hosts the same input, which can be read only once and may never end."""

import asyncio
import tempfile
from collections.abc import AsyncIterator
from typing import IO, Final

from orchestra.base.errors import OrchestraError

CHUNK_BYTES: Final = 256 << 10
# More input than this is kept in a temporary file.
_MEMORY_BYTES_MAX: Final = 32 << 20


class SharedInput:
    """Reads `source` only as far as the fastest host has come, and keeps it for the others.

    A source that can seek is given as a file, from its current position on, and needs no copy.
    """

    def __init__(self, source: AsyncIterator[bytes] | IO[bytes]) -> None:
        self._unread: AsyncIterator[bytes] | None = None
        self._file: IO[bytes]
        if isinstance(source, AsyncIterator):
            self._unread = source
            self._file = tempfile.SpooledTemporaryFile(_MEMORY_BYTES_MAX)  # noqa: SIM115 - `close` does it
        else:
            self._file = source
        self._start = self._file.tell()
        # Stays set after a failure, so that no host takes that for the end of the input.
        self._reading: asyncio.Task[None] | None = None

    def close(self) -> None:
        if self._reading is not None:
            self._reading.cancel()
        self._file.close()

    async def chunks(self) -> AsyncIterator[bytes]:
        """Yields the whole input. Raises: OrchestraError."""
        offset = self._start
        try:
            while True:
                self._file.seek(offset)
                if chunk := self._file.read(CHUNK_BYTES):
                    offset += len(chunk)
                    yield chunk
                elif self._unread is None:
                    return
                else:
                    self._reading = self._reading or asyncio.create_task(self._read_more(self._unread))
                    # A host whose script has ended stops waiting, but the others need this read.
                    await asyncio.shield(self._reading)
        except OSError as error:
            raise OrchestraError(f"its input is incomplete: {error.strerror}") from error

    async def _read_more(self, source: AsyncIterator[bytes]) -> None:
        if chunk := await anext(source, b""):
            self._file.seek(0, 2)
            self._file.write(chunk)
            self._file.flush()
        else:
            self._unread = None
        self._reading = None
