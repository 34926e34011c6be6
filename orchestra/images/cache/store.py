"""Decides whether a manifest or a blob comes from the cache's folder, a running download or the registry."""

import asyncio
import os
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import aclosing, asynccontextmanager
from functools import cached_property
from pathlib import Path
from typing import TYPE_CHECKING, BinaryIO, Final, NamedTuple

from orchestra.aio.waiting import in_thread, spawn
from orchestra.base.errors import OrchestraError
from orchestra.base.log import get_logger
from orchestra.base.system.portability import cache_folder
from orchestra.images.cache.disk import CHUNK_BYTES, CacheFolder, PartialFile
from orchestra.images.distribution.errors import RegistryError
from orchestra.images.oci.digests import Digester
from orchestra.images.oci.errors import FormatError
from orchestra.images.oci.manifests import Descriptor, Manifest, parse_manifest
from orchestra.images.oci.references import Reference, parse_reference

if TYPE_CHECKING:
    from orchestra.images.cache.upstream import Upstream

log = get_logger("images.cache")
# Less than the time for which an agent waits for an answer, so that it gets the reason.
_MANIFEST_TIMEOUT_S: Final = 45.0
_DESCRIPTORS_MAX: Final = 10_000


class ManifestContent(NamedTuple):
    """A manifest or an index."""

    digest: str
    data: bytes
    media_type: str


class BlobContent(NamedTuple):
    """The size of a whole blob, and its bytes from the requested offset on."""

    size: int
    chunks: AsyncGenerator[bytes, None]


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


