"""Sends one file or folder of a backup: to the user as a tar archive, or to its volume's node."""

import asyncio
import itertools
import os
import stat
import tarfile
from collections.abc import AsyncIterator, Callable, Iterable, Iterator
from typing import Final

from orchestra.aio.waiting import in_daemon_thread
from orchestra.base.errors import OrchestraError
from orchestra.base.units import NS_PER_SECOND
from orchestra.client import Client
from orchestra.features.backups.control.recovery import names, paths
from orchestra.features.backups.control.recovery.catalog import Catalog
from orchestra.features.backups.control.recovery.paths import Hit
from orchestra.features.backups.control.recovery.selection import live_subjects, look_up
from orchestra.features.backups.control.restoring.files import volumes_of
from orchestra.features.backups.control.restoring.history import name_of
from orchestra.features.backups.control.restoring.workloads import live_objects
from orchestra.features.backups.model.claim_sources import is_mounted_storage
from orchestra.features.backups.model.inventory import data_sources
from orchestra.features.backups.restic import nodes
from orchestra.features.backups.restic.nodes import Node
from orchestra.features.backups.restic.snapshot_files import SnapshotFiles
from orchestra.objects.kinds import PERSISTENT_VOLUME
from orchestra.objects.volumes import links
from orchestra.objects.volumes.host_paths import is_within
from orchestra.pb.backups_v1_pb2 import VolumeInput
from orchestra.pb.recovery_v1_pb2 import Selection
from orchestra.pb.trees_v1_pb2 import Attribute, Block, Entry, Frame

_TOP: Final = b"restored"
# A gRPC message has at most 1 MiB.
_PIECE_BYTES: Final = 512 << 10
_BLOCK_BYTES: Final = 64 << 10
_INT64_MAX: Final = (1 << 63) - 1
_TAR_TYPES: Final = {
    stat.S_IFREG: tarfile.REGTYPE,
    stat.S_IFDIR: tarfile.DIRTYPE,
    stat.S_IFLNK: tarfile.SYMTYPE,
    stat.S_IFIFO: tarfile.FIFOTYPE,
    stat.S_IFCHR: tarfile.CHRTYPE,
    stat.S_IFBLK: tarfile.BLKTYPE,
}


def _tree(files: SnapshotFiles, path: bytes, top: Node) -> Iterator[tuple[Entry, Iterable[bytes]]]:
    """Yields `top` under the name `path`, and all below it, each with its content."""
    first_paths: dict[tuple[int, int], bytes] = {}
    for name, node in itertools.chain([(b"", top)], files.walk(top)):
        entry = _entry(path + b"/" + name if name else path, node)
        if stat.S_IFMT(entry.mode) not in _TAR_TYPES:
            continue
        if node["type"] == "file" and node.get("links", 1) > 1:
            first = first_paths.setdefault((node.get("device_id", 0), node.get("inode", 0)), entry.path)
            entry.same_as = b"" if first == entry.path else first
        yield entry, _content(files, entry, node)


def _entry(path: bytes, node: Node) -> Entry:
    mtime_ns = max(min(nodes.mtime_of(node), _INT64_MAX), -_INT64_MAX)
    return Entry(
        path=path,
        mode=nodes.mode_of(node),
        uid=node.get("uid", 0),
        gid=node.get("gid", 0),
        mtime_ns=mtime_ns,
        atime_ns=mtime_ns,
        size=node.get("size", 0) if node["type"] == "file" else 0,
        target=nodes.link_target_of(node),
        device=node.get("device", 0),
        attributes=[
            Attribute(name=name, value=value)
            for name, value in sorted(nodes.attributes_of(node).items())
            if name != b"security.selinux"
        ],
    )


def _content(files: SnapshotFiles, entry: Entry, node: Node) -> Iterator[bytes]:
    if entry.same_as or not stat.S_ISREG(entry.mode):
        return
    size = 0
    for chunk in files.content(node):
        size += len(chunk)
        if size > entry.size:
            break
        yield chunk
    if size != entry.size:
        raise OrchestraError(f"{os.fsdecode(entry.path)} has another size than its backup says")


def _pieces(parts: Iterable[bytes]) -> Iterator[bytes]:
    pending = bytearray()
    for part in parts:
        pending += part
        while len(pending) >= _PIECE_BYTES:
            yield bytes(pending[:_PIECE_BYTES])
            del pending[:_PIECE_BYTES]
    yield bytes(pending)


def _tar(files: SnapshotFiles, top: Node) -> Iterator[bytes]:
    for entry, content in _tree(files, _TOP, top):
        member = tarfile.TarInfo(os.fsdecode(entry.path))
        member.type = tarfile.LNKTYPE if entry.same_as else _TAR_TYPES[stat.S_IFMT(entry.mode)]
        member.size = 0 if entry.same_as else entry.size
        member.linkname = os.fsdecode(entry.same_as or entry.target)
        member.mode = stat.S_IMODE(entry.mode)
        member.uid = entry.uid
        member.gid = entry.gid
        member.mtime = entry.mtime_ns // NS_PER_SECOND
        yield member.tobuf(tarfile.PAX_FORMAT)
        yield from content
        yield bytes(-member.size % tarfile.BLOCKSIZE)
    yield bytes(2 * tarfile.BLOCKSIZE)


