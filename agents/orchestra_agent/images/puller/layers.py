"""Downloads and unpacks the layers of container images, each only once even if several pulls need it.

A layer is downloaded to a file, so that an interrupted download can be resumed. A thread unpacks that file
while it grows. For images of the cluster registry, other nodes (peers) are tried first, and the compressed
layer is kept afterwards so that this node can serve it too.
"""

import asyncio
import errno
import json
import threading
from collections import defaultdict
from collections.abc import AsyncGenerator, Callable, Generator, Iterator, Sequence
from contextlib import aclosing, closing
from dataclasses import replace
from pathlib import Path
from typing import Final
from urllib.parse import urlsplit

from orchestra.aio.rpc.contract import Tls
from orchestra.aio.waiting import in_thread
from orchestra.base.log import get_logger
from orchestra.base.system.disk_space import DiskBudget
from orchestra.images.distribution.client import RegistryClient, download
from orchestra.images.distribution.endpoints import RegistryEndpoint
from orchestra.images.distribution.errors import RegistryError
from orchestra.images.distribution.session import RegistrySession
from orchestra.images.oci.digests import Digester
from orchestra.images.oci.errors import FormatError
from orchestra.images.oci.manifests import Descriptor
from orchestra_agent.images.layout import FILES_FOLDER, METADATA_FILE, ImageStoreLayout
from orchestra_agent.images.puller.compression import decompressed
from orchestra_agent.images.puller.limits import LayerRejected, check_bytes, check_entries, check_length
from orchestra_agent.images.puller.plans import ImageLayer, hex_of
from orchestra_agent.images.puller.sources import PullSource
from orchestra_agent.images.puller.tar import TarReader
from orchestra_agent.images.puller.tree import LayerTree
from orchestra_agent.node.tree_removal import remove_tree

log = get_logger("agent.images")
CONCURRENT_LAYERS_MAX: Final = 8
# The most layers that are fetched from one registry at once, so that a slow one leaves room for the others.
_LAYERS_PER_REGISTRY: Final = 4
_CHUNK_BYTES: Final = 1 << 16
_PEERS_MAX: Final = 3
# A download moves on to the next source if a peer takes longer than this to answer, or then falls below this
# average speed.
_PEER_RESPONSE_TIMEOUT_S: Final = 0.5
_PEER_BYTES_PER_S_MIN: Final = 1 << 20


class _Download:
    """A file that the event loop appends to, and that a thread reads."""

    def __init__(self, path: Path, size: int, disk_budget: DiskBudget) -> None:
        self._path = path
        self._size = size
        self._disk_budget = disk_budget
        self._changed = threading.Event()
        self._is_abandoned = False

    async def append(self, chunks: AsyncGenerator[bytes, None]) -> None:
        async with aclosing(chunks):
            with self._path.open("ab") as file:
                async for chunk in chunks:
                    self._disk_budget.check(len(chunk))
                    file.write(chunk)
                    file.flush()
                    self._changed.set()

    def abandon(self) -> None:
        self._is_abandoned = True
        self._changed.set()

    def unpack(self, layer: ImageLayer, folder: Path) -> None:
        # The generator is closed here, or an error's traceback would keep the file open and its space in use.
        with closing(self._chunks()) as chunks:
            unpack(chunks, layer, folder, self._disk_budget.thresholds)

    def _chunks(self) -> Generator[bytes, None, None]:
        left = self._size
        with self._path.open("rb", buffering=0) as file:
            while left:
                self._changed.clear()
                if self._is_abandoned:
                    raise ConnectionAbortedError
                if chunk := file.read(min(left, _CHUNK_BYTES)):
                    left -= len(chunk)
                    yield chunk
                else:
                    self._changed.wait()


