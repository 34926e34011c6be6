"""Reads and writes a cluster backup's data archive, which holds container images and the data of volumes.

A backup file consists of a snapshot of the store, optionally followed by the data archive. That is a ZIP
file, so `unzip -l` lists it. Each item in it is an image's blob or manifest, or one volume's data.

The archive's comment is the last thing in the file. It contains the offset at which the snapshot ends, and a
CRC-32 of the items' names and comments (in ZIP, each entry has a comment too). An item that could not be read
while the backup was taken is still listed, with the reason as its comment.

All functions here do blocking I/O.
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

from orchestra.store.persistence.disk import Disk, SystemDisk
from orchestra.store.persistence.errors import DataArchiveDamaged, StorageError
from orchestra.store.persistence.snapshots import disk_failure

CHUNK_BYTES: Final = 1 << 20
_SMALL_ITEM_BYTES: Final = 16 << 20
# The archive's comment: the format version (1), the offset at which the snapshot ends, and the CRC-32.
_COMMENT: Final = b"orchestra annex 1 after byte %020d, list %08x"
_COMMENT_PATTERN: Final = re.compile(rb"orchestra annex 1 after byte (\d{20}), list [0-9a-f]{8}")
# An item's `problem` is truncated to this length when it is written as the item's comment.
_PROBLEM_BYTES_MAX: Final = 1000


class DataArchiveItem(NamedTuple):
    """A blob or manifest of an image, or the data of a volume."""

    name: str
    size: int
    # Why the item could not be backed up, or "" if it is complete.
    problem: str = ""


class ItemPlace(NamedTuple):
    """Where an item is in the backup's file. Items are not compressed."""

    name: str
    # The offset of its ZIP header, which its data follows.
    header: int
    data: range
    crc: int


def snapshot_length(disk: Disk, path: Path) -> int | None:
    """Returns the length of the store's snapshot in a backup, or None if the backup has no data archive."""
    comment_length = len(_COMMENT % (0, 0))
    match = _COMMENT_PATTERN.fullmatch(disk.read(path, max(0, disk.size(path) - comment_length)))
    return int(match[1]) if match else None


def _comment(archive: zipfile.ZipFile) -> bytes:
    """Computes the archive's comment from its list of items."""
    entries = archive.infolist()
    texts = b"\0".join(info.filename.encode() + b"\0" + info.comment for info in entries)
    return _COMMENT % (entries[0].header_offset if entries else 0, zlib.crc32(texts))


class DataArchiveWriter:
    """Appends a data archive to a backup file. If no item is written, the file is not changed.

    The data archive is durable only after `close`. The methods raise DiskFull and DiskFailed. With
    `keeps_items`, the file may have a data archive already, to which the new items are added.
    """

    def __init__(self, path: Path, *, keeps_items: bool = False) -> None:
        self._path = path
        self._keeps_items = keeps_items
        self._stack = contextlib.ExitStack()
        self._archive: zipfile.ZipFile | None = None
        # The item that is being written, and its open stream.
        self._item: tuple[zipfile.ZipInfo, IO[bytes]] | None = None

    def write(self, name: str, data: bytes, problem: str = "") -> None:
        """Appends data to an item. A name that differs from the previous call's starts the next item.

        problem: why the image or volume could not be read, or "". It becomes the item's comment.
        """
        with self._translate_errors():
            if self._item is None or self._item[0].filename != name:
                self._end_item()
                # ZIP cannot represent times before 1980.
                info = zipfile.ZipInfo(name, max(time.gmtime()[:6], (1980, 1, 1, 0, 0, 0)))
                self._item = info, self._open_archive().open(info, "w", force_zip64=True)
            info, writer = self._item
            info.comment = problem.encode(errors="replace")[:_PROBLEM_BYTES_MAX]
            writer.write(data)

    def _open_archive(self) -> zipfile.ZipFile:
        if self._archive is None:
            # ZipFile's mode "a" is only for a file with a data archive. The snapshot may contain a ZIP file,
            # for example in a ConfigMap, and that mode could mistake it for an existing archive to extend.
            has_data_archive = self._keeps_items and snapshot_length(SystemDisk(), self._path) is not None
            # `close` runs the callbacks in reverse: end the item, set the comment, close the archive, sync.
            file = self._stack.enter_context(self._path.open("r+b"))
            self._stack.callback(os.fsync, file.fileno())
            file.seek(0, os.SEEK_END)
            archive = self._archive = self._stack.enter_context(
                zipfile.ZipFile(file, "a" if has_data_archive else "w")
            )
            self._stack.callback(lambda: setattr(archive, "comment", _comment(archive)))
            self._stack.callback(self._end_item)
        return self._archive

    def _end_item(self) -> None:
        item = self._item
        self._item = None
        if item is not None:
            _, writer = item
            writer.close()

    def close(self) -> None:
        """Writes the archive's directory and comment, and syncs the file."""
        with self._translate_errors():
            self._stack.close()

    @contextlib.contextmanager
    def _translate_errors(self) -> Iterator[None]:
        try:
            yield
        except OSError as error:
            raise disk_failure(self._path, error) from error


