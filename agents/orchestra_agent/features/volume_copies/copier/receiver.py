"""The receiving side of a PersistentVolume copy: makes a local directory equal to the sender's.

The receiver first lists the files that it has, with a hash for each block. It then applies the differences
that the sender sends, and verifies a checksum of the tree. `sender.py` describes the entries and frames.

The sender is not trusted. Each path is opened component by component without following symbolic links, and
only regular files are opened for writing. No other process writes in the directory meanwhile.
"""

import contextlib
import ctypes
import itertools
import os
import stat
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from orchestra.base.errors import OrchestraError
from orchestra.base.system.disk_space import DiskBudget
from orchestra.pb.trees_v1_pb2 import Block, Entry, Frame
from orchestra_agent.features.volume_copies.copier import tree
from orchestra_agent.features.volume_copies.copier.frames import FrameStream
from orchestra_agent.features.volume_copies.copier.tree import handle_of, opened
from orchestra_agent.node.tree_removal import remove_tree

_LIBC: Final = ctypes.CDLL(None, use_errno=True)
# FALLOC_FL_KEEP_SIZE | FALLOC_FL_PUNCH_HOLE
_PUNCH_HOLE: Final = 3
# If more files have changed, one sync of the whole file system is faster than an fsync for each.
_FSYNCS_MAX: Final = 200
# Opens the file itself, even a symbolic link, without access to its contents.
_O_PATH_NOFOLLOW: Final = os.O_PATH | os.O_NOFOLLOW


def receive_tree(frames: FrameStream, root: Path, hashes_file: Path, disk_budget: DiskBudget) -> str:
    """Makes `root` equal to the sender's tree, and returns its checksum.

    It returns once the copy is on disk and has the same checksum as the sender's. The caller must then
    confirm the copy, by sending the checksum back in an `end` frame. `hashes_file` caches the block hashes of
    the files in `root`.

    Raises: OrchestraError, OSError; tree.NoSpaceForCopy as soon as `disk_budget` is used up.
    """
    # This function removes `hashes_file` before it writes, and saves it again at the end. So if `root` has
    # files but `hashes_file` is missing, an earlier copy was interrupted, and its writes may not be on disk.
    was_interrupted = not hashes_file.exists() and any(root.iterdir())
    local_tree, hash_cache = _scan_tree(root, tree.load_hashes(hashes_file), touched=set())
    for entry in local_tree.values():
        frames.send(entry=entry)
    # `room` is [bytes, inodes] that this disk can spare. The sender checks that the copy fits before it
    # sends anything. Only the presence of `end` matters here, since there is no checksum yet.
    frames.send(end="", room=disk_budget.remaining())
    hashes_file.unlink(missing_ok=True)
    tree.sync_directory(hashes_file.parent)
    with contextlib.closing(_Writer(root, local_tree, disk_budget)) as writer:
        while True:
            frame = frames.receive()
            if frame.HasField("end"):
                break
            writer.apply(frame)
        writer.finish(sync_all=was_interrupted)
    local_tree, hash_cache = _scan_tree(root, hash_cache, writer.touched)
    if tree.checksum(local_tree) != frame.end:
        raise OrchestraError(
            "the copy has another checksum than the volume: "
            "the disk is faulty, or its file system does not keep owners, modes, exact times or attributes"
        )
    tree.save_hashes(hashes_file, hash_cache)
    tree.sync_directory(root.parent)
    return frame.end


def receive_files(frames: FrameStream, root: Path, disk_budget: DiskBudget) -> None:
    """Works like `receive_tree` for an empty `root`, and a sender that has no checksum."""
    with contextlib.closing(_Writer(root, {}, disk_budget)) as writer:
        for frame in itertools.takewhile(lambda each: not each.HasField("end"), iter(frames.receive, None)):
            writer.apply(frame)
        writer.touched.discard(b"")
        writer.finish(sync_all=False)