class LayerFetcher:
    """Fetches the layers for all pulls, and limits how many are fetched at once."""

    def __init__(self, layout: ImageStoreLayout, disk_budget: DiskBudget) -> None:
        self._layout = layout
        self._disk_budget = disk_budget
        self._layer_locks: defaultdict[str, asyncio.Lock] = defaultdict(asyncio.Lock)
        self._slots = asyncio.Semaphore(CONCURRENT_LAYERS_MAX)
        self._slots_by_registry: dict[str, asyncio.Semaphore] = defaultdict(
            lambda: asyncio.Semaphore(_LAYERS_PER_REGISTRY)
        )

    def has(self, layer: ImageLayer) -> bool:
        """Returns whether a layer is already unpacked on this node."""
        return (self._layout.layers / layer.key).exists()

    def downloaded_bytes(self, layer: ImageLayer) -> int:
        """Returns how many bytes of a layer's blob need no more fetching."""
        try:
            return (
                layer.blob.size
                if self.has(layer)
                else (self._layout.partial / layer.download_name).stat().st_size
            )
        except FileNotFoundError:
            return 0

    async def ensure(
        self, layer: ImageLayer, registry: RegistryClient, source: PullSource, peers: Sequence[str]
    ) -> None:
        """Fetches and unpacks a layer, unless it is there.

        If another pull is fetching the same layer, it waits for that one, and takes over if that one fails.
        Raises: RegistryError, FormatError, ImageFailure, OSError.
        """
        path = self._layout.partial / layer.download_name
        async with self._layer_locks[layer.key]:
            while not self.has(layer):
                offset = self.downloaded_bytes(layer)
                try:
                    async with self._slots_by_registry[source.reference.host], self._slots:
                        await self._fetch(layer, path, _chunks(layer.blob, offset, registry, source, peers))
                except LayerRejected as error:
                    # The archive is damaged or malicious, or exceeds a limit.
                    path.unlink()
                    if not offset and not peers:
                        raise FormatError(f"the layer {layer.blob.digest[:19]} is refused: {error}") from None
                    # The bad bytes may have come from a peer, or from an earlier download whose file a power
                    # cut has damaged. So download the whole layer again, from the registry alone.
                    peers = ()
                except OSError as error:
                    if error.errno in (errno.ENOSPC, errno.EDQUOT):
                        path.unlink(missing_ok=True)
                    raise
                else:
                    if source.is_masters_registry and layer.blob.digest.startswith("sha256:"):
                        path.rename(self._layout.blobs / hex_of(layer.blob.digest))
                    else:
                        path.unlink()

    async def _fetch(self, layer: ImageLayer, path: Path, chunks: AsyncGenerator[bytes, None]) -> None:
        path.touch()
        staged = self._layout.stage()
        file = _Download(path, layer.blob.size, self._disk_budget)
        fetching = asyncio.create_task(file.append(chunks))
        unpacking = asyncio.create_task(in_thread(file.unpack, layer, staged))

        async def clear() -> None:
            await asyncio.gather(fetching, unpacking, return_exceptions=True)
            await in_thread(remove_tree, staged)

        try:
            done, _ = await asyncio.wait((fetching, unpacking), return_when="FIRST_EXCEPTION")
            for task in done:
                task.result()
            self._layout.publish(staged, self._layout.layers / layer.key)
        except BaseException:
            file.abandon()
            fetching.cancel()
            clearing = asyncio.create_task(clear())
            try:
                await asyncio.shield(clearing)
            finally:
                # This task may be cancelled here because another layer has failed. The cleanup must finish
                # anyway, so that the disk space is free when the pull reports its error.
                await clearing
            raise


async def _chunks(
    blob: Descriptor, offset: int, registry: RegistryClient, source: PullSource, peers: Sequence[str]
) -> AsyncGenerator[bytes, None]:
    """Yields a blob from `offset` on: as much as the peers supply, and the rest from the registry."""
    for peer in peers[:_PEERS_MAX]:
        if offset >= blob.size:
            return
        try:
            async with aclosing(_from_peer(peer, source, blob, offset)) as chunks:
                async for chunk in chunks:
                    offset += len(chunk)
                    yield chunk
        except (RegistryError, FormatError, TimeoutError) as error:
            log.debug("a peer does not supply a layer", peer=peer.rpartition("/")[0], error=repr(error))
    async with aclosing(registry.blob(source.repository, blob, offset)) as chunks:
        async for chunk in chunks:
            yield chunk


