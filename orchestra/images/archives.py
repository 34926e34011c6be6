"""Reads and writes images as files: OCI layouts, in folders or archives, and the output of `docker save`."""

import asyncio
import gzip
import hashlib
import io
import lzma
import posixpath
import shutil
import tarfile
import zlib
from collections.abc import Sequence
from functools import cache
from pathlib import Path
from typing import IO, Any, Final, NamedTuple

from orchestra.base.system.portability import open_to_read
from orchestra.images.oci import media_types
from orchestra.images.oci.digests import digest_of
from orchestra.images.oci.documents import load_object, member, members
from orchestra.images.oci.errors import FormatError
from orchestra.images.oci.manifests import (
    DESCRIPTORS_MAX,
    MANIFEST_BYTES_MAX,
    Descriptor,
    Index,
    parse_manifest,
)
from orchestra.images.trees import Blob, BuildError, ImageTree, canonical_json, image_of, index_of, load_tree
from orchestra.images.workspace import BuildWorkspace

_TAR_ENTRIES_MAX: Final = 20_000
_TAR_HEADER_BYTES_MAX: Final = 1 << 13
# The annotations with which an OCI layout names its images.
_NAME: Final = "io.containerd.image.name"
_REF: Final = "org.opencontainers.image.ref.name"
# The media type of a compressed layer, by its first three bytes.
_LAYER_TYPES: Final = {
    b"\x1f\x8b\x08": media_types.OCI_LAYER_GZIP,
    b"\x28\xb5\x2f": media_types.OCI_LAYER_ZSTD,
}


class NamedImage(NamedTuple):
    """An image with the name that it has in an archive."""

    # The image's reference, or "" if the archive gives none.
    name: str
    image: ImageTree


def is_layout(path: Path) -> bool:
    """Whether a path is a folder in the OCI image layout."""
    return (path / "oci-layout").is_file()


async def read_archive(path: Path, workspace: BuildWorkspace) -> list[NamedImage]:
    """Returns the images in an archive or an OCI layout, of which there is at least one.

    The digests of an OCI layout's layers are not checked here, but by the registry that they are pushed to.

    Raises: BuildError, OSError.
    """
    try:
        if path.is_dir():
            inside = (*path.glob("index.json"), *path.glob("blobs/*/*"))
            files = {each.relative_to(path).as_posix(): each for each in inside if each.is_file()}
        else:
            files = await asyncio.to_thread(_unpack, path, workspace)
        if "index.json" in files:
            found = await _read_layout(files)
        elif "manifest.json" in files:
            found = await asyncio.to_thread(_read_docker_archive, files)
        else:
            raise FormatError("it has no index.json or manifest.json; use `docker save`, not `docker export`")
        if not found:
            raise FormatError("it lists no image")
    except FormatError as error:
        raise BuildError(f"cannot read images from {path}: {error}") from None
    return found


class _SizeLimitedTarInfo(tarfile.TarInfo):
    def _proc_member(self, archive: tarfile.TarFile) -> Any:
        """Refuses an oversized extended header, which tarfile would read into memory whatever its size.

        tarfile's source names this method as the hook for subclasses. No public method sees such a header.
        """
        if self.size < 0 or (not self.isreg() and self.size > _TAR_HEADER_BYTES_MAX):
            raise FormatError("it has a header that is too large")
        return super()._proc_member(archive)  # type: ignore[misc]


def _unzipped(file: io.BufferedReader) -> io.BufferedReader | gzip.GzipFile:
    """Decompresses a file if it is gzipped. tarfile would stop after the first of several gzip streams."""
    return gzip.GzipFile(fileobj=file) if file.peek(2).startswith(b"\x1f\x8b") else file


def _unpack(path: Path, workspace: BuildWorkspace) -> dict[str, Path]:
    """Copies an archive's files to scratch paths, and returns these by the names in the archive.

    The names are never used as paths on this machine, so a name such as `../x` can do no harm.
    """
    files = {}
    links = {}
    try:
        with (
            open_to_read(path) as file,
            tarfile.open(fileobj=_unzipped(file), mode="r|*", tarinfo=_SizeLimitedTarInfo) as archive,
        ):
            for count, each in enumerate(archive):
                if count == _TAR_ENTRIES_MAX:
                    raise FormatError(f"it has more than {_TAR_ENTRIES_MAX} entries")
                name = posixpath.normpath(each.name)
                if each.issym() or each.islnk():
                    start = posixpath.dirname(name) if each.issym() else ""
                    links[name] = posixpath.normpath(posixpath.join(start, each.linkname))
                elif each.isreg():
                    contents = archive.extractfile(each)
                    if not contents:
                        continue
                    workspace.check_free_space(each.size)
                    files[name] = workspace.new_path()
                    with files[name].open("wb") as copy:
                        shutil.copyfileobj(contents, copy)
    except (
        tarfile.TarError,
        EOFError,
        ValueError,
        TypeError,
        RecursionError,
        zlib.error,
        gzip.BadGzipFile,
        lzma.LZMAError,
    ) as error:
        raise FormatError(f"it is not a tar archive, or not a whole one ({error})") from None
    return files | {name: files[target] for name, target in links.items() if target in files}


