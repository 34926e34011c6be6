"""Reads the tar stream of a container image's layer as Go's archive/tar does.

It supports the V7, ustar, pax and GNU formats, and that of the archiver `star`. A *fragment* is a region of a
sparse file that has data.

Python's tarfile is not safe for untrusted archives: it reads extended headers of any size into memory, and
keeps the headers of all entries there.

Sources: POSIX, pax, "pax Interchange Format"; the manual of GNU tar, "Sparse Formats".
"""

import struct
from collections.abc import Callable, Iterator
from typing import Final, NamedTuple

from orchestra.base.units import NS_PER_SECOND
from orchestra_agent.images.puller.limits import HEADER_BYTES_MAX, LayerRejected

# The values of a header's type flag, each one byte.
FILE, HARD_LINK, SYMLINK, CHARACTER_DEVICE, BLOCK_DEVICE, DIRECTORY, FIFO = b"0123456"
_OLD_FILE: Final = 0
_CONTIGUOUS_FILE, _SPARSE_FILE, _PAX, _LONG_PATH, _LONG_TARGET = b"7SxLK"
_BLOCK_BYTES: Final = 512
_ZERO_BLOCK: Final = bytes(_BLOCK_BYTES)
_HEADER: Final = struct.Struct("100s8s8s8s12s12s8sB100s8s64x8s8s155s8x4s")
_GNU_MAGIC: Final = b"ustar  \0"
# Prefixes of the keys of pax records.
_XATTR: Final = b"SCHILY.xattr."
_SPARSE: Final = b"GNU.sparse."
# `TarReader` counts this many pax records or fragments as one unit of work: one call of `count_work`.
_RECORDS_PER_WORK_UNIT: Final = 16
# `TarEntry.disk_bytes` assumes a file system with blocks of this size.
_DISK_BLOCK_BYTES: Final = 4096


class TarEntry(NamedTuple):
    """The header of one entry, as the archive has it. Its paths are not checked yet."""

    path: bytes
    # The type flag, such as `FILE`.
    kind: int
    mode: int
    uid: int
    gid: int
    mtime_ns: int
    size: int
    # The target of a symbolic or hard link.
    target: bytes
    xattrs: dict[bytes, bytes]
    atime_ns: int = 0
    # A device's major and minor number.
    device: tuple[int, int] = (0, 0)
    # The offset and length of each data region of a sparse file. None for any other entry.
    fragments: list[tuple[int, int]] | None = None

    @property
    def disk_bytes(self) -> int:
        """The approximate disk space that the contents take, without the holes of a sparse file."""
        if self.fragments is None:
            return self.size
        return sum(length + -length % _DISK_BLOCK_BYTES for _, length in self.fragments)


