"""The sending side of a PersistentVolume copy: sends only the entries and blocks that the receiver lacks.

Orchestra can copy volumes between nodes, for example to move or replicate them. The node agent runs this code
when the control plane tells it to send a volume. `receiver.py` is the other side. Pods keep writing during
the copy, so it works like the live migration of a virtual machine: several *rounds* each send what has
changed since the round before, and only the last, short round runs with the pods paused.

An *entry* has the path and the attributes of a file of any type. A regular file's entry also has a `size`,
and in `hashes` one hash for each *block* (64 KiB of data) that is not all zeros. If a file has several hard
links, only the first of its paths gets a full entry. The entry of each further path just names that first
path in `same_as`. A TreeItem is a local file, with its `entry` and its stat result as `status`.

The two sides exchange *frames*, which are protobuf messages. The receiver begins by listing the files that it
already has, as `entry` frames followed by an `end`. Then the sender sends these frames:

- `create` has an entry, and replaces whatever is at its path with a new file.
- `entry` has an entry too, but only sets an existing file's attributes and size, and keeps its data.
- `block` has data for the file of the last `create` or `entry` frame.
- `remove` deletes a path.
- `end` finishes the transfer, and carries the checksum of the tree.
"""

import os
import stat
import time
from collections.abc import Callable
from contextlib import AbstractContextManager
from pathlib import Path
from typing import Final

from orchestra.base.errors import OrchestraError
from orchestra.base.system.disk_space import format_mebibytes
from orchestra.pb.copies_v1_pb2 import CopyResult
from orchestra.pb.trees_v1_pb2 import Block, Entry
from orchestra_agent.runtime.spawner.linux import mountinfo
from orchestra_agent.volumes.copier import tree
from orchestra_agent.volumes.copier.frames import FrameStream
from orchestra_agent.volumes.copier.tree import BLOCK_HASH, TreeItem

# A file is *settled* when its last change is at least this old. File timestamps are coarse, so a file that
# has changed more recently may change again without getting a new timestamp.
SETTLED_NS: Final = 2_000_000_000
# At most this many rounds run before the pause, and fewer if one sends less than `_SMALL_ROUND_BYTES`.
_ROUNDS_MAX: Final = 4
_SMALL_ROUND_BYTES: Final = 8 << 20
_NO_SPACE_MESSAGE: Final = "it needs {}, and its disk can spare {} before pods are evicted"

# Returns a context manager that keeps the volume's pods paused.
Pause = Callable[[], AbstractContextManager[object]]


def send_tree(frames: FrameStream, root: Path, cache_file: Path, pause: Pause | None) -> CopyResult:
    """Copies `root` to the receiver, and returns once the receiver has synced the copy to disk.

    `cache_file` caches the block hashes of the files in `root`. `pause` stops the writers for the last round,
    so that the copy shows a single point in time. Without it the copy may be inconsistent. It is still
    useful, because a later call has to send only the differences from it.

    Raises: OrchestraError, OSError.
    """
    hash_cache = tree.load_hashes(cache_file)
    sender = _Sender(frames, root, hash_cache)
    sender.check_space()
    for _ in range(_ROUNDS_MAX):
        if sender.send_round() < _SMALL_ROUND_BYTES or sender.is_up_to_date():
            break
    if pause is not None and not sender.is_up_to_date():
        with pause():
            sender.send_round()
            if sender.has_changed():
                raise OrchestraError("something other than the volume's pods keeps changing its files")
    checksum = tree.checksum(sender.receiver_tree)
    frames.send(end=checksum)
    if sender.hash_cache != hash_cache:
        tree.save_hashes(cache_file, sender.hash_cache)
    if frames.receive().end != checksum:
        raise OrchestraError("the copy has another checksum than the volume")
    size = sum(entry.size for entry in sender.receiver_tree.values())
    return CopyResult(checksum=checksum, size=size, sent=sender.sent)


