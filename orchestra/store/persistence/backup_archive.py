"""The annex of a backup: the pieces of images and the data of volumes, which follow the store in its file.

The annex is a ZIP archive, so `unzip -l` lists it. The archive's comment ends the file: it says where the
store ends, and has a checksum of the list. An item that could not be read stays in the list, with the reason
as its comment.

Everything here blocks.
"""

import contextlib
import os
import re
import time
import zipfile
import zlib
from collections.abc import Iterator
from pathlib import Path
from typing import IO, Final, NamedTuple

from orchestra.store.persistence.disk import Disk
from orchestra.store.persistence.errors import AnnexDamaged, StorageError
from orchestra.store.persistence.snapshots import disk_failure

CHUNK_BYTES: Final = 1 << 20
_COMMENT: Final = b"orchestra annex 1 after byte %020d, list %08x"
_COMMENT_FORM: Final = re.compile(rb"orchestra annex 1 after byte (\d{20}), list [0-9a-f]{8}")
_PROBLEM_BYTES_MAX: Final = 1000


class Item(NamedTuple):
    """A piece of an image, or the data of a volume."""

    name: str
    size: int
    # Why the backup lacks the item, or "" if it holds it.
    problem: str = ""


def store_bytes(disk: Disk, path: Path) -> int | None:
    """Returns the length of the store in a backup with an annex, and None for one without."""
    found = _COMMENT_FORM.fullmatch(disk.read(path, max(0, disk.size(path) - len(_COMMENT % (0, 0)))))
    return int(found[1]) if found else None


def _comment(archive: zipfile.ZipFile) -> bytes:
    listed = archive.infolist()
    texts = b"\0".join(info.filename.encode() + b"\0" + info.comment for info in listed)
    return _COMMENT % (listed[0].header_offset if listed else 0, zlib.crc32(texts))


class AnnexWriter:
    """Appends items to a backup, which is durable after `close`. Without an item the file stays as it is.

    Its methods raise DiskFull and DiskFailed.
    """

    def __init__(self, path: Path) -> None:
        self._path = path
        self._stack = contextlib.ExitStack()
        self._archive: zipfile.ZipFile | None = None
        self._item: tuple[zipfile.ZipInfo, IO[bytes]] | None = None

    def write(self, name: str, data: bytes, problem: str = "") -> None:
        """Appends data to an item, or records why it cannot be read. Another name begins the next item."""
        with self._failing():
            if self._item is None or self._item[0].filename != name:
                self._end_item()
                info = zipfile.ZipInfo(name, max(time.gmtime()[:6], (1980, 1, 1, 0, 0, 0)))
                self._item = info, self._opened().open(info, "w", force_zip64=True)
            info, writer = self._item
            info.comment = problem.encode(errors="replace")[:_PROBLEM_BYTES_MAX]
            writer.write(data)

    def _opened(self) -> zipfile.ZipFile:
        if self._archive is None:
            # The mode "a" of ZipFile would take an archive among the store's last values for its own.
            file = self._stack.enter_context(self._path.open("r+b"))
            self._stack.callback(os.fsync, file.fileno())
            file.seek(0, os.SEEK_END)
            archive = self._archive = self._stack.enter_context(zipfile.ZipFile(file, "w"))
            self._stack.callback(lambda: setattr(archive, "comment", _comment(archive)))
            self._stack.callback(self._end_item)
        return self._archive

    def _end_item(self) -> None:
        item, self._item = self._item, None
        if item is not None:
            item[1].close()

    def close(self) -> None:
        """Writes the list of items, and syncs the file."""
        with self._failing():
            self._stack.close()

    @contextlib.contextmanager
    def _failing(self) -> Iterator[None]:
        try:
            yield
        except OSError as error:
            raise disk_failure(self._path, error) from error


class Annex:
    """Reads the items of a backup. One without an annex has none. Its methods raise StorageError."""

    def __init__(self, disk: Disk, path: Path) -> None:
        self._path = path
        self._archive: zipfile.ZipFile | None = None
        with self._failing("its list of images and volumes"):
            if store_bytes(disk, path) is not None:
                self._archive = zipfile.ZipFile(path)
                if self._archive.comment != _comment(self._archive):
                    self.close()
                    raise zipfile.BadZipFile

    def items(self, prefix: str = "") -> list[Item]:
        """Returns the items whose names begin with `prefix`."""
        return [
            Item(info.filename, info.file_size, info.comment.decode(errors="replace"))
            for info in (self._archive.infolist() if self._archive else ())
            if info.filename.startswith(prefix)
        ]

    def chunks(self, name: str) -> Iterator[bytes]:
        """Yields the bytes of an item, and raises before the last of them if its checksum is wrong."""
        assert self._archive is not None
        with self._failing(name), self._archive.open(name) as reader:
            while chunk := reader.read(CHUNK_BYTES):
                yield chunk

    def check(self) -> None:
        """Reads all items, and compares their checksums."""
        for item in self.items():
            for _ in self.chunks(item.name):
                pass

    def close(self) -> None:
        """Closes the file."""
        if self._archive is not None:
            self._archive.close()

    @contextlib.contextmanager
    def _failing(self, what: str) -> Iterator[None]:
        try:
            yield
        except OSError as error:
            raise StorageError(f"{self._path}: {what} cannot be read ({error.strerror or error})") from error
        # ZipFile reports damaged flags and methods as RuntimeError, and damaged names as ValueError.
        except (zipfile.BadZipFile, EOFError, RuntimeError, ValueError, zlib.error) as error:
            raise AnnexDamaged(f"{self._path}: {what} is damaged: use another backup") from error
