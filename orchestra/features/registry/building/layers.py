"""Packs files into reproducible image layers.

A layer depends only on the names of its files, their contents, and whether they are executable. The digests
of each layer are cached by the files' status (their stat results), so an unchanged layer is neither packed
nor uploaded again.
"""

import asyncio
import os
import re
import stat
import tarfile
import zlib
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from typing import Final, NamedTuple

from orchestra.base.system.portability import IS_WINDOWS, is_executable, link_target
from orchestra.features.registry.building.folders import FileEntry
from orchestra.images.oci.digests import Digester
from orchestra.images.oci.manifests import Descriptor
from orchestra.images.oci.media_types import OCI_LAYER_GZIP
from orchestra.images.trees import Blob, BuildError
from orchestra.images.workspace import BuildWorkspace

# Files of this size or more go into other layers than smaller files.
_LARGE_BYTES: Final = 1 << 18
# The maximum number of layers for small files. Large files have the same maximum, counted separately.
_GROUPS: Final = 16
_CACHE_ENTRIES_MAX: Final = 1000
# Every file in a layer gets this mtime, 1980-01-02. A program that zips files may fail on an earlier year.
_MTIME: Final = 315_619_200
# A cache entry: the digest and the size of the compressed layer, and the digest of the uncompressed one.
_CACHE_ENTRY: Final = re.compile(rb"(sha256:[0-9a-f]{64}) (\d+) (sha256:[0-9a-f]{64})")


class BuiltLayer(NamedTuple):
    blob: Blob
    # The digest of the uncompressed archive.
    diff_id: str


def split_into_layers(entries: Sequence[FileEntry]) -> list[list[FileEntry]]:
    """Divides files among layers, so that a small change leaves most layers as they are.

    Large files are kept apart from small files. A hash of a file's name picks its layer, so adding a file
    moves no other file.
    """
    # A folder with contents needs no entry, because `_archive` adds the parent folders of each file.
    parents = {each.name.rpartition("/")[0] for each in entries}
    sized = [
        (each, each.status.st_size if stat.S_ISREG(each.status.st_mode) else 0)
        for each in entries
        if each.name not in parents
    ]
    # If the small files total less than 1 MiB, they share one layer. 4 KiB is added to each size, because
    # even an empty file takes time to create when a node unpacks the layer.
    small_share_a_layer = sum(size + 4096 for _, size in sized if size < _LARGE_BYTES) < 4 * _LARGE_BYTES
    groups = defaultdict(list)
    for each, size in sized:
        is_small = size < _LARGE_BYTES
        number = 0 if is_small and small_share_a_layer else zlib.crc32(os.fsencode(each.name)) % _GROUPS
        groups[is_small, number].append(each)
    return [groups[key] for key in sorted(groups)]


async def layer_of(entries: Sequence[FileEntry], workspace: BuildWorkspace, listed_ns: int) -> BuiltLayer:
    """Packs files into a layer, or reuses the digests that an earlier build has cached for them.

    With cached digests, the files are packed only if the layer has to be uploaded later. `listed_ns` is the
    Unix time just before the caller ran stat on the files. The digests are not cached if a file changed so
    shortly before that time that a further change might leave its timestamps the same.

    Raises: BuildError, OSError.
    """
    cache_entry = workspace.cache_path(kind="layers", key=(zlib.ZLIB_RUNTIME_VERSION, fingerprint(entries)))
    found = _CACHE_ENTRY.fullmatch(cache_entry.read_bytes()) if cache_entry.exists() else None
    if found:
        known = Descriptor(OCI_LAYER_GZIP, found[1].decode(), int(found[2]))

        async def pack_again() -> Path:
            path = workspace.new_path()
            if (await asyncio.to_thread(_pack, entries, path)).blob.descriptor != known:
                cache_entry.unlink(missing_ok=True)
                raise BuildError("a file has changed while it was read: try again")
            return path

        return BuiltLayer(Blob(known, pack_again), found[3].decode())
    layer = await asyncio.to_thread(_pack, entries, workspace.new_path())
    if all(_has_reliable_times(each.status, listed_ns) for each in entries):
        new_entry = workspace.new_path()
        new_entry.write_text(f"{layer.blob.descriptor.digest} {layer.blob.descriptor.size} {layer.diff_id}")
        workspace.add_to_cache(new_entry, cache_entry, count_max=_CACHE_ENTRIES_MAX)
    return layer


def fingerprint(entries: Sequence[FileEntry]) -> object:
    """Returns a value that changes whenever one of the files does."""
    return [
        (name, source, status.st_mode, status.st_ino, status.st_size, status.st_mtime_ns, status.st_ctime_ns)
        for name, source, status in entries
    ]


def _has_reliable_times(status: os.stat_result, now_ns: int) -> bool:
    """Returns whether a file's last change is so long ago that a new change would alter its timestamps.

    Two changes within one tick of the file system's clock leave the same times.
    """
    # On Windows, st_ctime is when the file was created.
    changed_ns = status.st_mtime_ns if IS_WINDOWS else status.st_ctime_ns
    # A round timestamp suggests a coarse file system, such as FAT with its ticks of 2 s.
    tick_ns = 20_000_000 if changed_ns % 10_000_000 else 2_000_000_000
    return now_ns - changed_ns > tick_ns


def compress_layer(archive: Path, path: Path) -> Blob:
    """Writes an uncompressed layer to `path` with gzip. Raises: OSError."""
    with archive.open("rb") as file:
        return _compress(iter(lambda: file.read(1 << 20), b""), path).blob


def _pack(entries: Sequence[FileEntry], path: Path) -> BuiltLayer:
    return _compress(_archive(entries), path)


def _compress(pieces: Iterable[bytes], path: Path) -> BuiltLayer:
    uncompressed = Digester()
    compressed = Digester()
    # Level 1 is the fastest. Adding 16 to `wbits` selects the gzip format.
    compressor = zlib.compressobj(1, wbits=16 + zlib.MAX_WBITS)
    with path.open("wb") as file:
        for piece in pieces:
            uncompressed.update(piece)
            data = compressor.compress(piece)
            file.write(data)
            compressed.update(data)
        data = compressor.flush()
        file.write(data)
        compressed.update(data)
        return BuiltLayer(
            Blob(Descriptor(OCI_LAYER_GZIP, compressed.digest(), file.tell()), path), uncompressed.digest()
        )


def _archive(entries: Sequence[FileEntry]) -> Iterator[bytes]:
    """Yields the bytes of an uncompressed tar archive, with an entry for each parent folder."""
    folders = set()
    for name, source, status in entries:
        if "/.wh." in name:
            raise BuildError(f"{source}: in an image, a name that starts with .wh. deletes a file; rename it")
        parts = name.split("/")
        folder_depth = len(parts) if stat.S_ISDIR(status.st_mode) else len(parts) - 1
        for count in range(1, folder_depth + 1):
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
                while left >= 0:
                    data = file.read(_LARGE_BYTES)
                    if not data:
                        break
                    left -= len(data)
                    yield data
            if left:
                raise BuildError(f"{source} has changed while it was read: try again, or leave it out")
            # Pad to a whole block.
            yield bytes(-status.st_size % tarfile.BLOCKSIZE)
    # Two empty blocks end the archive.
    yield bytes(2 * tarfile.BLOCKSIZE)


def _header(name: str, kind: bytes, mode: int, size: int = 0, target: str = "") -> bytes:
    info = tarfile.TarInfo(name)
    info.type = kind
    info.mode = mode
    info.size = size
    info.linkname = target
    info.mtime = _MTIME
    return info.tobuf(tarfile.PAX_FORMAT, "utf-8")
