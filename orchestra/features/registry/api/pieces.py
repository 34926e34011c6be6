"""Replicates the built-in image registry's contents between the disks of the masters.

A push is acknowledged once a majority of masters has the piece (`replicate`). The other masters fetch it in
the background, or when a client asks for it (`ensure_local`).
"""

import asyncio
from collections.abc import AsyncGenerator
from typing import TYPE_CHECKING, Final, Protocol

from orchestra.aio.loading import import_in_thread
from orchestra.base.errors import Unavailable
from orchestra.features.registry.api.disk import RegistryDisk
from orchestra.images.oci.digests import digest_of
from orchestra.images.oci.manifests import Index, Manifest, parse_manifest
from orchestra.images.records import ImageRecord
from orchestra.security.access.keyring.master_keys import MasterKeys

if TYPE_CHECKING:
    from orchestra.features.registry.api.peers import PeerTransfer

# The timeout of `replicate`. A pushed piece's record is written only after that call. So the registry's
# garbage collector waits longer than this before it deletes a file that has no record.
REPLICATION_SECONDS_MAX: Final = 1800
_FETCHES_MAX: Final = 8


class RegistryMasters(Protocol):
    """The masters' addresses, and how many masters run the registry. Each should store every piece."""

    def addresses(self) -> tuple[str, ...]: ...

    def image_replica_count(self) -> int: ...


class ReplicatedPieces:
    """Reads pieces and replicates them between the masters' disks. Methods raise Unavailable and OSError."""

    def __init__(self, disk: RegistryDisk, masters: RegistryMasters, keys: MasterKeys) -> None:
        self.disk = disk
        self.master = keys.name
        self._masters = masters
        self._keys = keys
        # The running fetches by digest.
        self._fetches: dict[str, asyncio.Task[None]] = {}
        self._fetch_slots = asyncio.Semaphore(_FETCHES_MAX)

    async def _peers(self) -> "PeerTransfer":
        await import_in_thread("orchestra.features.registry.api.peers")
        from orchestra.features.registry.api.peers import PeerTransfer

        return PeerTransfer(self.disk, self.master, self._masters.addresses(), self._keys.dial_tls)

    async def replicate(self, record: ImageRecord) -> None:
        """Copies a piece from this disk to other masters, until a majority has it."""
        # This master has the piece already. With 5 masters, 2 more copies make a majority.
        copies = self._masters.image_replica_count() // 2
        if copies:
            async with asyncio.timeout(REPLICATION_SECONDS_MAX):
                peers = await self._peers()
                await peers.send(record.digest, record.size, copies)

    async def ensure_local(self, record: ImageRecord) -> None:
        """Fetches a piece unless this disk has it.

        Concurrent callers share one fetch, which continues if they are cancelled.
        """
        digest = record.digest
        if await self.disk.run(self.disk.size, digest) == record.size:
            return
        if digest not in self._fetches:
            task = self._fetches[digest] = asyncio.create_task(self._fetch(record))
            task.add_done_callback(lambda _: self._fetches.pop(digest))
        await asyncio.shield(self._fetches[digest])

    async def _fetch(self, record: ImageRecord) -> None:
        async with self._fetch_slots:
            peers = await self._peers()
            await peers.fetch(record.digest, record.size)

    async def read(self, record: ImageRecord) -> bytes:
        """Returns the bytes of a manifest. A damaged file is replaced with another master's copy."""
        path = self.disk.path(record.digest)
        for _ in range(2):
            await self.ensure_local(record)
            data = await self.disk.run(path.read_bytes)
            if await self.disk.run(digest_of, data, record.digest) == record.digest:
                return data
            await self.disk.run(path.unlink, True)  # missing_ok=True
        raise Unavailable(f"the disk of master {self.master} damages {record.digest}")

    async def chunks(self, record: ImageRecord) -> AsyncGenerator[bytes, None]:
        """Yields the bytes of a piece, and raises at their end if they do not have its digest."""
        await self.ensure_local(record)
        chunks = self.disk.chunks(record.digest)
        while chunk := await self.disk.run(next, chunks, b""):
            yield chunk

    async def manifest(self, record: ImageRecord) -> Manifest | Index:
        """Reads a manifest or an index, and parses it."""
        return await self.disk.run(parse_manifest, await self.read(record), record.media_type)

    async def close(self) -> None:
        """Cancels the fetches that are running."""
        for task in self._fetches.values():
            task.cancel()
        await asyncio.gather(*self._fetches.values(), return_exceptions=True)