class _Sender:
    """Sends the differences between a tree and the receiver's copy of it, in rounds."""

    def __init__(self, frames: FrameStream, root: Path, hash_cache: dict[str, bytes]) -> None:
        self._frames = frames
        self._root = root
        # The block hashes of the settled files, by their `TreeItem.version`: a string of a file's inode, size
        # and times. A file's hashes are the packed (offset, digest) of each block, in the format BLOCK_HASH.
        self.hash_cache = hash_cache
        # False if a write may leave a file's timestamps unchanged. No file then counts as settled.
        self._times_show_all_writes = not _is_in_memory(root)
        # The version of each file as the last round saw it, and whether all these files were settled.
        self._versions: list[str] = []
        self._all_settled = False
        # The bytes of all blocks that were sent.
        self.sent = 0
        # The receiver's entries by path, as they will be once it has applied everything that was sent.
        self.receiver_tree: tree.Tree = {}
        frame = frames.receive()
        while frame.HasField("entry"):
            self.receiver_tree[frame.entry.path] = frame.entry
            frame = frames.receive()
        # `frame` is now the `end` frame. Its field `room` is the [bytes, inodes] that the receiver can use
        # before its node evicts pods. Receivers of older releases leave it empty.
        self._receiver_space = list(frame.room)

    def check_space(self) -> None:
        """Raises NoSpaceForCopy, before anything is sent, if the copy cannot fit at the receiver."""
        if len(self._receiver_space) < 2:
            return
        free_bytes, free_inodes = self._receiver_space[:2]
        bytes_at_receiver = (
            sum(len(each.hashes) // BLOCK_HASH.size for each in self.receiver_tree.values())
            * tree.BLOCK_BYTES
        )
        sizes = [item.entry.size for item in tree.walk(self._root) if not item.entry.same_as]
        needed_inodes = len(sizes) - len(self.receiver_tree)
        if needed_inodes > free_inodes:
            raise tree.NoSpaceForCopy(_NO_SPACE_MESSAGE.format(f"{needed_inodes} inodes", free_inodes))
        # The exact count reads the files, so it is made only if their apparent sizes do not fit.
        if sum(sizes) - bytes_at_receiver > free_bytes:
            needed_bytes = self._bytes_in_blocks() - bytes_at_receiver
            if needed_bytes > free_bytes:
                raise tree.NoSpaceForCopy(
                    _NO_SPACE_MESSAGE.format(format_mebibytes(needed_bytes), format_mebibytes(free_bytes))
                )

    def _bytes_in_blocks(self) -> int:
        """Returns the disk space that a copy needs. Blocks of zeros become holes, and need none."""
        count = 0
        for item in tree.walk(self._root):
            size = item.entry.size
            if not size:
                continue
            hashes = self.hash_cache.get(item.version)
            if hashes is not None:
                count += min(size, len(hashes) // BLOCK_HASH.size * tree.BLOCK_BYTES)
            else:
                with tree.errors_with_path(item.entry.path):
                    count += sum(len(data) for _, _, data in tree.blocks(item))
        return count

    def has_changed(self) -> bool:
        """Returns whether any file was added or removed, or has a new size or time, since the last round."""
        return self._versions != [item.version for item in tree.walk(self._root)]

    def is_up_to_date(self) -> bool:
        """Returns whether it is certain that nothing has changed since the last round began."""
        return self._all_settled and not self.has_changed()

    def send_round(self) -> int:
        """Sends every difference once. Returns how many bytes of blocks it has sent."""
        before = self.sent
        local_tree = {}
        hash_cache = {}
        self._versions = []
        self._all_settled = True
        for item in tree.walk(self._root):
            entry = item.entry
            settled = self._times_show_all_writes and item.status.st_ctime_ns < time.time_ns() - SETTLED_NS
            # This turns an OSError into an OrchestraError that names the file.
            with tree.errors_with_path(entry.path):
                if settled and entry.size and item.version not in self.hash_cache:
                    # A write through mmap to a dirty page does not update the file's times. After a sync no
                    # page is dirty, so the next write changes the times and invalidates the cached hashes.
                    # `item.handle` is /proc/self/fd/N, where N is `tree.walk`'s descriptor of this file.
                    with tree.opened(item.handle, os.O_RDONLY) as fd:
                        os.fdatasync(fd)
                self._send(item)
            local_tree[entry.path] = entry
            if settled and entry.size:
                hash_cache[item.version] = entry.hashes
            self._versions.append(item.version)
            self._all_settled &= settled
        # Only the topmost removed path is sent. The receiver removes a directory with its contents.
        for path in self.receiver_tree.keys() - local_tree.keys():
            parent = local_tree.get(os.path.dirname(path))
            if parent is not None and stat.S_ISDIR(parent.mode):
                self._frames.send(remove=path)
        self.receiver_tree = local_tree
        self.hash_cache = hash_cache
        return self.sent - before

    def _send(self, item: TreeItem) -> None:
        """Sends the parts of one entry that the receiver lacks, and fills in the entry's hashes."""
        entry = item.entry
        old = self.receiver_tree.get(item.entry.path)
        # A hard link is always sent, because the file that it links to may have been created again.
        if old is None or entry.same_as or _immutable_properties(old) != _immutable_properties(entry):
            self._frames.send(create=entry)
            entry.hashes = self._send_blocks(item, b"")
        elif not entry.size or (old.size == entry.size and self.hash_cache.get(item.version) == old.hashes):
            entry.hashes = old.hashes if entry.size else b""
            # The comparison key covers everything but the access time.
            if tree.comparison_key(entry) != tree.comparison_key(old):
                self._frames.send(entry=entry)
        else:
            self._frames.send(entry=entry)
            entry.hashes = self._send_blocks(item, old.hashes)

    def _send_blocks(self, item: TreeItem, old_hashes: bytes) -> bytes:
        """Sends the blocks of a file that differ from `old_hashes`, and returns the file's new hashes."""
        if not item.entry.size:
            return b""
        old = dict(BLOCK_HASH.iter_unpack(old_hashes))
        hashes = bytearray()
        for offset, digest, data in tree.blocks(item):
            hashes += BLOCK_HASH.pack(offset, digest)
            if old.pop(offset, None) != digest:
                self._frames.send(block=Block(offset=offset, data=data))
                self.sent += len(data)
        # The remaining old blocks are all zeros now. A block without data makes a hole.
        for offset in old:
            if offset < item.entry.size:
                self._frames.send(block=Block(offset=offset))
        return bytes(hashes)


def _immutable_properties(entry: Entry) -> tuple[int, bytes, int]:
    """Returns the properties of an entry that cannot be changed in place, only by creating it again."""
    # `target` is the path that a symbolic link points to, and `device` is the number of a device file.
    return stat.S_IFMT(entry.mode), entry.target, entry.device


def _is_in_memory(root: Path) -> bool:
    """Returns whether a directory is on tmpfs or ramfs.

    Pages of such a file system are never clean, so file times do not show writes through mmap.
    """
    device = root.stat().st_dev
    number = f"{os.major(device)}:{os.minor(device)}"
    return any(each.device == number and each.type in ("tmpfs", "ramfs") for each in mountinfo.read())
