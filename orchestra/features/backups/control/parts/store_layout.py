"""Cuts the store out of a backup's file as parts, and puts it back.

The store's records are grouped by their content, so a change alters only the part around it. A part is
compressed, encrypted with AES-SIV, which is deterministic, and stored as

    orchestra-SERIES-store/ID

ID is a hash of that file, so checking it needs no key. What remains of the backup is a *thin file*, which is
then encrypted like a whole one. It has the parts' key and order, and all other bytes, so joining gives the
exact original with its checksums. IDS_ITEM is stored in clear, for pruning.

The functions block, and raise OrchestraError and OSError.
"""

import hashlib
import hmac
import itertools
import json
import re
import zlib
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import Final, NamedTuple

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESSIV

from orchestra.base.errors import OrchestraError
from orchestra.pb.store_v1_pb2 import SnapshotChunk
from orchestra.store.persistence.backup_archive import DataArchive, snapshot_length
from orchestra.store.persistence.disk import SystemDisk
from orchestra.store.persistence.records import HEAD_BYTES, HEADER_BYTES, RECORD_OVERHEAD_BYTES
from orchestra.store.persistence.snapshots import read_chunks

IDS_ITEM: Final = "store-ids"
_MAGIC: Final = b"orchestra thin backup 1\n"
# The average size of a part before compression. An idle cluster changes about five parts between backups.
_PART_BYTES: Final = 128 << 10
_COMPRESSION_LEVEL: Final = 3
_DAMAGED_LIST: Final = "the backup's list of the store's parts is damaged: use another backup"


def store_folder(series: str) -> str:
    return f"orchestra-{series}-store"


def id_of(stored: bytes) -> str:
    return hashlib.sha256(stored).hexdigest()[:24]


class PartList(NamedTuple):
    """The parts of one backup's store, in order."""

    series: str
    ids: list[str]

    @property
    def folder(self) -> str:
        return store_folder(self.series)

    def encode(self) -> str:
        return " ".join([self.series, *self.ids])


def decode_part_list(text: str) -> PartList:
    if not re.fullmatch("[0-9a-f]{12}( [0-9a-f]{24})*", text):
        raise OrchestraError(_DAMAGED_LIST)
    series, *ids = text.split()
    return PartList(series, ids)


def part_list_in(archive: DataArchive) -> PartList | None:
    """Returns None if an encrypted backup has its store in its own file."""
    text = archive.read(IDS_ITEM).decode(errors="replace")
    return decode_part_list(text) if text else None


class ThinFile(NamedTuple):
    parts: PartList
    key: bytes
    # Where the parts' content goes, in order: after how many further bytes of `rest`, and how much of it.
    gaps: list[tuple[int, int]]
    rest: bytes

    def encode(self) -> bytes:
        head = json.dumps({"parts": self.parts.encode(), "key": self.key.hex(), "gaps": self.gaps})
        return _MAGIC + zlib.compress(b"%s\n%s" % (head.encode(), self.rest))


def decode_thin_file(content: bytes) -> ThinFile:
    try:
        head, _, rest = zlib.decompress(content.removeprefix(_MAGIC)).partition(b"\n")
        fields = json.loads(head)
        gaps = [(int(distance), int(length)) for distance, length in fields["gaps"]]
        return ThinFile(decode_part_list(fields["parts"]), bytes.fromhex(fields["key"]), gaps, rest)
    except (zlib.error, ValueError, KeyError, TypeError, OverflowError, RecursionError):
        raise OrchestraError(_DAMAGED_LIST) from None


def read_thin_file(file: Path) -> ThinFile | None:
    """Returns None if a decrypted backup has its store in its own file."""
    is_thin = SystemDisk().read(file, 0, len(_MAGIC)) == _MAGIC
    return decode_thin_file(file.read_bytes()) if is_thin else None


def split(file: Path, series: str, key: bytes, spool: Path) -> ThinFile:
    """Writes the parts of a plain backup into the folder `spool`."""
    disk = SystemDisk()
    chunks = read_chunks(disk, file, identity=None, end=snapshot_length(disk, file))
    gaps: list[tuple[int, int]] = []

    def records() -> Iterator[bytes]:
        # The first chunk is Raft's metadata.
        distance = HEADER_BYTES + len(next(chunks)) + RECORD_OVERHEAD_BYTES + HEAD_BYTES
        for chunk in chunks:
            gaps.append((distance, len(chunk)))
            distance = RECORD_OVERHEAD_BYTES
            yield from _records_in(chunk)

    cipher = _cipher(key)
    ids = []
    for content in _grouped(records()):
        stored = cipher.encrypt(zlib.compress(content, _COMPRESSION_LEVEL), None)
        ids.append(id_of(stored))
        (spool / ids[-1]).write_bytes(stored)
    rest = bytearray()
    with file.open("rb") as reader:
        for distance, length in gaps:
            rest += reader.read(distance)
            reader.seek(reader.tell() + length)
        rest += reader.read()
    return ThinFile(PartList(series, ids), key, gaps, bytes(rest))


def _records_in(chunk: bytes) -> Iterator[bytes]:
    """Cuts an encoded chunk between its records."""
    message = SnapshotChunk.FromString(chunk)
    sizes = [SnapshotChunk(base=[kv]).ByteSize() for kv in (*message.base, *message.history)]
    cuts = [0, *itertools.accumulate(sizes[:-1]), len(chunk)]
    return (chunk[start:stop] for start, stop in itertools.pairwise(cuts))


def _grouped(records: Iterable[bytes]) -> Iterator[bytes]:
    """Each record ends a part with a chance in proportion to its size. A large one is a part of its own."""
    part = bytearray()
    for record in records:
        if part and len(record) >= _PART_BYTES:
            yield bytes(part)
            part.clear()
        part += record
        if zlib.crc32(record) % _PART_BYTES < len(record):
            yield bytes(part)
            part.clear()
    if part:
        yield bytes(part)


def join(thin: ThinFile, read_part: Callable[[str], bytes], target: Path) -> None:
    """Writes the plain backup. `read_part` returns the stored part with an ID."""
    cipher = _cipher(thin.key)
    contents = (zlib.decompress(cipher.decrypt(read_part(each), None)) for each in thin.parts.ids)
    pending = bytearray()
    position = 0
    with target.open("wb") as writer:
        try:
            for distance, length in thin.gaps:
                while len(pending) < length:
                    pending += next(contents)
                writer.write(thin.rest[position : position + distance] + pending[:length])
                position += distance
                del pending[:length]
        except (InvalidTag, zlib.error, StopIteration):
            raise OrchestraError(_DAMAGED_LIST) from None
        writer.write(thin.rest[position:])


def _cipher(key: bytes) -> AESSIV:
    return AESSIV(hmac.digest(key, b"store", "sha512"))
