"""Downloads a blob into the cache once, while any number of readers follow the growing file."""

import asyncio
from collections.abc import AsyncGenerator
from contextlib import aclosing

from orchestra.aio.waiting import in_thread
from orchestra.base.errors import OrchestraError
from orchestra.images.cache.disk import CHUNK_BYTES, CacheFolder, PartialFile
from orchestra.images.oci.digests import Digester
from orchestra.images.oci.errors import FormatError
from orchestra.images.oci.manifests import Descriptor


class Download:
    """One download. It goes at the registry's pace, however slow its readers are, and outlives them."""

    def __init__(self, folder: CacheFolder, blob: Descriptor) -> None:
        self._folder = folder
        self._blob = blob
        self._file: PartialFile | None = None
        # The file is closed when `run` and all readers have ended.
        self._users = 1
        # How many bytes readers may have. The last byte is held back until the digest is verified.
        self._readable_bytes = 0
        self._has_ended = False
        self._error: OrchestraError | None = None
        self._progress = asyncio.Event()

    async def run(self, chunks: AsyncGenerator[bytes, None]) -> None:
        """Stores the blob. The registry's errors are raised in the readers, and the disk's are logged."""
        try:
            async with aclosing(chunks):
                await self._store(chunks)
        except OSError as error:
            self._folder.warn(error)
        except OrchestraError as error:
            self._error = error
        except asyncio.CancelledError:
            self._error = OrchestraError("the image cache is closing")
            raise
        finally:
            self._has_ended = True
            self._wake_readers()
            self._release()

    async def follow(self, offset: int) -> AsyncGenerator[bytes, None]:
        """Yields the bytes from `offset` on as they arrive. It ends early if the disk has failed.

        The first read must begin before `run` has ended. Raises: OrchestraError, OSError.
        """
        self._users += 1
        try:
            while True:
                if self._file is not None and offset < self._readable_bytes:
                    size = min(CHUNK_BYTES, self._readable_bytes - offset)
                    yield await in_thread(self._file.read, offset, size)
                    offset += size
                elif self._error is not None:
                    raise self._error
                elif self._has_ended:
                    return
                else:
                    await self._progress.wait()
        finally:
            self._release()

    async def _store(self, chunks: AsyncGenerator[bytes, None]) -> None:
        blob = self._blob
        digester = Digester(like=blob.digest)

        def begin() -> PartialFile:
            # Assigned in the thread, so that the file is closed even if this task is cancelled meanwhile.
            self._file = self._folder.begin(blob.size)
            return self._file

        def append(chunk: bytes) -> None:
            file.append(chunk)
            digester.update(chunk)

        file = await in_thread(begin)
        async for chunk in chunks:
            await in_thread(append, chunk)
            self._readable_bytes = min(self._readable_bytes + len(chunk), blob.size - 1)
            self._wake_readers()
        if digester.digest() != blob.digest:
            raise FormatError(f"the registry's blob does not match its digest {blob.digest}")
        await in_thread(self._folder.commit_blob, file, blob.digest)
        self._readable_bytes = blob.size

    def _wake_readers(self) -> None:
        self._progress.set()
        self._progress = asyncio.Event()

    def _release(self) -> None:
        self._users -= 1
        if not self._users and self._file is not None:
            self._file.close()
            self._file = None
