"""Reads a Docker volume or a folder, and turns it into the frames from which a node restores a volume.

Root reads the volume's folder, which is exact. Otherwise the engine sends a tar archive, which needs no
program in any image, but has times in whole seconds and no extended attributes except capabilities. Blocks of
zeros become holes either way. All functions block, and hold no more than a block of a file's content.
"""

import io
import os
import stat
import tarfile
from collections.abc import Generator, Iterable, Iterator
from http.client import HTTPException
from pathlib import Path
from typing import IO, Final, NamedTuple

from orchestra.base.errors import OrchestraError
from orchestra.base.system.portability import IS_LINUX
from orchestra.base.units import NS_PER_SECOND
from orchestra.features.compose.commands.data.docker_client import DockerClient
from orchestra.pb.trees_v1_pb2 import Attribute, Block, Entry, Frame
from orchestra_agent.features.volume_copies.copier import tree

# Where the container from which the archive is read has the volume.
MOUNT_POINT: Final = "/volume"
# A message of the call PutVolume has at most 1 MiB.
_CHUNK_BYTES: Final = 512 << 10
_ATTRIBUTE_PREFIX: Final = "SCHILY.xattr."
_FILE_TYPES: Final = {
    tarfile.DIRTYPE: stat.S_IFDIR,
    tarfile.SYMTYPE: stat.S_IFLNK,
    tarfile.FIFOTYPE: stat.S_IFIFO,
    tarfile.CHRTYPE: stat.S_IFCHR,
    tarfile.BLKTYPE: stat.S_IFBLK,
}


class File(NamedTuple):
    """A file of any type. Its blocks have to be read before the next file."""

    entry: Entry
    # The offset, hash and data of each block that is not all zeros.
    blocks: Iterable[tuple[int, bytes, bytes]] = ()


def files_in_folder(folder: Path) -> Iterator[File]:
    for item in tree.walk(folder):
        yield File(item.entry, tree.blocks(item) if item.entry.size else ())


def files_in_own_folder(folder: str) -> Iterator[File]:
    """Yields the files of a folder on any system, as an archive would have them. Raises: OrchestraError."""
    with tarfile.open(fileobj=io.BytesIO(), mode="w") as archive:
        # Each entry is a path, and its name in the archive.
        pending = [(os.path.realpath(folder), "top")]
        while pending:
            path, name = pending.pop()
            try:
                member = archive.gettarinfo(path, name)
                if member is None:
                    # It is a socket.
                    continue
                if not IS_LINUX:
                    # As in Docker Desktop, every user of a container may use the files.
                    member.uid = member.gid = 0
                    member.mode |= (member.mode >> 6 & 0o7) * 0o11
                if member.isdir():
                    children = sorted(os.listdir(path), key=_encode, reverse=True)
                    pending += [(os.path.join(path, each), f"{name}/{each}") for each in children]
                if member.isreg():
                    with open(path, "rb") as content:
                        yield File(_entry_of(member, (0, 0)), _blocks_of_file(content, path, member.size))
                else:
                    yield File(_entry_of(member, (0, 0)))
            except OSError as error:
                raise OrchestraError(f"cannot read {path}: {error.strerror}") from None


def _blocks_of_file(content: IO[bytes], path: str, size: int) -> Iterator[tuple[int, bytes, bytes]]:
    try:
        yield from _blocks_of(content)
    except OSError as error:
        raise OrchestraError(f"cannot read {path}: {error.strerror}") from None
    if content.tell() != size:
        raise OrchestraError(f"{path} has changed while it was copied")


def files_in_container(client: DockerClient, container: str, root_ids: tuple[int, int]) -> Iterator[File]:
    """Yields the files at a container's MOUNT_POINT. `root_ids` is that of `EngineFacts`."""
    with client.response("GET", f"/containers/{container}/archive", {"path": MOUNT_POINT}) as response:
        yield from files_in_archive(response, root_ids)