class DataArchive:
    """Reads the items of a backup, which has none without a data archive. Its methods raise StorageError."""

    def __init__(self, disk: Disk, path: Path) -> None:
        self._path = path
        self._archive: zipfile.ZipFile | None = None
        with self._translate_errors("its list of images and volumes"):
            if snapshot_length(disk, path) is not None:
                self._archive = zipfile.ZipFile(path)
                if self._archive.comment != _comment(self._archive):
                    self.close()
                    raise zipfile.BadZipFile

    def items(self, prefix: str = "") -> list[DataArchiveItem]:
        """Returns the items whose names begin with `prefix`."""
        if self._archive is None:
            return []
        return [
            DataArchiveItem(info.filename, info.file_size, info.comment.decode(errors="replace"))
            for info in self._archive.infolist()
            if info.filename.startswith(prefix)
        ]

    def places(self) -> dict[str, ItemPlace]:
        """Returns the place of each item by its name, from the archive's list alone."""
        if self._archive is None or not self._archive.infolist():
            return {}
        entries = self._archive.infolist()
        ends = [*(info.header_offset for info in entries[1:]), self._archive.start_dir]
        places = {}
        for info, end in zip(entries, ends, strict=True):
            if not 0 <= info.header_offset < end - info.file_size <= self._archive.start_dir - info.file_size:
                raise DataArchiveDamaged(f"{self._path}: {info.filename} is damaged: use another backup")
            data = range(end - info.file_size, end)
            places[info.filename] = ItemPlace(info.filename, info.header_offset, data, info.CRC)
        return places

    def chunks(self, name: str) -> Iterator[bytes]:
        """Yields an item's bytes in chunks. If its CRC is wrong, the last read raises DataArchiveDamaged."""
        assert self._archive is not None
        with self._translate_errors(name), self._archive.open(name) as reader:
            while chunk := reader.read(CHUNK_BYTES):
                yield chunk

    def read(self, name: str) -> bytes:
        """Returns a small item, or b"" if there is none. It reads at most _SMALL_ITEM_BYTES."""
        if self._archive is None or name not in self._archive.NameToInfo:
            return b""
        with self._translate_errors(name), self._archive.open(name) as reader:
            return reader.read(_SMALL_ITEM_BYTES)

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
    def _translate_errors(self, what: str) -> Iterator[None]:
        try:
            yield
        except OSError as error:
            raise StorageError(f"{self._path}: {what} cannot be read ({error.strerror or error})") from error
        # ZipFile raises RuntimeError for an entry's damaged flags or compression method, and ValueError for a
        # damaged name.
        except (zipfile.BadZipFile, EOFError, RuntimeError, ValueError, zlib.error) as error:
            raise DataArchiveDamaged(f"{self._path}: {what} is damaged: use another backup") from error
