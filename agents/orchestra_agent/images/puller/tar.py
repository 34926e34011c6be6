"""Reads a tar stream as Go's archive/tar does: the V7, ustar, star, pax and GNU formats. Pure.

Python's tarfile is not safe for untrusted archives: it reads extended headers of any size into memory, and
keeps every entry.

Sources: POSIX, pax, "pax Interchange Format"; the manual of GNU tar, "Sparse Formats".
"""

import struct
from collections.abc import Callable, Iterator
from typing import Final, NamedTuple

from orchestra.base.units import NS_PER_SECOND
from orchestra_agent.images.puller.limits import HEADER_BYTES_MAX, Refused

FILE, HARD_LINK, SYMLINK, CHARACTER_DEVICE, BLOCK_DEVICE, DIRECTORY, FIFO = b"0123456"
_OLD_FILE, _CONTIGUOUS_FILE, _SPARSE_FILE, _PAX, _LONG_PATH, _LONG_TARGET = b"\x007SxLK"
_BLOCK: Final = 512
_END: Final = bytes(_BLOCK)
_HEADER: Final = struct.Struct("100s8s8s8s12s12s8sB100s8s64x8s8s155s8x4s")
_GNU: Final = b"ustar  \0"
_XATTR: Final = b"SCHILY.xattr."
_SPARSE: Final = b"GNU.sparse."
# So many records of a pax header, or fragments of a sparse file, cost about as much as an entry.
_RECORDS_PER_ENTRY: Final = 16
_DISK_BLOCK: Final = 4096


class Entry(NamedTuple):
    """The header of one entry, as the archive has it. Its paths are not checked yet."""

    path: bytes
    kind: int
    mode: int
    uid: int
    gid: int
    mtime_ns: int
    size: int
    target: bytes
    xattrs: dict[bytes, bytes]
    atime_ns: int = 0
    # A device's major and minor number.
    device: tuple[int, int] = (0, 0)
    # The offset and length of each part of a sparse file that is no hole. None for any other entry.
    fragments: list[tuple[int, int]] | None = None

    @property
    def disk_bytes(self) -> int:
        """About how much of a disk the contents take."""
        if self.fragments is None:
            return self.size
        return sum(length + -length % _DISK_BLOCK for _, length in self.fragments)


