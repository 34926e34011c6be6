"""The image registry that is built into each master.

It answers the HTTP requests below /v2, and runs two background tasks. Each blob and manifest ("piece") has a
record with its metadata in the store, while its content is a file on the masters' disks. One task fetches
from other masters each piece that is missing on this disk. The other collects garbage.
"""

import asyncio
import time
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Final

from orchestra.aio.backoff import Backoff
from orchestra.aio.loading import import_in_thread
from orchestra.aio.rpc.web import HttpRequest, HttpResponse
from orchestra.base.errors import ApiError, Unavailable
from orchestra.base.log import get_logger
from orchestra.features.registry.api.collector import collect
from orchestra.features.registry.api.disk import RegistryDisk
from orchestra.features.registry.api.pieces import RegistryMasters, ReplicatedPieces
from orchestra.features.registry.api.records import ImageRecords
from orchestra.features.registry.api.storage import RegistryStorage
from orchestra.features.registry.api.uploads import Uploads
from orchestra.images.records import PREFIX, record_of
from orchestra.security.access.filters.gate import Gate
from orchestra.store.kv.contract import Store, StoreUnavailable
from orchestra.store.mvcc.errors import Compacted
from orchestra.store.mvcc.keyindex import prefix_end
from orchestra.store.mvcc.model import KeyValue

if TYPE_CHECKING:
    from orchestra.features.registry.api.server import RegistryServer

log = get_logger("registry")

_CLEANUP_SECONDS: Final = 600
_RETRY_BACKOFF_MS: Final = (200, 60_000)


class RegistryService:
    """Holds the parts of a master's registry together, and runs its replication and garbage collection.

    `hosts` has this master's DNS names. To prevent DNS rebinding, the Host header of a plain HTTP request
    must be one of them, an IP address, `localhost` or the machine's host name. `unavailable_reason` returns
    why the master cannot serve now, or "".
    """

    def __init__(
        self,
        store: Store,
        gate: Gate,
        folder: Path,
        masters: RegistryMasters,
        hosts: Sequence[str],
        unavailable_reason: Callable[[], str] = lambda: "",
    ) -> None:
        self.unavailable_reason = unavailable_reason
        self.gate = gate
        self.hosts = hosts
        self.disk = RegistryDisk(folder)
        self.records = ImageRecords(store, gate.keys)
        self.pieces = ReplicatedPieces(self.disk, masters, gate.keys)
        self.uploads = Uploads(self.disk)
        self._server: RegistryServer | None = None
        self._is_closed = False

    async def answer(self, request: HttpRequest) -> HttpResponse | None:
        """Answers a request for a path below /v2. Returns None if the response has already been streamed."""
        if self._server is None:
            await import_in_thread("orchestra.features.registry.api.server")
            from orchestra.features.registry.api.server import RegistryServer

            storage = RegistryStorage(self.disk, self.records, self.pieces, self.uploads)
            # A concurrent request may have created the server during the import.
            self._server = self._server or RegistryServer(
                storage, self.gate, self.hosts, self.unavailable_reason
            )
        return await self._server.answer(request)

    async def close(self) -> None:
        """Ends the transfers between masters."""
        self._is_closed = True
        await self.pieces.close()

    async def replicate(self) -> None:
        """Watches the records, and fetches every missing piece.

        After a failure it checks all records again.
        """
        backoff = Backoff(*_RETRY_BACKOFF_MS)
        store = self.records.store.unguarded
        while True:
            try:
                revision = await self.records.revision()
                if await self._fetch([kv async for kv in self.records.scan(PREFIX, revision)]):
                    backoff.reset()
                    with store.watch(PREFIX, prefix_end(PREFIX), start_revision=revision + 1) as watch:
                        async for batch in watch:
                            # The event of a deletion has an empty value.
                            if not await self._fetch(each.kv for each in batch.events if each.kv.value):
                                break
            except asyncio.CancelledError:
                # `close` has cancelled the fetch that this task was waiting for, which is not a failure.
                if self._is_closed:
                    return
                raise
            except (ApiError, Compacted, StoreUnavailable) as error:
                log.debug("cannot follow the images", why=error)
                backoff.reset()
            await asyncio.sleep(backoff.next_ms() / 1000)

    async def _fetch(self, kvs: Iterable[KeyValue]) -> bool:
        """Fetches the pieces of these records, and returns whether all are on this disk afterwards."""
        missing = 0
        why = ""
        for kv in kvs:
            try:
                await self.pieces.ensure_local(record_of(kv))
            except (Unavailable, OSError) as error:
                missing += 1
                why = str(error)
        if missing:
            log.warning("this master lacks pieces of images", pieces=missing, why=why)
        return not missing

    async def clean_up(self) -> None:
        """Periodically ends idle uploads, and runs the garbage collector."""
        await asyncio.to_thread(self.disk.drop_old_drafts)
        while True:
            await asyncio.sleep(_CLEANUP_SECONDS)
            try:
                await self.uploads.expire(time.monotonic())
                await collect(self.records, self.pieces, int(time.time()))
            except (ApiError, OSError) as error:
                log.warning("cannot collect unused images", why=error)