def peer_endpoint(url: str, masters_tls: Tls | None) -> RegistryEndpoint:
    """Returns how to reach a peer, given the node's TLS settings for the masters. Raises: RegistryError.

    The URL has the peer's secret. So in a cluster with TLS, the peer must first prove its address.
    """
    parts = urlsplit(url)
    if (parts.scheme == "https") != (masters_tls is not None):
        raise RegistryError("only one of the two nodes uses TLS")
    tls = masters_tls and replace(masters_tls, server_name=parts.hostname or "")
    return RegistryEndpoint(url, tls=tls, in_cluster=True, redirects=False)


async def _from_peer(
    url: str, source: PullSource, blob: Descriptor, offset: int
) -> AsyncGenerator[bytes, None]:
    # Peers serve only images of the cluster registry, so `source.endpoints` are the masters. With
    # `in_cluster`, requests ask for no bearer token, so `scope` is empty.
    session = RegistrySession(peer_endpoint(url, source.endpoints[0].tls))
    deadline = asyncio.get_running_loop().time() + _PEER_RESPONSE_TIMEOUT_S
    try:
        async with aclosing(
            download(session, session.url(blob.digest), scope="", blob=blob, offset=offset)
        ) as chunks:
            while True:
                async with asyncio.timeout_at(deadline):
                    chunk = await anext(chunks, b"")
                if not chunk:
                    return
                deadline += len(chunk) / _PEER_BYTES_PER_S_MIN
                yield chunk
    finally:
        await session.close()


class _StreamDigester:
    """Computes the size and the digest of a stream of bytes. `digest` only selects the hash algorithm."""

    def __init__(self, digest: str) -> None:
        self.digester = Digester(digest)
        self.byte_count = 0

    def pass_through(
        self, pieces: Iterator[bytes], check: Callable[[], None] = lambda: None
    ) -> Iterator[bytes]:
        """Yields the pieces unchanged, and calls `check` after counting each."""
        for piece in pieces:
            self.byte_count += len(piece)
            check()
            self.digester.update(piece)
            yield piece


def unpack(chunks: Iterator[bytes], layer: ImageLayer, folder: Path, thresholds: Sequence[int] = ()) -> None:
    """Unpacks a blob into `folder`, and verifies its digest and its diff id.

    It runs in a thread while the layer is being downloaded. The result is a folder with the layer's files and
    a JSON file of metadata.

    The folder may be used only if this returns. `thresholds` is the pair (free bytes, free inodes) below
    which the node evicts pods, or empty for the default pair.

    Raises: LayerRejected, OSError.
    """
    blob = _StreamDigester(layer.blob.digest)
    archive = _StreamDigester(layer.diff_id)
    entries = 0
    disk_bytes = 0
    length_with_holes = 0
    disk_budget = DiskBudget(folder, thresholds)

    def count_work() -> None:
        """Counts one unit of work toward the limit on tar entries, and checks the free disk space."""
        nonlocal entries
        entries += 1
        check_entries(entries, blob.byte_count)
        disk_budget.check()

    def check_expansion() -> None:
        """Checks the expansion so far, against decompression bombs, and the free disk space."""
        check_bytes(unpacked=archive.byte_count, compressed=blob.byte_count)
        disk_budget.check()

    pieces = archive.pass_through(decompressed(blob.pass_through(chunks)), check_expansion)
    reader = TarReader(pieces, count_work)
    tree = LayerTree(folder / FILES_FOLDER, count_work)
    for entry in reader:
        disk_bytes += entry.disk_bytes
        length_with_holes += entry.size
        check_bytes(unpacked=disk_bytes, compressed=layer.blob.size)
        # The length including the holes of sparse files is limited too: copying a file may fill its holes.
        check_length(length_with_holes)
        tree.add(entry, reader.contents(entry))
    # The digests also cover what follows the last entry.
    for _ in pieces:
        pass
    if blob.digester.digest() != layer.blob.digest:
        raise LayerRejected("it does not match its digest")
    if archive.digester.digest() != layer.diff_id:
        raise LayerRejected("it does not match the diff id in the image's config")
    with (folder / METADATA_FILE).open("w") as file:
        metadata = {"size_bytes": disk_bytes, "has_stand_ins": tree.has_stand_ins}
        json.dump({**metadata, **tree.finish()}, file)