class TarReader:
    """Iterates over the entries of an archive that arrives in `pieces`, none of which may be empty.

    `count` lets the caller limit the work: it is called for each entry, and again whenever extended headers
    or fragments have cost about as much as an entry. Raises: Refused.
    """

    def __init__(self, pieces: Iterator[bytes], count: Callable[[], None]) -> None:
        self._pieces = pieces
        self._count = count
        self._piece = memoryview(b"")
        # How many bytes of the current entry's contents are still unread.
        self._left = 0
        self._header_bytes = 0

    def __iter__(self) -> Iterator[Entry]:
        try:
            while found := self._next():
                entry, block, records = found
                self._left = entry.size
                yield self._expand(entry, block, records) if records or entry.kind == _SPARSE_FILE else entry
                while self._left:
                    self._take_contents(self._left)
                # Some tools end an archive right after its last byte of contents.
                self._read(-entry.size % _BLOCK)
        except ValueError:
            raise Refused("it is not a tar archive, or a damaged one") from None

    def contents(self, entry: Entry) -> Iterator[tuple[int, memoryview]]:
        """Yields the contents of the current entry piece by piece, each with its offset in the file."""
        fragments = [(0, entry.size)] if entry.fragments is None else entry.fragments
        for number, (at, length) in enumerate(fragments, 1):
            if number % _RECORDS_PER_ENTRY == 0:
                self._count()
            end = at + length
            while at < end:
                part = self._take_contents(end - at)
                yield at, part
                at += len(part)

    def _take_contents(self, most: int) -> memoryview:
        if not (part := self._take(most)):
            raise Refused("it ends within a file")
        self._left -= len(part)
        return part

    def _take(self, most: int) -> memoryview:
        piece = self._piece or memoryview(next(self._pieces, b""))
        self._piece = piece[most:]
        return piece[:most]

    def _read(self, count: int) -> bytes:
        data = bytearray()
        while len(data) < count and (part := self._take(count - len(data))):
            data += part
        return bytes(data)

    def _read_extension(self, size: int) -> bytes:
        """Reads more of the current entry's headers, and the padding behind it."""
        if self._header_bytes:
            self._count()
        self._header_bytes += _BLOCK + size
        if self._header_bytes > HEADER_BYTES_MAX:
            raise Refused(f"an entry has more than {HEADER_BYTES_MAX} bytes of headers")
        data = self._read(size + -size % _BLOCK)
        if len(data) < size:
            raise ValueError
        for _ in range(data.count(b"\n") // _RECORDS_PER_ENTRY):
            self._count()
        return data[:size]

    def _next(self) -> tuple[Entry, bytes, dict[bytes, bytes]] | None:
        """Returns the next entry with the size that it has in the archive, its block and its pax records."""
        records: dict[bytes, bytes] = {}
        long_names: dict[bytes, bytes] = {}
        self._header_bytes = 0
        while not _END.startswith(block := self._read(_BLOCK)):
            entry = _parse_header(block)
            if entry.kind not in b"xgLK":
                self._count()
                records |= long_names
                return _plain(_extend(entry, records) if records else entry), block, records
            data = self._read_extension(entry.size)
            if entry.kind == _PAX:
                records = _records(data)
            elif entry.kind in (_LONG_PATH, _LONG_TARGET) and (name := _text(data)):
                long_names[b"path" if entry.kind == _LONG_PATH else b"linkpath"] = name
        # Entries behind a single empty block would be lost in silence.
        if not _END.startswith(self._read(_BLOCK)):
            raise ValueError
        return None

    def _expand(self, entry: Entry, block: bytes, records: dict[bytes, bytes]) -> Entry:
        """Gives a sparse file its true name and size, and its fragments. Other entries stay as they are."""
        version = records.get(_SPARSE + b"major", b""), records.get(_SPARSE + b"minor", b"")
        listed = records.get(_SPARSE + b"map", b"")
        size = int(records.get(_SPARSE + b"size") or records.get(_SPARSE + b"realsize") or entry.size)
        if entry.kind == _SPARSE_FILE:
            numbers = self._read_old_map(block)
            size = _number(block[483:495])
        elif version == (b"1", b"0"):
            numbers = self._read_map()
        elif version in ((b"0", b"0"), (b"0", b"1")) or (listed and not any(version)):
            for _ in range(listed.count(b",") // (2 * _RECORDS_PER_ENTRY)):
                self._count()
            numbers = list(map(int, listed.split(b","))) if listed else []
        else:
            return entry
        fragments = list(zip(numbers[::2], numbers[1::2], strict=True))
        end = 0
        for at, length in fragments:
            if at < end or length < 0:
                raise ValueError
            end = at + length
        if entry.kind not in (FILE, _SPARSE_FILE) or end > size or sum(numbers[1::2]) != self._left:
            raise ValueError
        path = records.get(_SPARSE + b"name") or entry.path
        return entry._replace(path=path, kind=FILE, size=size, fragments=fragments)

    def _read_old_map(self, block: bytes) -> list[int]:
        """Reads the offsets and lengths of GNU's own format: four pairs in the header, and more behind it."""
        numbers: list[int] = []
        pairs = block[386:482]
        goes_on = block[482]
        while True:
            for at in range(0, len(pairs), 24):
                if not pairs[at]:
                    break
                numbers += _number(pairs[at : at + 12]), _number(pairs[at + 12 : at + 24])
            if not goes_on:
                return numbers
            block = self._read_extension(_BLOCK)
            pairs = block[:504]
            goes_on = block[504]

    def _read_map(self) -> list[int]:
        """Reads the lines in front of a file's contents: the number of fragments, and two for each."""
        numbers: list[int] = []
        rest = b""
        while not numbers or len(numbers) <= 2 * numbers[0]:
            self._left -= _BLOCK
            if self._left < 0 or len(rest) > _BLOCK:
                raise ValueError
            *lines, rest = (rest + self._read_extension(_BLOCK)).split(b"\n")
            numbers += map(int, lines)
        return numbers[1 : 1 + 2 * numbers[0]]


def _text(field: bytes) -> bytes:
    return field.partition(b"\0")[0]


def _number(field: bytes) -> int:
    if field[0] & 0x80:
        # GNU tar writes large and negative numbers in base 256.
        return int.from_bytes(field, signed=True) + (0 if field[0] & 0x40 else 0x80 << 8 * (len(field) - 1))
    return int(_text(field.strip(b" \0")) or b"0", 8)


def _parse_header(block: bytes) -> Entry:
    if len(block) < _BLOCK:
        raise ValueError
    name, mode, uid, gid, size, mtime, checksum, kind, target, magic, major, minor, tail, trailer = (
        _HEADER.unpack(block)
    )
    excess = sum(block.translate(None, b"\0")) - sum(checksum) + 8 * ord(" ") - _number(checksum)
    # Some old programs add the bytes up as signed numbers.
    if excess and excess != 256 * sum(byte >> 7 for byte in block):
        raise ValueError
    prefix, atime = _prefix_and_atime(magic, tail, trailer)
    # As in Go, which writes most layers: these kinds have no contents, whatever their size says.
    length = 0 if HARD_LINK <= kind <= FIFO else _number(size)
    if length < 0:
        raise ValueError
    is_device = kind in (CHARACTER_DEVICE, BLOCK_DEVICE) and magic.startswith(b"ustar")
    return Entry(
        prefix + b"/" + _text(name) if prefix else _text(name),
        kind,
        _number(mode) & 0o7777,
        _number(uid),
        _number(gid),
        _number(mtime) * NS_PER_SECOND,
        length,
        _text(target),
        {},
        atime * NS_PER_SECOND,
        (_number(major), _number(minor)) if is_device else (0, 0),
    )


def _prefix_and_atime(magic: bytes, tail: bytes, trailer: bytes) -> tuple[bytes, int]:
    """Reads the end of a header, where each format has other fields."""
    if magic.startswith(b"ustar\0"):
        return (_text(tail[:131]), _number(tail[131:143])) if trailer == b"tar\0" else (_text(tail), 0)
    if magic != _GNU or not tail[0]:
        return b"", 0
    try:
        return b"", _number(tail[:12])
    except ValueError:
        # Go before 1.8 wrote the prefix of ustar into GNU headers.
        return _text(tail), 0


def _records(data: bytes) -> dict[bytes, bytes]:
    """Parses a pax header, whose records are `LENGTH KEY=VALUE` and a newline."""
    records: dict[bytes, bytes] = {}
    # The oldest format of sparse files repeats two keys, where the next one has a single list.
    sparse_map = []
    at = 0
    while at < len(data):
        space = data.index(b" ", at, at + 20)
        end = at + int(data[at:space])
        if end <= space or data[end - 1 : end] != b"\n":
            raise ValueError
        key, value = data[space + 1 : end - 1].split(b"=", 1)
        if key in (_SPARSE + b"offset", _SPARSE + b"numbytes"):
            sparse_map.append(value)
        else:
            records[key] = value
        at = end
    return records | {_SPARSE + b"map": b",".join(sparse_map)} if sparse_map else records


def _time_ns(text: bytes | None, default: int) -> int:
    seconds, _, fraction = (text or b"").partition(b".")
    return int(seconds + fraction[:9].ljust(9, b"0")) if seconds else default


def _extend(entry: Entry, records: dict[bytes, bytes]) -> Entry:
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


def _plain(entry: Entry) -> Entry:
    """Turns the kinds of old archives into those of today."""
    if entry.kind not in (_OLD_FILE, _CONTIGUOUS_FILE):
        return entry
    return entry._replace(kind=DIRECTORY, size=0) if entry.path.endswith(b"/") else entry._replace(kind=FILE)