class TarReader:
    """Iterates over the entries of an archive that arrives in `pieces`, none of which may be empty.

    The caller limits the CPU time for a malicious archive by counting the calls of `count_work`, and raising
    an error from it. It is called once for each entry, and several more times for an entry with many extended
    headers, pax records or fragments. Raises: LayerRejected.
    """

    def __init__(self, pieces: Iterator[bytes], count_work: Callable[[], None]) -> None:
        self._pieces = pieces
        self._count_work = count_work
        self._piece = memoryview(b"")
        # How many bytes of the current entry's contents are still unread.
        self._unread_bytes = 0
        # The size of the current entry's extended headers so far.
        self._header_bytes = 0

    def __iter__(self) -> Iterator[TarEntry]:
        try:
            while found := self._next():
                entry, block, records = found
                self._unread_bytes = entry.size
                yield (
                    self._expand_sparse(entry, block, records)
                    if records or entry.kind == _SPARSE_FILE
                    else entry
                )
                while self._unread_bytes:
                    self._take_contents(self._unread_bytes)
                # Skip the padding. It may be missing: some tools end an archive right after the last file.
                self._read(-entry.size % _BLOCK_BYTES)
        except ValueError:
            raise LayerRejected("it is not a tar archive, or a damaged one") from None

    def contents(self, entry: TarEntry) -> Iterator[tuple[int, memoryview]]:
        """Yields the contents of the current entry piece by piece, each with its offset in the file."""
        fragments = [(0, entry.size)] if entry.fragments is None else entry.fragments
        for number, (offset, length) in enumerate(fragments, 1):
            if number % _RECORDS_PER_WORK_UNIT == 0:
                self._count_work()
            end = offset + length
            while offset < end:
                part = self._take_contents(end - offset)
                yield offset, part
                offset += len(part)

    def _take_contents(self, max_bytes: int) -> memoryview:
        if not (part := self._take(max_bytes)):
            raise LayerRejected("it ends within a file")
        self._unread_bytes -= len(part)
        return part

    def _take(self, max_bytes: int) -> memoryview:
        """Returns up to `max_bytes` of the stream without copying. The result is empty only at its end."""
        piece = self._piece or memoryview(next(self._pieces, b""))
        self._piece = piece[max_bytes:]
        return piece[:max_bytes]

    def _read(self, size: int) -> bytes:
        """Returns the next `size` bytes, or fewer at the end of the stream."""
        data = bytearray()
        while len(data) < size:
            part = self._take(size - len(data))
            if not part:
                break
            data += part
        return bytes(data)

    def _read_extension(self, size: int) -> bytes:
        """Reads `size` bytes of the current entry's extended headers, and skips the padding after them."""
        # One extended header for an entry is normal. Only the further ones count as extra work.
        if self._header_bytes:
            self._count_work()
        self._header_bytes += _BLOCK_BYTES + size
        if self._header_bytes > HEADER_BYTES_MAX:
            raise LayerRejected(f"an entry has more than {HEADER_BYTES_MAX} bytes of headers")
        data = self._read(size + -size % _BLOCK_BYTES)
        if len(data) < size:
            raise ValueError
        # Each pax record, and each number of a sparse map in format 1.0, ends with a newline.
        for _ in range(data.count(b"\n") // _RECORDS_PER_WORK_UNIT):
            self._count_work()
        return data[:size]

    def _next(self) -> tuple[TarEntry, bytes, dict[bytes, bytes]] | None:
        """Returns the next entry, its raw header block and its pax records, or None at the archive's end.

        The entry's size is the size of its contents in the archive, also for a sparse file.
        """
        records: dict[bytes, bytes] = {}
        long_names: dict[bytes, bytes] = {}
        self._header_bytes = 0
        while True:
            block = self._read(_BLOCK_BYTES)
            # A block of zeros, or the end of the stream.
            if _ZERO_BLOCK.startswith(block):
                break
            entry = _parse_header(block)
            # These types are extended headers: pax, global pax (ignored), GNU long path and GNU long link.
            if entry.kind not in b"xgLK":
                self._count_work()
                records |= long_names
                return (
                    _normalize_type(_apply_pax_records(entry, records) if records else entry),
                    block,
                    records,
                )
            data = self._read_extension(entry.size)
            if entry.kind == _PAX:
                records = _parse_pax_records(data)
            elif entry.kind in (_LONG_PATH, _LONG_TARGET):
                name = _until_nul(data)
                if name:
                    long_names[b"path" if entry.kind == _LONG_PATH else b"linkpath"] = name
        # An archive ends with two blocks of zeros. Entries after a single one would be lost silently.
        if not _ZERO_BLOCK.startswith(self._read(_BLOCK_BYTES)):
            raise ValueError
        return None

    def _expand_sparse(self, entry: TarEntry, block: bytes, records: dict[bytes, bytes]) -> TarEntry:
        """Gives a sparse file its true name and size, and its fragments. Other entries stay as they are."""
        version = records.get(_SPARSE + b"major", b""), records.get(_SPARSE + b"minor", b"")
        map_record = records.get(_SPARSE + b"map", b"")
        size = int(records.get(_SPARSE + b"size") or records.get(_SPARSE + b"realsize") or entry.size)
        if entry.kind == _SPARSE_FILE:
            numbers = self._read_old_map(block)
            # This field of the old GNU header holds the file's real size.
            size = _parse_number(block[483:495])
        elif version == (b"1", b"0"):
            numbers = self._read_pax_map()
        elif version in ((b"0", b"0"), (b"0", b"1")) or (map_record and not any(version)):
            for _ in range(map_record.count(b",") // (2 * _RECORDS_PER_WORK_UNIT)):
                self._count_work()
            numbers = list(map(int, map_record.split(b","))) if map_record else []
        else:
            return entry
        fragments = list(zip(numbers[::2], numbers[1::2], strict=True))
        end = 0
        for offset, length in fragments:
            if offset < end or length < 0:
                raise ValueError
            end = offset + length
        if entry.kind not in (FILE, _SPARSE_FILE) or end > size or sum(numbers[1::2]) != self._unread_bytes:
            raise ValueError
        path = records.get(_SPARSE + b"name") or entry.path
        return entry._replace(path=path, kind=FILE, size=size, fragments=fragments)

    def _read_old_map(self, block: bytes) -> list[int]:
        """Reads the sparse map of the old GNU format, as alternating offsets and lengths.

        The header has room for four pairs. More follow in extension blocks.
        """
        numbers: list[int] = []
        # A pair has two numbers of 12 bytes each. The byte after the pairs says if another block follows.
        pairs = block[386:482]
        is_extended = block[482]
        while True:
            for offset in range(0, len(pairs), 24):
                if not pairs[offset]:
                    break
                numbers += (
                    _parse_number(pairs[offset : offset + 12]),
                    _parse_number(pairs[offset + 12 : offset + 24]),
                )
            if not is_extended:
                return numbers
            block = self._read_extension(_BLOCK_BYTES)
            pairs = block[:504]
            is_extended = block[504]

    def _read_pax_map(self) -> list[int]:
        """Reads the sparse map of GNU's pax format 1.0, as alternating offsets and lengths.

        The map precedes the file's contents, with one number on each line. The first is the number of pairs.
        """
        numbers: list[int] = []
        rest = b""
        while not numbers or len(numbers) <= 2 * numbers[0]:
            self._unread_bytes -= _BLOCK_BYTES
            if self._unread_bytes < 0 or len(rest) > _BLOCK_BYTES:
                raise ValueError
            *lines, rest = (rest + self._read_extension(_BLOCK_BYTES)).split(b"\n")
            numbers += map(int, lines)
        return numbers[1 : 1 + 2 * numbers[0]]


def _until_nul(field: bytes) -> bytes:
    return field.partition(b"\0")[0]


def _parse_number(field: bytes) -> int:
    if field[0] & 0x80:
        # GNU tar writes large and negative numbers in binary, and sets the highest bit to say so. The next
        # bit is the sign. `from_bytes` gives the highest bit a negative weight, so for a positive number that
        # weight is added back.
        number = int.from_bytes(field, signed=True)
        is_negative = field[0] & 0x40
        return number if is_negative else number + (0x80 << 8 * (len(field) - 1))
    return int(_until_nul(field.strip(b" \0")) or b"0", 8)


def _parse_header(block: bytes) -> TarEntry:
    if len(block) < _BLOCK_BYTES:
        raise ValueError
    name, mode, uid, gid, size, mtime, checksum, kind, target, magic, major, minor, tail, trailer = (
        _HEADER.unpack(block)
    )
    # The checksum is the sum of the header's bytes, with its own field counted as spaces. `translate` drops
    # the zero bytes, which only makes the summing faster.
    checksum_error = (
        sum(block.translate(None, b"\0")) - sum(checksum) + 8 * ord(" ") - _parse_number(checksum)
    )
    # Some old programs add the bytes up as signed numbers, so their sum is 256 lower for each byte above 127.
    if checksum_error and checksum_error != 256 * sum(byte >> 7 for byte in block):
        raise ValueError
    prefix, atime = _prefix_and_atime(magic, tail, trailer)
    # Links, devices, directories and FIFOs have no contents. Ignore their size field, as Go does.
    length = 0 if HARD_LINK <= kind <= FIFO else _parse_number(size)
    if length < 0:
        raise ValueError
    is_device = kind in (CHARACTER_DEVICE, BLOCK_DEVICE) and magic.startswith(b"ustar")
    return TarEntry(
        prefix + b"/" + _until_nul(name) if prefix else _until_nul(name),
        kind,
        _parse_number(mode) & 0o7777,
        _parse_number(uid),
        _parse_number(gid),
        _parse_number(mtime) * NS_PER_SECOND,
        length,
        _until_nul(target),
        {},
        atime * NS_PER_SECOND,
        (_parse_number(major), _parse_number(minor)) if is_device else (0, 0),
    )


def _prefix_and_atime(magic: bytes, tail: bytes, trailer: bytes) -> tuple[bytes, int]:
    """Returns the path prefix and the access time in seconds. Each format stores them differently.

    `tail` is the header's 155-byte field in which the ustar format stores the directory part of a long path.
    `trailer` is the last 4 bytes of the 512-byte header.
    """
    # The star format has the trailer "tar", and a shorter prefix that is followed by the access time.
    if magic.startswith(b"ustar\0"):
        return (
            (_until_nul(tail[:131]), _parse_number(tail[131:143]))
            if trailer == b"tar\0"
            else (_until_nul(tail), 0)
        )
    if magic != _GNU_MAGIC or not tail[0]:
        return b"", 0
    try:
        return b"", _parse_number(tail[:12])
    except ValueError:
        # Go before 1.8 wrote the prefix of ustar into GNU headers.
        return _until_nul(tail), 0


def _parse_pax_records(data: bytes) -> dict[bytes, bytes]:
    """Parses a pax header, whose records are `LENGTH KEY=VALUE` and a newline."""
    records: dict[bytes, bytes] = {}
    # GNU's sparse format 0.0 repeats two keys for each fragment. Convert them to format 0.1's single list.
    sparse_map = []
    offset = 0
    while offset < len(data):
        space = data.index(b" ", offset, offset + 20)
        end = offset + int(data[offset:space])
        if end <= space or data[end - 1 : end] != b"\n":
            raise ValueError
        key, value = data[space + 1 : end - 1].split(b"=", 1)
        if key in (_SPARSE + b"offset", _SPARSE + b"numbytes"):
            sparse_map.append(value)
        else:
            records[key] = value
        offset = end
    return records | {_SPARSE + b"map": b",".join(sparse_map)} if sparse_map else records


def _time_ns(text: bytes | None, default: int) -> int:
    seconds, _, fraction = (text or b"").partition(b".")
    return int(seconds + fraction[:9].ljust(9, b"0")) if seconds else default


def _apply_pax_records(entry: TarEntry, records: dict[bytes, bytes]) -> TarEntry:
    size = 0 if HARD_LINK <= entry.kind <= FIFO else int(records.get(b"size") or entry.size)
    if size < 0:
        raise ValueError
    return entry._replace(
        path=records.get(b"path") or entry.path,
        target=records.get(b"linkpath") or entry.target,
        uid=int(records.get(b"uid") or entry.uid),
        gid=int(records.get(b"gid") or entry.gid),
        mtime_ns=_time_ns(records.get(b"mtime"), entry.mtime_ns),
        atime_ns=_time_ns(records.get(b"atime"), entry.atime_ns),
        size=size,
        xattrs={key.removeprefix(_XATTR): value for key, value in records.items() if key.startswith(_XATTR)},
    )


def _normalize_type(entry: TarEntry) -> TarEntry:
    """Converts the obsolete type flags of old archives to `FILE` or `DIRECTORY`."""
    if entry.kind not in (_OLD_FILE, _CONTIGUOUS_FILE):
        return entry
    return entry._replace(kind=DIRECTORY, size=0) if entry.path.endswith(b"/") else entry._replace(kind=FILE)
