"""The files of the built-in image registry on this master's disk.

A piece is stored in a file that is named by its digest. It is first written as a `PartialFile` (a draft), and
renamed once its digest has been verified.

Unless the cluster uses an external etcd, the store is usually on the same disk.

The synchronous methods that access files block, so a master calls them through `RegistryDisk.run`.
"""

import asyncio
import errno
import hashlib
import os
import secrets
import threading
from collections.abc import Callable, Container, Generator
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path
from typing import Any, BinaryIO, Final, TypeVar

from orchestra.base.errors import Unavailable
from orchestra.base.system.disk_space import DiskBudget
from orchestra.base.system.portability import sync_data
from orchestra.base.uuids import uuid4_of
from orchestra.features.registry.api.errors import RegistryApiError
from orchestra.images.oci.digests import Digester, check_digest

T = TypeVar("T")
# The name of the registry's folder in a master's data directory.
FOLDER: Final = "registry"
CHUNK_BYTES: Final = 1 << 20
BLOB_BYTES_MAX: Final = 32 << 30
# A draft is synced after this many bytes. Otherwise its unwritten data could pile up in the page cache, and
# delay the store's next fsync on the same disk.
_UNSYNCED_BYTES_MAX: Final = 16 << 20


def reserved_bytes(total_bytes: int) -> int:
    """Returns the free space that images must leave for the store on a disk of this size."""
    return min(max(total_bytes // 10, 512 << 20), 4 << 30)


class PartialFile:
    """The file of a blob or manifest that is still being written."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.size = 0
        # The running SHA-256 of the content.
        self._digester = Digester()

    def take_over(self) -> None:
        """Counts the content that the file already has."""
        with self.path.open("rb") as file:
            while chunk := file.read(CHUNK_BYTES):
                self._digester.update(chunk)
                self.size += len(chunk)

    def append(self, data: bytes | bytearray) -> None:
        """Appends data, unless the blob would get too large or the disk too full.

        Raises: RegistryApiError, OSError.
        """
        size = self.size + len(data)
        if size > BLOB_BYTES_MAX:
            raise RegistryApiError(
                413, "SIZE_INVALID", f"a blob has at most {BLOB_BYTES_MAX >> 30} GiB: split the layer"
            )
        import shutil

        usage = shutil.disk_usage(self.path.parent)
        reserve = reserved_bytes(usage.total)
        if usage.free - len(data) < reserve:
            raise OSError(errno.ENOSPC, f"its last {reserve >> 20} MiB are for the store: free some space")
        # The master's machine may also be a node, which evicts pods when its disk is nearly full. This raises
        # ENOSPC if writing the data would bring the free space close to the default eviction threshold.
        DiskBudget(self.path.parent).check(len(data))
        with self.path.open("r+b") as file:
            file.seek(self.size)
            file.write(data)
            if size // _UNSYNCED_BYTES_MAX > self.size // _UNSYNCED_BYTES_MAX:
                sync_data(file.fileno())
        self._digester.update(data)
        self.size = size

    def check(self, digest: str) -> None:
        """Raises RegistryApiError unless the content has this digest, and OSError if it cannot be read."""
        found = self._digester.digest()
        algorithm = digest.partition(":")[0]
        if not found.startswith(algorithm):
            with self.path.open("rb") as file:
                found = f"{algorithm}:{hashlib.file_digest(file, algorithm).hexdigest()}"
        if found != digest:
            raise RegistryApiError(
                400, "DIGEST_INVALID", f"the contents have the digest {found}, and not {digest}"
            )

    def discard(self) -> None:
        """Deletes the file. It does nothing if the file has been committed as a piece."""
        self.path.unlink(missing_ok=True)


class RegistryDisk:
    """The folder in which a master keeps its pieces and its unfinished uploads.

    A file in pieces/ is complete, durable, and named by its digest. Methods raise OSError.
    """

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._pieces = folder / "pieces"
        self._drafts = folder / "uploads"
        # The registry has its own threads, so that the store's work does not queue behind uploads in
        # asyncio's default executor.
        self._threads = ThreadPoolExecutor(4, "registry")
        self._lock = threading.Lock()
        # Drafts from before a restart are deleted once, before the first new one is created.
        self._has_old_drafts = True

    async def run(self, work: Callable[..., T], *arguments: Any) -> T:
        """Runs blocking work in one of the registry's threads."""
        return await asyncio.get_running_loop().run_in_executor(self._threads, work, *arguments)

    async def open(self, digest: str) -> BinaryIO:
        """Opens a piece in a thread, and closes it again if the caller is cancelled. Raises: OSError."""

        def close(opened: Future[BinaryIO]) -> None:
            if not opened.cancelled() and opened.exception() is None:
                opened.result().close()

        path = self.path(digest)
        opening: Future[BinaryIO] = self._threads.submit(lambda: path.open("rb", buffering=0))
        try:
            return await asyncio.wrap_future(opening)
        except asyncio.CancelledError:
            opening.add_done_callback(close)
            raise

    def path(self, digest: str) -> Path:
        """Returns the path that a piece has or would have. Raises: FormatError for a malformed digest."""
        return self._pieces / check_digest(digest)

    def drop_old_drafts(self) -> None:
        """Removes the drafts that an earlier process has left."""
        with self._lock:
            if self._has_old_drafts and self._drafts.exists():
                import shutil

                shutil.rmtree(self._drafts)
            self._has_old_drafts = False

    def draft(self) -> PartialFile:
        """Creates an empty draft."""
        self.drop_old_drafts()
        return self._draft_named(uuid4_of(secrets.randbits(128)))

    def lasting_draft(self, digest: str) -> PartialFile:
        """Returns the draft of a piece that is being restored, with what an earlier process has written."""
        draft = self._draft_named(check_digest(digest))
        draft.take_over()
        return draft

    def _draft_named(self, name: str) -> PartialFile:
        with self._lock:
            # A master that uses an external etcd has no data directory before its first image.
            for folder in (self._folder.parent, self._folder, self._pieces, self._drafts):
                if not folder.exists():
                    folder.mkdir(0o700, parents=True, exist_ok=True)
                    _sync(folder.parent)
        path = self._drafts / name
        path.touch(0o600)
        return PartialFile(path)

    def commit(self, draft: PartialFile, digest: str) -> None:
        """Verifies a draft, and stores it durably as a piece. Raises: RegistryApiError for a wrong digest."""
        draft.check(digest)
        _sync(draft.path)
        # The caller will record the piece in the cluster's store. Until then, a fresh modification time
        # protects the file from `sweep`.
        os.utime(draft.path)
        with self._lock:
            draft.path.replace(self.path(digest))
        _sync(self._pieces)

    def write(self, data: bytes, digest: str) -> None:
        """Stores a small piece from memory. Raises: RegistryApiError for a wrong digest."""
        draft = self.draft()
        try:
            draft.append(data)
            self.commit(draft, digest)
        finally:
            draft.discard()

    def size(self, digest: str) -> int | None:
        """Returns the size of a piece, or None if it is not on this disk."""
        try:
            return self.path(digest).stat().st_size
        except FileNotFoundError:
            return None

    def chunks(self, digest: str) -> Generator[bytes, None, None]:
        """Yields the bytes of a piece. At their end it raises Unavailable if they do not have the digest."""
        algorithm, _, wanted = digest.partition(":")
        found = hashlib.new(algorithm)
        with self.path(digest).open("rb") as file:
            while chunk := file.read(CHUNK_BYTES):
                found.update(chunk)
                yield chunk
        if found.hexdigest() != wanted:
            raise Unavailable(f"{self.path(digest)} is damaged: delete it")

    def sweep(self, wanted: Container[str], before_seconds: float) -> None:
        """Removes the pieces not in `wanted` that were last written before the Unix time `before_seconds`."""
        for path in self._pieces.glob("*"):
            with self._lock:
                if path.name not in wanted and path.stat().st_mtime < before_seconds:
                    path.unlink()


def _sync(path: Path) -> None:
    descriptor = os.open(path, os.O_RDONLY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)