def files_in_archive(stream: IO[bytes], root_ids: tuple[int, int] = (0, 0)) -> Iterator[File]:
    """Yields the files in the one top folder of a tar archive. Raises: OrchestraError."""
    try:
        with tarfile.open(fileobj=stream, mode="r|", encoding="utf-8", bufsize=tree.BLOCK_BYTES) as archive:
            while (member := archive.next()) is not None:
                content = archive.extractfile(member) if member.isreg() else None
                yield File(
                    _entry_of(member, root_ids), () if content is None else _blocks_in_archive(content)
                )
                archive.members.clear()  # type: ignore[attr-defined]
    except tarfile.TarError as error:
        raise OrchestraError(f"Docker has sent a damaged archive: {error}") from None


def _entry_of(member: tarfile.TarInfo, root_ids: tuple[int, int]) -> Entry:
    if member.islnk():
        return Entry(path=_path_of(member.name), same_as=_path_of(member.linkname))
    time_ns = int(member.mtime) * NS_PER_SECOND
    attributes = sorted(
        (_encode(key.removeprefix(_ATTRIBUTE_PREFIX)), _encode(value))
        for key, value in member.pax_headers.items()
        if key.startswith(_ATTRIBUTE_PREFIX) and key != f"{_ATTRIBUTE_PREFIX}security.selinux"
    )
    root_uid, root_gid = root_ids
    return Entry(
        path=_path_of(member.name),
        mode=_FILE_TYPES.get(member.type, stat.S_IFREG) | stat.S_IMODE(member.mode),
        uid=member.uid - root_uid if member.uid >= root_uid else member.uid,
        gid=member.gid - root_gid if member.gid >= root_gid else member.gid,
        mtime_ns=time_ns,
        atime_ns=time_ns,
        size=member.size if member.isreg() else 0,
        target=_encode(member.linkname),
        device=os.makedev(member.devmajor, member.devminor) if member.ischr() or member.isblk() else 0,
        attributes=[Attribute(name=name, value=value) for name, value in attributes],
    )


def _encode(text: str) -> bytes:
    return text.encode(errors="surrogateescape")


def _path_of(name: str) -> bytes:
    return _encode(name.partition("/")[2])


def _blocks_of(content: IO[bytes]) -> Iterator[tuple[int, bytes, bytes]]:
    zeros = bytes(tree.BLOCK_BYTES)
    offset = 0
    while data := content.read(tree.BLOCK_BYTES):
        if not zeros.startswith(data):
            yield offset, tree.block_hash(data), data
        offset += len(data)


def _blocks_in_archive(content: IO[bytes]) -> Iterator[tuple[int, bytes, bytes]]:
    try:
        yield from _blocks_of(content)
    except (tarfile.TarError, OSError, HTTPException) as error:
        raise OrchestraError(f"Docker's archive has ended early: {error!r}") from None


def chunks_of(files: Iterable[File]) -> Generator[bytes, None, None]:
    """Yields a recording of the frames of `copier/sender.py`, in pieces. It ends with the files' checksum."""
    pending = bytearray()
    for frame in _frames_of(files):
        data = frame.SerializeToString()
        pending += len(data).to_bytes(4) + data
        while len(pending) >= _CHUNK_BYTES:
            yield bytes(pending[:_CHUNK_BYTES])
            del pending[:_CHUNK_BYTES]
    yield bytes(pending)


def _frames_of(files: Iterable[File]) -> Iterator[Frame]:
    digests = {}
    for entry, blocks in files:
        # The receiver has the volume's own folder already.
        yield Frame(create=entry) if entry.path else Frame(entry=entry)
        hashes = bytearray()
        for offset, digest, data in blocks:
            hashes += tree.BLOCK_HASH.pack(offset, digest)
            yield Frame(block=Block(offset=offset, data=data))
        entry.hashes = bytes(hashes)
        digests[entry.path] = tree.entry_digest(entry)
    yield Frame(end=tree.checksum_of_digests(digests))
