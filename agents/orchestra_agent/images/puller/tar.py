"""Reads a tar stream in the ustar, pax or GNU format. Pure.

Python's tarfile is not safe for untrusted archives: it reads extended headers of any size into memory, and
keeps every entry.

Source: POSIX, pax, "pax Interchange Format".
"""

import struct
from collections.abc import Callable, Iterator
from typing import Final, NamedTuple

from orchestra.base.units import NS_PER_SECOND
from orchestra_agent.images.puller.limits import HEADER_BYTES_MAX, Refused

FILE, HARD_LINK, SYMLINK, CHARACTER_DEVICE, BLOCK_DEVICE, DIRECTORY, FIFO = b"0123456"
_BLOCK: Final = 512
_END: Final = bytes(_BLOCK)
_HEADER: Final = struct.Struct("100s8s8s8s12s12s8sB100s6s82x155s12x")
_XATTR: Final = b"SCHILY.xattr."
_GNU_NAMES: Final = {ord("L"): b"path", ord("K"): b"linkpath"}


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


class TarReader:
    """Iterates over the entries of an archive that arrives in `pieces`, none of which may be empty.

    `count` lets the caller limit the work: it is called for each entry, and again whenever extended headers
    have cost about as much as an entry. Raises: Refused.
    """

    def __init__(self, pieces: Iterator[bytes], count: Callable[[], None]) -> None:
        self._pieces, self._count = pieces, count
        self._piece = memoryview(b"")
        # How many bytes of the current entry's contents are still unread.
        self._left = 0

    def __iter__(self) -> Iterator[Entry]:
        try:
            while entry := self._next():
                self._left = entry.size
                yield entry
                for _ in self.contents():
                    pass
                # Some tools end an archive right after its last byte of contents.
                self._read(-entry.size % _BLOCK)
        except ValueError:
            raise Refused("it is not a tar archive, or a damaged one") from None

    def contents(self) -> Iterator[memoryview]:
        """Yields the contents of the current entry, piece by piece."""
        while self._left:
            if not (part := self._take(self._left)):
                raise Refused("it ends within a file")
            self._left -= len(part)
            yield part

    def _take(self, most: int) -> memoryview:
        piece = self._piece or memoryview(next(self._pieces, b""))
        self._piece = piece[most:]
        return piece[:most]

    def _read(self, count: int) -> bytes:
        data = bytearray()
        while len(data) < count and (part := self._take(count - len(data))):
            data += part
        return bytes(data)

    def _next(self) -> Entry | None:
        extended: dict[bytes, bytes] = {}
        extended_bytes = 0
        while not _END.startswith(block := self._read(_BLOCK)):
            entry = _parse_header(block)
            if entry.kind not in b"xgLK":
                self._count()
                return _extend(entry, extended) if extended else entry
            if extended_bytes:
                self._count()
            extended_bytes += _BLOCK + entry.size
            if extended_bytes > HEADER_BYTES_MAX:
                raise Refused(f"an entry has more than {HEADER_BYTES_MAX} bytes of headers")
            data = self._read(entry.size + -entry.size % _BLOCK)[: entry.size]
            if entry.kind in _GNU_NAMES:
                extended[_GNU_NAMES[entry.kind]] = _text(data)
            elif entry.kind == ord("x"):
                for _ in range(data.count(b"\n") // 16):
                    self._count()
                extended.update(_records(data))
        return None


def _text(field: bytes) -> bytes:
    return field.partition(b"\0")[0]


def _number(field: bytes) -> int:
    if field[0] & 0x80:
        # GNU tar writes large numbers in base 256.
        return int.from_bytes(field if field[0] == 0xFF else field[1:], signed=field[0] == 0xFF)
    return int(field.strip(b" \0") or b"0", 8)


def _parse_header(block: bytes) -> Entry:
    if len(block) < _BLOCK:
        raise ValueError
    name, mode, uid, gid, size, mtime, checksum, kind, target, magic, prefix = _HEADER.unpack(block)
    if _number(checksum) != sum(block.translate(None, b"\0")) - sum(checksum) + 8 * ord(" "):
        raise ValueError
    path = _text(prefix) + b"/" + _text(name) if magic == b"ustar\0" and prefix[0] else _text(name)
    if kind in b"\x007":
        kind = DIRECTORY if path.endswith(b"/") else FILE
    # As in Go, which writes most layers: these kinds have no contents, whatever their size says.
    length = 0 if HARD_LINK <= kind <= FIFO else _number(size)
    if length < 0:
        raise ValueError
    owner = _number(uid), _number(gid)
    return Entry(
        path, kind, _number(mode) & 0o7777, *owner, _number(mtime) * NS_PER_SECOND, length, _text(target), {}
    )


def _records(data: bytes) -> Iterator[tuple[bytes, bytes]]:
    """Yields the keys and values of a pax header, whose records are `LENGTH KEY=VALUE` and a newline."""
    at = 0
    while at < len(data):
        space = data.index(b" ", at, at + 20)
        end = at + int(data[at:space])
        if end <= space or data[end - 1 : end] != b"\n":
            raise ValueError
        key, value = data[space + 1 : end - 1].split(b"=", 1)
        yield key, value
        at = end


def _extend(entry: Entry, extended: dict[bytes, bytes]) -> Entry:
    if any(key.startswith(b"GNU.sparse.") for key in extended):
        raise Refused("it has a sparse file: make the archive without --sparse")
    size = int(extended.get(b"size") or entry.size) if entry.kind == FILE else entry.size
    if size < 0:
        raise ValueError
    seconds, _, fraction = extended.get(b"mtime", b"").partition(b".")
    return entry._replace(
        path=extended.get(b"path") or entry.path,
        target=extended.get(b"linkpath") or entry.target,
        uid=int(extended.get(b"uid") or entry.uid),
        gid=int(extended.get(b"gid") or entry.gid),
        mtime_ns=int(seconds + fraction[:9].ljust(9, b"0")) if seconds else entry.mtime_ns,
        size=size,
        xattrs={key.removeprefix(_XATTR): value for key, value in extended.items() if key.startswith(_XATTR)},
    )
