"""The cache's folder, which several processes may use at once.

    blobs/DIGEST     a layer, a config or a manifest
    tags/DIGEST      the digest that a tag last had; the file is named after the digest of the image's name
    partial/DIGEST   a file that is being written, under a random name; its writer holds a lock on it

An entry is synced before it is renamed into place, so it is either whole or absent. Its modification time is
that of its last use. A reader keeps its file open, so any process may evict any entry at any time.

All methods block.
"""

import errno
import fcntl
import io
import os
import shutil
import time
from contextlib import closing, suppress
from pathlib import Path
from typing import BinaryIO, Final

from orchestra.base.log import get_logger
from orchestra.images.oci.digests import Digester, digest_of, is_digest
from orchestra.images.oci.errors import FormatError
from orchestra.images.oci.manifests import MANIFEST_BYTES_MAX, Descriptor
from orchestra.images.oci.references import Reference

log = get_logger("images.cache")
CHUNK_BYTES: Final = 1 << 18
# Each file counts as at least one block of the disk, which also bounds the number of files.
_BLOCK_BYTES: Final = 4096
# A writer creates its file, locks it, and then writes. So an empty file without a lock may still be in use.
_EMPTY_PARTIAL_AGE_MAX_S: Final = 60


class PartialFile:
    """A locked file that may become an entry. It stays readable until it is closed. Raises: OSError."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self._descriptor = os.open(path, os.O_RDWR | os.O_CREAT | os.O_EXCL, 0o600)
        try:
            fcntl.flock(self._descriptor, fcntl.LOCK_EX)
        except OSError:
            self.close()
            raise

    def append(self, data: bytes) -> None:
        rest = memoryview(data)
        while rest:
            rest = rest[os.write(self._descriptor, rest) :]

    def read(self, offset: int, size: int) -> bytes:
        return os.pread(self._descriptor, size, offset)

    def sync(self) -> None:
        os.fsync(self._descriptor)

    def close(self) -> None:
        """Closes the file, and removes it unless it has become an entry."""
        # If this fails, a later `CacheFolder.begin` removes the file.
        with suppress(OSError):
            self.path.unlink()
        os.close(self._descriptor)


class CacheFolder:
    """Stores verified content by digest, and evicts the least recently used beyond `bytes_max`."""

    def __init__(self, path: Path, bytes_max: int) -> None:
        self.path = path
        self._bytes_max = bytes_max
        self._blobs = path / "blobs"
        self._tags = path / "tags"
        self._partial = path / "partial"
        self._last_problem = ""

    def warn(self, error: OSError) -> None:
        """Logs a failure of the disk, unless it repeats the previous one."""
        problem = error.strerror or str(error)
        if problem != self._last_problem:
            self._last_problem = problem
            log.warning("cannot use the image cache, so images pass through", folder=self.path, why=problem)

    def open_blob(self, digest: str) -> BinaryIO | None:
        """Opens a blob and marks it as used. Returns None if it is absent or unreadable."""
        return self._open(self._blobs / digest)

    def remove_damaged(self, digest: str) -> None:
        log.warning("removing a damaged file from the image cache", file=self._blobs / digest)
        try:
            (self._blobs / digest).unlink(missing_ok=True)
        except OSError as error:
            self.warn(error)

    def read_manifest(self, digest: str) -> bytes | None:
        """Returns a manifest, or None unless it is present and matches its digest."""
        data = self._read(self._blobs / digest)
        return data if data is not None and digest_of(data, like=digest) == digest else None

    def read_tag(self, name: Reference) -> str:
        """Returns the digest that a tag last had, or ""."""
        digest = (self._read(self._tag_path(name)) or b"").decode(errors="replace")
        return digest if is_digest(digest) else ""

    def write_manifest(self, name: Reference, digest: str, data: bytes) -> None:
        """Stores a manifest, and points the tag at it if `name` has one. A failure is only logged."""
        try:
            self._write(self._blobs / digest, data)
            if name.tag:
                self._write(self._tag_path(name), digest.encode())
        except OSError as error:
            self.warn(error)

    def add_blob(self, blob: Descriptor, contents: bytes | Path) -> None:
        """Verifies and stores a blob or a manifest, unless it is there. Raises: OSError, FormatError."""
        if present := self.open_blob(blob.digest):
            present.close()
            return
        digester = Digester(like=blob.digest)
        with (
            io.BytesIO(contents) if isinstance(contents, bytes) else contents.open("rb") as source,
            closing(self.begin(blob.size)) as file,
        ):
            while chunk := source.read(CHUNK_BYTES):
                file.append(chunk)
                digester.update(chunk)
            if digester.digest() != blob.digest:
                raise FormatError(f"a blob does not match its digest {blob.digest}")
            self.commit_blob(file, blob.digest)

    def begin(self, size: int) -> PartialFile:
        """Creates the file for an entry of `size` bytes. Raises: OSError."""
        if size > self._bytes_max:
            raise OSError(errno.EFBIG, f"a layer is larger than the cache's {self._bytes_max} bytes")
        for folder in (self.path, self._blobs, self._tags, self._partial):
            folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        self._remove_abandoned()
        if size > shutil.disk_usage(self.path).free:
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        return PartialFile(self._partial / f"sha256:{os.urandom(32).hex()}")

    def commit_blob(self, file: PartialFile, digest: str) -> None:
        """Turns a file into an entry. The caller has verified the digest. Raises: OSError."""
        self._commit(file, self._blobs / digest)

    def _tag_path(self, name: Reference) -> Path:
        return self._tags / digest_of(str(name).encode())

    def _open(self, path: Path) -> BinaryIO | None:
        # A read-only cache is still useful, although it cannot record the use.
        with suppress(OSError):
            os.utime(path)
        try:
            return path.open("rb")
        except FileNotFoundError:
            return None
        except OSError as error:
            self.warn(error)
            return None

    def _read(self, path: Path) -> bytes | None:
        if (file := self._open(path)) is None:
            return None
        try:
            with file:
                return file.read(MANIFEST_BYTES_MAX)
        except OSError as error:
            self.warn(error)
            return None

    def _write(self, path: Path, data: bytes) -> None:
        with closing(self.begin(len(data))) as file:
            file.append(data)
            self._commit(file, path)

    def _commit(self, file: PartialFile, path: Path) -> None:
        file.sync()
        file.path.replace(path)
        self._evict()

    def _evict(self) -> None:
        total = 0
        entries = [*_entries(self._blobs), *_entries(self._tags)]
        for path, status in sorted(entries, key=lambda entry: entry[1].st_mtime_ns, reverse=True):
            total += max(status.st_size, _BLOCK_BYTES)
            if total > self._bytes_max:
                path.unlink(missing_ok=True)

    def _remove_abandoned(self) -> None:
        """Removes the partial files of processes that were killed."""
        for path, status in _entries(self._partial):
            if status.st_size or time.time() - status.st_mtime > _EMPTY_PARTIAL_AGE_MAX_S:
                # The errors mean that the writer has finished meanwhile, or is still at work.
                with suppress(FileNotFoundError, BlockingIOError), path.open("r+b") as file:
                    fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
                    path.unlink()


def _entries(folder: Path) -> list[tuple[Path, os.stat_result]]:
    """Lists the files that are named like digests. Any others are the user's, and are never removed."""
    found = []
    for path in folder.iterdir():
        if is_digest(path.name):
            with suppress(FileNotFoundError):
                found.append((path, path.stat()))
    return found