def _scan_tree(
    root: Path, hash_cache: dict[str, bytes], touched: set[bytes]
) -> tuple[tree.Tree, dict[str, bytes]]:
    """Returns the entries of a tree with their block hashes, and the new cache of these hashes.

    It reads only the files that are in `touched` or are missing from `hash_cache`.
    """
    entries = {}
    hashes = {}
    for item in tree.walk(root):
        entry = entries[item.entry.path] = item.entry
        if not entry.size:
            continue
        if item.version in hash_cache and entry.path not in touched:
            entry.hashes = hash_cache[item.version]
        else:
            with tree.errors_with_path(entry.path):
                entry.hashes = b"".join(
                    tree.BLOCK_HASH.pack(offset, digest) for offset, digest, _ in tree.blocks(item)
                )
        hashes[item.version] = entry.hashes
    return entries, hashes


class _Writer:
    """Applies the sender's frames to the directory."""

    def __init__(self, root: Path, entries: tree.Tree, disk_budget: DiskBudget) -> None:
        self._root = root
        # The metadata that each path is to have: from the first scan, or from the sender's latest frame.
        self._entries = entries
        self._disk_budget = disk_budget
        # The entry to which the next blocks belong.
        self._current = Entry()
        # Its file descriptor, or -1 unless it is a regular file.
        self._file = -1
        # The paths that were changed. `finish` sets their metadata at the end, since writing would alter it.
        self.touched: set[bytes] = set()

    def close(self) -> None:
        if self._file >= 0:
            os.close(self._file)
        self._file = -1

    def apply(self, frame: Frame) -> None:
        if frame.HasField("block"):
            with tree.errors_with_path(self._current.path):
                self._write(frame.block)
            return
        self.close()
        if frame.HasField("remove"):
            with tree.errors_with_path(frame.remove), self._safe_path_for_change(frame.remove) as safe_path:
                _remove(safe_path)
            return
        entry = self._current = frame.create if frame.HasField("create") else frame.entry
        with tree.errors_with_path(entry.path):
            if entry.same_as:
                self._link(entry)
                return
            if frame.HasField("create"):
                self._create(entry)
            self._begin_entry(entry)

    @contextlib.contextmanager
    def _safe_path(self, path: bytes) -> Iterator[bytes]:
        """Validates a path from the sender, and yields an equivalent path that no symbolic link can redirect.

        Only its last component may be a symbolic link.
        """
        names = path.split(b"/") if path else [b"."]
        if path and (b"\0" in path or {b"", b".", b".."} & set(names) or len(names) > tree.DEPTH_MAX):
            raise OrchestraError(f"the other node has sent {path[:200]!r}, which is no path in a volume")
        fd = os.open(self._root, _O_PATH_NOFOLLOW | os.O_DIRECTORY)
        try:
            for name in names[:-1]:
                fd, parent = os.open(name, _O_PATH_NOFOLLOW | os.O_DIRECTORY, dir_fd=fd), fd
                os.close(parent)
            yield handle_of(fd).encode() + b"/" + names[-1]
        finally:
            os.close(fd)

    @contextlib.contextmanager
    def _safe_path_for_change(self, path: bytes) -> Iterator[bytes]:
        """Works like `_safe_path`, and also prepares the parent directory to create or remove the path."""
        if not path:
            raise OrchestraError("the other node asks to replace the volume's own directory")
        with self._safe_path(path) as safe_path:
            # A process that is not root cannot write in a read-only directory.
            os.chmod(os.path.dirname(safe_path), 0o700)
            self.touched.add(os.path.dirname(path))
            self.touched.discard(path)
            yield safe_path

    def _create(self, entry: Entry) -> None:
        # This fails with ENOSPC if the budget has no room for another file.
        self._disk_budget.check()
        with self._safe_path_for_change(entry.path) as safe_path:
            _remove(safe_path)
            if stat.S_ISDIR(entry.mode):
                os.mkdir(safe_path, 0o700)
            elif stat.S_ISLNK(entry.mode):
                os.symlink(entry.target, safe_path)
            else:
                os.mknod(safe_path, stat.S_IFMT(entry.mode) | 0o600, entry.device)

    def _link(self, entry: Entry) -> None:
        with self._safe_path(entry.same_as) as source, self._safe_path_for_change(entry.path) as safe_path:
            if not (os.path.lexists(safe_path) and os.path.samestat(os.lstat(source), os.lstat(safe_path))):
                _remove(safe_path)
                os.link(source, safe_path, follow_symlinks=False)

    def _begin_entry(self, entry: Entry) -> None:
        """Records an entry's new metadata. Resizes a regular file, and opens it for the next blocks."""
        with self._safe_path(entry.path) as safe_path, opened(safe_path, _O_PATH_NOFOLLOW) as fd:
            if stat.S_IFMT(os.fstat(fd).st_mode) != stat.S_IFMT(entry.mode):
                raise OrchestraError(f"the other node takes {entry.path[:200]!r} for another type of file")
            if stat.S_ISREG(entry.mode):
                os.chmod(handle_of(fd), 0o600)
                self._file = os.open(handle_of(fd), os.O_WRONLY)
                os.ftruncate(self._file, entry.size)
        self._entries[entry.path] = entry
        self.touched.add(entry.path)

    def _write(self, block: Block) -> None:
        offset = block.offset
        data = block.data
        if self._file < 0 or not 0 <= offset <= self._current.size - max(1, len(data)):
            raise OrchestraError("the other node has sent a block that belongs to no file")
        # A block without data is a hole. If the file system cannot punch holes, write zeros.
        if not data:
            length = min(tree.BLOCK_BYTES, self._current.size - offset)
            if _LIBC.fallocate(self._file, _PUNCH_HOLE, ctypes.c_int64(offset), ctypes.c_int64(length)):
                data = bytes(length)
        if data:
            self._disk_budget.check(len(data))
        while data:
            written = os.pwrite(self._file, data, offset)
            offset = offset + written
            data = data[written:]

    def finish(self, *, sync_all: bool) -> None:
        """Sets the owners, modes and times of the changed paths, and syncs them to disk.

        With `sync_all` it syncs the whole file system.
        """
        sync_all = sync_all or len(self.touched) > _FSYNCS_MAX
        if self.touched:
            for item in tree.walk(self._root):
                path = item.entry.path
                mode = item.entry.mode
                if path not in self.touched:
                    continue
                with tree.errors_with_path(path):
                    _set_attributes(item, self._entries[path])
                    if not sync_all and (stat.S_ISREG(mode) or stat.S_ISDIR(mode)):
                        with opened(item.handle, os.O_RDONLY) as fd:
                            os.fsync(fd)
        if sync_all:
            with opened(self._root, os.O_RDONLY) as fd:
                if _LIBC.syncfs(fd):
                    raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))


def _remove(safe_path: bytes) -> None:
    try:
        os.unlink(safe_path)
    except FileNotFoundError:
        return
    except IsADirectoryError:
        remove_tree(Path(os.fsdecode(safe_path)))


def _set_attributes(item: tree.TreeItem, entry: Entry) -> None:
    """Gives a file the owner, the extended attributes (`attributes`), the mode and the times of an entry."""
    handle = item.handle
    if stat.S_ISDIR(item.status.st_mode):
        # A process that is not root cannot set the attributes of a read-only directory.
        os.chmod(handle, 0o700)
    # The owner is set first, because chown clears the setuid bit and capabilities.
    os.chown(handle, entry.uid, entry.gid)
    if (present := tree.attributes_of(handle)) != list(entry.attributes):
        for attribute in present:
            os.removexattr(handle, attribute.name)
        for attribute in entry.attributes:
            os.setxattr(handle, attribute.name, attribute.value)
    if not stat.S_ISLNK(item.status.st_mode):
        os.chmod(handle, stat.S_IMODE(entry.mode))
    os.utime(handle, ns=tree.times_of(entry))