class ImageCache:
    """A pull-through cache. Its methods take names that include the registry's host.

    `folder` defaults to $ORCHESTRA_TEST_CACHE, or else to `images` in the user's cache folder, and is created
    by the first pull. `registries` configures the mirrors and credentials through which the cache pulls. A
    cached tag is used if its registry has not answered within `tag_timeout_s`.
    """

    def __init__(
        self,
        folder: Path | None = None,
        *,
        registries: Path = Path("/etc/orchestra/registries.yaml"),
        bytes_max: int = 10 << 30,
        tag_timeout_s: float = 5.0,
    ) -> None:
        folder = folder or Path(os.environ.get("ORCHESTRA_TEST_CACHE") or Path(cache_folder(), "images"))
        self._folder = CacheFolder(folder.absolute(), bytes_max)
        self._registries = registries
        self._tag_timeout_s = tag_timeout_s
        # The blobs that served manifests list, by digest, oldest first. A request for a blob lacks its size.
        self._descriptors: dict[str, Descriptor] = {}
        self._lookups: dict[Reference, asyncio.Task[ManifestContent | OrchestraError]] = {}
        self._downloads: dict[str, tuple[Download, asyncio.Task[None]]] = {}
        # The digests of the images that `load` has added, by name. Other processes do not see these names.
        self._loaded: dict[Reference, str] = {}
        self._is_closed = False

    @cached_property
    def _upstream(self) -> "Upstream":
        from orchestra.images.cache.upstream import Upstream

        return Upstream(self._registries)

    async def close(self) -> None:
        """Cancels all downloads."""
        self._is_closed = True
        tasks = [*self._lookups.values(), *(task for _, task in self._downloads.values())]
        for task in tasks:
            task.cancel()
        if tasks:
            await asyncio.wait(tasks)

    async def load(self, archive: Path, name: str = "", *, scratch: Path | None = None) -> list[str]:
        """Serves the images of an archive or an OCI layout in place of those in their registries.

        Unlike the cluster registry, this works for names with a host, such as ghcr.io/team/web:1. With
        `name`, the archive's only image gets that name. It is unpacked in `scratch`, by default in the cache.

        Returns the names. Raises: OrchestraError.
        """
        from orchestra.images.cache.archives import store_archive

        loaded = await store_archive(self._folder, archive, parse_reference(name) if name else None, scratch)
        self._loaded |= loaded
        return list(map(str, loaded))

    async def manifest(self, name: Reference) -> ManifestContent:
        """Returns the manifest of a tag or a digest. Raises: OrchestraError."""
        self._check_open()
        if name in self._loaded:
            name = name._replace(tag="", digest=self._loaded[name])
        if name not in self._lookups:
            self._lookups[name] = asyncio.create_task(self._look_up(name))
        found = await asyncio.shield(self._lookups[name])
        if isinstance(found, OrchestraError):
            raise found
        return found

    @asynccontextmanager
    async def blob(self, name: Reference, offset: int = 0) -> AsyncIterator[BlobContent]:
        """Opens the blob `name.digest`. Raises: OrchestraError and OSError, also while it is read."""
        if file := self._folder.open_blob(name.digest):
            with file:
                size = os.fstat(file.fileno()).st_size
                async with aclosing(self._read(file, name.digest, offset, size)) as chunks:
                    yield BlobContent(size, chunks)
        elif blob := self._descriptors.get(name.digest):
            async with aclosing(self._fetch_blob(name, blob, offset)) as chunks:
                yield BlobContent(blob.size, chunks)
        else:
            raise OrchestraError(f"no manifest that was pulled through this cache lists {name.digest}")

    def _check_open(self) -> None:
        if self._is_closed:
            raise OrchestraError("the image cache is closing")

    async def _look_up(self, name: Reference) -> ManifestContent | OrchestraError:
        """Looks a name up for all concurrent callers. An error is returned, as they may all have left."""
        try:
            digest = name.digest or await in_thread(self._folder.read_tag, name)
            data = await in_thread(self._folder.read_manifest, digest) if digest else None
            if data is None:
                digest, data = await self._fetch_manifest(name)
            elif not name.digest:
                digest, data = await self._revalidate(name, digest) or (digest, data)
            parsed = parse_manifest(data)
        except OrchestraError as error:
            return error
        finally:
            del self._lookups[name]
        if isinstance(parsed, Manifest):
            for blob in (parsed.config, *parsed.layers):
                self._descriptors.pop(blob.digest, None)
                self._descriptors[blob.digest] = blob
            while len(self._descriptors) > _DESCRIPTORS_MAX:
                del self._descriptors[next(iter(self._descriptors))]
        return ManifestContent(digest, data, parsed.media_type)

    async def _fetch_manifest(self, name: Reference) -> tuple[str, bytes]:
        """Downloads and stores a manifest. Returns its digest and its bytes."""
        try:
            async with asyncio.timeout(_MANIFEST_TIMEOUT_S):
                digest, data, _ = await self._upstream.manifest(name)
        except TimeoutError:
            raise RegistryError(f"{name.host} does not answer in time") from None
        await in_thread(self._folder.write_manifest, name, digest, data)
        return digest, data

    async def _revalidate(self, name: Reference, cached_digest: str) -> tuple[str, bytes] | None:
        """Returns a tag's new digest and manifest, or None if the cached ones are to be used."""
        upstream = self._upstream
        try:
            async with asyncio.timeout(self._tag_timeout_s):
                digest = await upstream.digest(name)
            return None if digest == cached_digest else await self._fetch_manifest(name)
        except TimeoutError:
            why = f"{name.host} does not answer in time"
        except RegistryError as error:
            if not error.is_outage:
                raise
            why = str(error)
        log.info("using the cached image, which may be out of date", image=str(name), why=why)
        return None

    async def _read(self, file: BinaryIO, digest: str, offset: int, size: int) -> AsyncGenerator[bytes, None]:
        """Yields a stored blob. A complete read also verifies it, so that a damaged file is replaced."""
        digester = Digester(like=digest)

        def read() -> bytes:
            chunk = file.read(CHUNK_BYTES)
            digester.update(chunk)
            return chunk

        file.seek(offset)
        while True:
            chunk = await in_thread(read)
            is_last = not chunk or file.tell() >= size
            if is_last and not offset and digester.digest() != digest:
                self._folder.remove_damaged(digest)
                raise FormatError(f"the cached blob {digest} was damaged")
            yield chunk
            if is_last:
                return

    async def _fetch_blob(
        self, name: Reference, blob: Descriptor, offset: int
    ) -> AsyncGenerator[bytes, None]:
        """Yields a blob from the shared download, and whatever that cannot store from the registry."""
        self._check_open()
        # A caller that resumes would get nothing until a new download had caught up, and might time out.
        if blob.digest not in self._downloads and not offset:
            download = Download(self._folder, blob)
            self._downloads[blob.digest] = download, spawn(self._download(download, name, blob), "download")
        if blob.digest in self._downloads:
            download, _ = self._downloads[blob.digest]
            async with aclosing(download.follow(offset)) as chunks:
                async for chunk in chunks:
                    offset += len(chunk)
                    yield chunk
        if offset < blob.size:
            async with aclosing(self._upstream.blob(name, blob, offset)) as chunks:
                async for chunk in chunks:
                    yield chunk

    async def _download(self, download: Download, name: Reference, blob: Descriptor) -> None:
        try:
            await download.run(self._upstream.blob(name, blob))
        finally:
            del self._downloads[blob.digest]
