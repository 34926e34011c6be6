"""Packs files into layers that depend only on their names, their contents and whether they are executable."""

import asyncio
import os
import re
import stat
import tarfile
import zlib
from collections import defaultdict
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final, NamedTuple

from orchestra.base.system.portability import IS_WINDOWS, is_executable, link_target
from orchestra.images.building.folders import Entry
from orchestra.images.building.images import Blob, BuildError
from orchestra.images.oci.digests import Digester
from orchestra.images.oci.manifests import Descriptor
from orchestra.images.oci.media_types import OCI_LAYER_GZIP
from orchestra.images.workplace import Workplace

_LARGE_BYTES: Final = 1 << 18
_GROUPS: Final = 16
_NOTES_MAX: Final = 1000
# Every file in a layer gets this time, 1980-01-02. Zip files, and so some programs, allow no earlier year.
_TIME: Final = 315_619_200
_NOTE: Final = re.compile(rb"(sha256:[0-9a-f]{64}) (\d+) (sha256:[0-9a-f]{64})")


class Layer(NamedTuple):
    """A layer of an image."""

    blob: Blob
    # The digest of the uncompressed archive.
    diff_id: str


def split(entries: Sequence[Entry]) -> list[list[Entry]]:
    """Divides files among layers, so that a small change leaves most layers as they are.

    Large files are kept apart from small ones. A file's name picks its layer, so a new file moves no other.
    """
    parents = {each.name.rpartition("/")[0] for each in entries}
    sized = [
        (each, each.status.st_size if stat.S_ISREG(each.status.st_mode) else 0)
        for each in entries
        if each.name not in parents
    ]
    # Creating a file costs a node about as much as writing a few blocks.
    are_few = sum(size + 4096 for _, size in sized if size < _LARGE_BYTES) < 4 * _LARGE_BYTES
    groups = defaultdict(list)
    for each, size in sized:
        is_small = size < _LARGE_BYTES
        number = 0 if is_small and are_few else zlib.crc32(os.fsencode(each.name)) % _GROUPS
        groups[is_small, number].append(each)
    return [groups[key] for key in sorted(groups)]


async def layer_of(entries: Sequence[Entry], place: Workplace, listed_ns: int) -> Layer:
    """Packs files into a layer, or reuses the digests that an earlier build has cached for them.

    The files are read only if their status has changed since then, or if the receiver lacks the layer.
    `listed_ns` is a time just before their status was read.

    Raises: BuildError, OSError.
    """
    note = place.cached("layers", (zlib.ZLIB_RUNTIME_VERSION, fingerprint(entries)))
    if note.exists() and (found := _NOTE.fullmatch(note.read_bytes())):
        known = Descriptor(OCI_LAYER_GZIP, found[1].decode(), int(found[2]))

        async def pack_again() -> Path:
            path = place.new_path()
            if (await asyncio.to_thread(_pack, entries, path)).blob.descriptor != known:
                note.unlink(missing_ok=True)
                raise BuildError("a file has changed while it was read: try again")
            return path

        return Layer(Blob(known, pack_again), found[3].decode())
    layer = await asyncio.to_thread(_pack, entries, place.new_path())
    if all(_is_settled(each.status, listed_ns) for each in entries):
        made = place.new_path()
        made.write_text(f"{layer.blob.descriptor.digest} {layer.blob.descriptor.size} {layer.diff_id}")
        place.keep(made, note, _NOTES_MAX)
    return layer


def fingerprint(entries: Sequence[Entry]) -> object:
    """Returns a value that changes whenever one of the files does."""
    return [
        (name, source, status.st_mode, status.st_ino, status.st_size, status.st_mtime_ns, status.st_ctime_ns)
        for name, source, status in entries
    ]


def _is_settled(status: os.stat_result, now_ns: int) -> bool:
    """Whether a file's last change is so long ago that another one would show in its times.

    Two changes within one tick of the file system's clock leave the same times.
    """
    # On Windows, st_ctime is when the file was created.
    changed_ns = status.st_mtime_ns if IS_WINDOWS else status.st_ctime_ns
    tick_ns = 20_000_000 if changed_ns % 10_000_000 else 2_000_000_000
    return now_ns - changed_ns > tick_ns


def _pack(entries: Sequence[Entry], path: Path) -> Layer:
    plain = Digester()
    packed = Digester()
    compressor = zlib.compressobj(1, wbits=16 + zlib.MAX_WBITS)
    with path.open("wb") as file:
        for piece in _archive(entries):
            plain.update(piece)
            file.write(data := compressor.compress(piece))
            packed.update(data)
        file.write(data := compressor.flush())
        packed.update(data)
        return Layer(Blob(Descriptor(OCI_LAYER_GZIP, packed.digest(), file.tell()), path), plain.digest())


def _archive(entries: Sequence[Entry]) -> Iterator[bytes]:
    folders = set()
    for name, source, status in entries:
        if "/.wh." in name:
            raise BuildError(f"{source}: in an image, a name that starts with .wh. deletes a file; rename it")
        parts = name.split("/")
        for count in range(1, len(parts) + stat.S_ISDIR(status.st_mode)):
            if (folder := "/".join(parts[:count])) not in folders:
                folders.add(folder)
                yield _header(folder, tarfile.DIRTYPE, 0o755)
        if stat.S_ISLNK(status.st_mode):
            yield _header(name, tarfile.SYMTYPE, 0o777, target=link_target(source))
        elif stat.S_ISREG(status.st_mode):
            left = status.st_size
            yield _header(
                name, tarfile.REGTYPE, 0o755 if is_executable(source, status.st_mode) else 0o644, left
            )
            with open(source, "rb") as file:
                while left >= 0 and (data := file.read(_LARGE_BYTES)):
                    left -= len(data)
                    yield data
            if left:
                raise BuildError(f"{source} has changed while it was read: try again, or leave it out")
            yield bytes(-status.st_size % tarfile.BLOCKSIZE)
    yield bytes(2 * tarfile.BLOCKSIZE)


def _header(name: str, kind: bytes, mode: int, size: int = 0, target: str = "") -> bytes:
    info = tarfile.TarInfo(name)
    info.type = kind
    info.mode = mode
    info.size = size
    info.linkname = target
    info.mtime = _TIME
    return info.tobuf(tarfile.PAX_FORMAT, "utf-8")
