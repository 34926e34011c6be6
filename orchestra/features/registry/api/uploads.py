"""Tracks the registry's unfinished blob uploads.

An upload is known only to the master that began it, and is lost when that master stops.
"""

import contextlib
import time
from collections.abc import AsyncIterator
from dataclasses import dataclass
from typing import Final

from orchestra.base.errors import TooManyRequests
from orchestra.features.registry.api.disk import PartialFile, RegistryDisk
from orchestra.features.registry.api.errors import RegistryApiError

UPLOADS_MAX: Final = 1024
IDLE_SECONDS_MAX: Final = 600


@dataclass(slots=True)
class _Upload:
    repository: str
    draft: PartialFile
    # The end of its last request, by time.monotonic().
    used_at: float
    is_busy: bool = False


class Uploads:
    """The open uploads of one master. An upload's id is the name of its draft's file."""

    def __init__(self, disk: RegistryDisk) -> None:
        self._disk = disk
        self._open: dict[str, _Upload] = {}

    async def begin(self, repository: str) -> str:
        """Opens an upload, and returns its id. Raises: TooManyRequests, OSError."""
        if len(self._open) >= UPLOADS_MAX:
            raise TooManyRequests(f"{UPLOADS_MAX} uploads are open: try again in some minutes")
        draft = await self._disk.run(self._disk.draft)
        self._open[draft.path.name] = _Upload(repository, draft, time.monotonic())
        return draft.path.name

    @contextlib.asynccontextmanager
    async def use(self, repository: str, id_: str) -> AsyncIterator[PartialFile]:
        """Locks an upload for one request, and yields its draft. A disk error ends the upload.

        Raises: RegistryApiError if the upload is unknown or in use.
        """
        upload = self._open.get(id_)
        if upload is None or upload.repository != repository:
            raise RegistryApiError(
                404, "BLOB_UPLOAD_UNKNOWN", "the upload has ended, or is another master's: push again"
            )
        if upload.is_busy:
            raise RegistryApiError(
                409, "BLOB_UPLOAD_INVALID", "another request writes to this upload: wait for it"
            )
        upload.is_busy = True
        try:
            yield upload.draft
        except OSError:
            await self.end(id_)
            raise
        finally:
            upload.is_busy = False
            upload.used_at = time.monotonic()

    async def end(self, id_: str) -> None:
        """Forgets a completed or abandoned upload, and deletes its temporary file if that still exists."""
        if (upload := self._open.pop(id_, None)) is not None:
            await self._disk.run(upload.draft.discard)

    async def expire(self, now: float) -> None:
        """Ends the uploads that have been idle for too long. `now` is a time of time.monotonic()."""
        for id_, upload in tuple(self._open.items()):
            if not upload.is_busy and now - upload.used_at > IDLE_SECONDS_MAX:
                await self.end(id_)