async def read_as_tar(catalog: Catalog, selection: Selection, write: Callable[[bytes], None]) -> None:
    """Passes the pieces of the archive to `write`, in another thread. Raises: OrchestraError."""
    found = await look_up(catalog, selection, await live_subjects(catalog))
    hit = await paths.find_one(catalog, selection, found, "--output=.")

    def send(files: SnapshotFiles) -> None:
        for piece in _pieces(_tar(files, hit.nodes[-1])):
            write(piece)

    await paths.read(catalog, hit, send)


def _frames(files: SnapshotFiles, hit: Hit) -> Iterator[Frame]:
    """Yields the folders on the way, which may be missing too, and then the path with all below it."""
    names = hit.path.split(b"/")
    for depth, folder in enumerate(hit.nodes[1:-1], 1):
        yield Frame(create=_entry(b"/".join(names[:depth]), folder))
    zeros = bytes(_BLOCK_BYTES)
    for entry, content in _tree(files, hit.path, hit.nodes[-1]):
        yield Frame(create=Entry(path=entry.path, same_as=entry.same_as) if entry.same_as else entry)
        offset = 0
        for chunk in content:
            for start in range(0, len(chunk), _BLOCK_BYTES):
                data = chunk[start : start + _BLOCK_BYTES]
                if not zeros.startswith(data):
                    yield Frame(block=Block(offset=offset + start, data=data))
            offset += len(chunk)
    yield Frame(end="")


async def _is_on_shared_storage(client: Client, target: VolumeInput) -> bool:
    """Whether a drill in a second cluster would reach the same files."""
    if target.volume:
        return is_mounted_storage(await client.get(PERSISTENT_VOLUME, "", target.volume))
    return bool(target.host_folder.nfs_server) or (await client.has_folder(target.host_folder)).is_remote


async def restore_in_place(catalog: Catalog, selection: Selection) -> None:
    """Puts a path back into its volume or folder, while the pods run. Raises: OrchestraError."""
    restore = catalog.restore
    found = await look_up(catalog, selection, await live_subjects(catalog))
    hit = await paths.find_one(catalog, selection, found)
    name = name_of(hit.version.saved)
    title = found.titles[name]
    if hit.version.saved.type == "dump":
        raise OrchestraError("a dump cannot be restored in place: fetch it with --output")
    if hit.is_whole_file or not hit.path:
        raise OrchestraError(f"the path is all of {title}: leave the path out, or set --output")
    live = next(
        (each for each in data_sources(await live_objects(restore.client)) if name_of(each.saved) == name),
        None,
    )
    if live is None:
        raise OrchestraError(f"{title} no longer exists: restore all of it, or set --output")
    target = VolumeInput(host_folder=live.folder, path=hit.path)
    if live.folder is None:
        target.volume = links.source_name(await restore.client.get(PERSISTENT_VOLUME, "", live.saved.volume))
    if name not in names.named_alone(found.matches) and await _is_on_shared_storage(restore.client, target):
        raise OrchestraError(
            f"{title} is on storage that another cluster may use too. To write there, repeat the command "
            f"with the name {names.Subject(names.VOLUME, *name)}"
        )
    path = os.fsdecode(hit.path)
    if live.folder:
        saved = volumes_of((await catalog.open(hit.version.backup)).file)[hit.version.saved].folder
        # Another machine has other disks.
        if saved and not set(saved.nodes).isdisjoint(live.folder.nodes):
            around = (each for each in saved.inner_mounts if is_within(path, each) or is_within(each, path))
            target.host_folder.inner_mounts.extend(around)
    catalog.lock([name])
    loop = asyncio.get_running_loop()

    async def pieces(parts: Iterator[bytes]) -> AsyncIterator[bytes]:
        while piece := await in_daemon_thread(lambda: next(parts, b"")):
            restore.progress.traffic.to_nodes += len(piece)
            yield piece

    def send(files: SnapshotFiles) -> str:
        size = sum(entry.size for entry, _ in _tree(files, hit.path, hit.nodes[-1]) if not entry.same_as)
        restore.progress.begin(f"restoring {path}", size)
        encoded = (frame.SerializeToString() for frame in _frames(files, hit))
        parts = _pieces(len(each).to_bytes(4) + each for each in encoded)
        put = restore.client.put_folder(target, pieces(parts))
        return asyncio.run_coroutine_threadsafe(put, loop).result().set_aside

    aside = await paths.read(catalog, hit, send)
    kept = f"; what it replaces is now {aside}" if aside else ""
    restore.reporter.print_line(f"{path} is restored in {title} of namespace {name.namespace}{kept}")