def _file(files: dict[str, Path], name: str) -> Path:
    if (found := files.get(posixpath.normpath(name))) is None:
        raise FormatError(f"it lacks {name!r:.150}")
    return found


def _document(files: dict[str, Path], name: str) -> bytes:
    file = _file(files, name)
    if file.stat().st_size > MANIFEST_BYTES_MAX:
        raise FormatError(f"{name!r:.150} is larger than {MANIFEST_BYTES_MAX} bytes")
    return file.read_bytes()


def _blob_name(blob: Descriptor) -> str:
    return f"blobs/{blob.digest.replace(':', '/')}"


async def _read_layout(files: dict[str, Path]) -> list[NamedImage]:
    async def read_manifest(wanted: Descriptor) -> bytes | None:
        if _blob_name(wanted) not in files:
            return None
        data = _document(files, _blob_name(wanted))
        if digest_of(data, like=wanted.digest) != wanted.digest:
            raise FormatError(f"a manifest does not match its digest {wanted.digest}")
        return data

    index = parse_manifest(_document(files, "index.json"))
    if not isinstance(index, Index):
        return []
    found = []
    for each in index.manifests:
        # Some tools put a whole reference into this annotation, and others only a tag.
        ref = each.annotations.get(_REF, "")
        name = each.annotations.get(_NAME) or (ref if ":" in ref or "/" in ref else "")
        image = await load_tree(each, manifest=read_manifest, blob=lambda blob: files.get(_blob_name(blob)))
        if image is None:
            raise FormatError(f"it lacks parts of {name or each.digest!r:.300}")
        found.append(NamedImage(name, image))
    return found


def _read_docker_archive(files: dict[str, Path]) -> list[NamedImage]:
    """Reads the images of an archive in the format of `docker save`, which has a manifest.json."""

    @cache
    def layer(path: Path) -> Blob:
        with path.open("rb") as file:
            magic_number = file.read(3)
            file.seek(0)
            digest = f"sha256:{hashlib.file_digest(file, 'sha256').hexdigest()}"
        media_type = _LAYER_TYPES.get(magic_number, media_types.OCI_LAYER)
        return Blob(Descriptor(media_type, digest, path.stat().st_size), path)

    # The file is a JSON list. It is wrapped, because `load_object` accepts only objects.
    wrapped = b'{"images":%s}' % _document(files, "manifest.json")
    listed = load_object(wrapped, what="manifest.json", bytes_max=MANIFEST_BYTES_MAX)
    images = members(listed, "images", dict)
    if len(images) > DESCRIPTORS_MAX:
        raise FormatError(f"it lists more than {DESCRIPTORS_MAX} images")
    found = []
    for each in images:
        config = _document(files, member(each, "Config", str))
        layers = [layer(_file(files, name)) for name in members(each, "Layers", str)]
        rootfs = member(load_object(config, what="a config", bytes_max=MANIFEST_BYTES_MAX), "rootfs", dict)
        uncompressed_digests = {
            blob.descriptor.digest for blob in layers if blob.descriptor.media_type == media_types.OCI_LAYER
        }
        if not uncompressed_digests.issubset(members(rootfs, "diff_ids", str)):
            raise FormatError("a layer does not match its digest")
        image = image_of(config, layers)
        found += [NamedImage(name, image) for name in members(each, "RepoTags", str) or [""]]
    return found


async def write_archive(images: Sequence[NamedImage], file: IO[bytes]) -> None:
    """Writes images as a tar archive in the OCI layout, with the manifest.json that older Dockers need.

    Raises: OrchestraError, OSError.
    """
    listed = []
    for_docker = []
    for name, image in images:
        descriptor = image.descriptor._replace(annotations={_NAME: name, _REF: name})
        listed.append(image._replace(descriptor=descriptor))
        # manifest.json cannot describe an index, so of a multi-platform image it lists only the first image.
        config, *layers = (_blob_name(each.descriptor) for each in image.all_images()[0].blobs)
        for_docker.append({"Config": config, "Layers": layers, "RepoTags": [] if "@" in name else [name]})
    index = index_of(listed)
    documents = {
        "oci-layout": canonical_json({"imageLayoutVersion": "1.0.0"}),
        "index.json": index.data,
        "manifest.json": canonical_json(for_docker),
        # The manifests. `[:-1]` omits the top-level index, which is already written as index.json.
        **{_blob_name(each.descriptor): each.data for each in index.all_images()[:-1]},
    }
    with tarfile.open(fileobj=file, mode="w|") as archive:
        for name, data in documents.items():
            _add(archive, name, data)
        for blob in index.all_blobs():
            contents = await blob.get()
            _add(archive, _blob_name(blob.descriptor), contents)
            # If `blob.contents` is a function, `get` has just called it to build or download a temporary
            # file. Delete that file to save disk space.
            if callable(blob.contents) and isinstance(contents, Path):
                contents.unlink()


def _add(archive: tarfile.TarFile, name: str, contents: bytes | Path) -> None:
    info = tarfile.TarInfo(name)
    info.size = len(contents) if isinstance(contents, bytes) else contents.stat().st_size
    with io.BytesIO(contents) if isinstance(contents, bytes) else contents.open("rb") as file:
        archive.addfile(info, file)
