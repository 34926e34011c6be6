"""The sending side of a PersistentVolume copy: sends only the entries and blocks that the receiver lacks.

`receiver.py` is the other side, and `live/` makes the copy consistent while pods keep writing.

An *entry* has the path and the attributes of a file of any type. A regular file's entry also has a `size`,
and in `hashes` one hash for each *block* (64 KiB of data) that is not all zeros. If a file has several hard
links, only the first of its paths gets a full entry. The entry of each further path just names that first
path in `same_as`.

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
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Final

from orchestra.base.errors import OrchestraError
from orchestra.pb.copies_v1_pb2 import CopyResult
from orchestra.pb.trees_v1_pb2 import Block, Entry
from orchestra_agent.features.volume_copies.copier import tree
from orchestra_agent.features.volume_copies.copier.frames import FrameStream
from orchestra_agent.features.volume_copies.copier.live.changes import (
    is_settled,
    times_show_all_writes,
    tracking,
)
from orchestra_agent.features.volume_copies.copier.live.policy import CopyPolicy
from orchestra_agent.features.volume_copies.copier.live.rounds import Phase, catch_up
from orchestra_agent.features.volume_copies.copier.tree import BLOCK_HASH, TreeItem
from orchestra_agent.node.disk_health.readings import has_failed_since, read_file_system

# A draft gets at most this many passes, and fewer if one sends less than `_SMALL_PASS_BYTES`.
_PASSES_MAX: Final = 4
_SMALL_PASS_BYTES: Final = 8 << 20
# Hashes are remembered for live files of at least this size, and for so many blocks (64 GiB).
_REMEMBERED_FILE_BYTES_MIN: Final = 8 << 20
_REMEMBERED_BLOCKS_MAX: Final = 1 << 20


def send_tree(frames: FrameStream, root: Path, cache_file: Path, policy: CopyPolicy) -> CopyResult:
    """Copies `root` to the receiver, and returns once the receiver has synced the copy to disk.

    `cache_file` caches the block hashes of the files in `root`. Raises: OrchestraError, OSError.
    """
    file_system = read_file_system(str(root), None)
    # Btrfs, and ext4 in older kernels, show a failure only as "ro". A backup may be of any read-only mount.
    is_stopped = file_system is not None and (
        file_system.is_stopped or (file_system.is_read_only and not policy.allows_inconsistency)
    )
    if is_stopped and policy.needs_sound_source:
        raise OrchestraError("the volume's file system has failed, so the replica is kept as it is")
    hash_cache = tree.load_hashes(cache_file)
    sender = _Sender(frames, root, hash_cache, policy, is_stopped=is_stopped)
    sender.check_space()
    if policy.pause is None:
        result = CopyResult()
        for _ in range(_PASSES_MAX):
            if sender.send_all() < _SMALL_PASS_BYTES:
                break
    else:
        with tracking(root, policy) as tracker:
            sender.send_all()
            result = catch_up(sender, tracker, policy)
    # A failing file system may skip a folder's entries without an error, and the receiver would drop them.
    if not policy.allows_inconsistency and has_failed_since(file_system, read_file_system(str(root), None)):
        raise OrchestraError("the volume's file system has failed, so the copy may be incomplete")
    checksum = tree.checksum(sender.receiver_tree)
    frames.send(end=checksum)
    if sender.hash_cache != hash_cache and not is_stopped:
        tree.save_hashes(cache_file, sender.hash_cache)
    if frames.receive().end != checksum:
        raise OrchestraError("the copy has another checksum than the volume")
    result.checksum = checksum
    result.size = sum(entry.size for entry in sender.receiver_tree.values())
    result.sent = sender.sent
    result.is_rescue = is_stopped
    return result


class _Sender:
    """Sends the differences between a tree and the receiver's copy of it. It is a `rounds.Copy`."""

    def __init__(
        self,
        frames: FrameStream,
        root: Path,
        hash_cache: dict[str, bytes],
        policy: CopyPolicy,
        *,
        is_stopped: bool,
    ) -> None:
        self._frames = frames
        self._walk = partial(tree.walk, root, policy.is_excluded)
        # The block hashes of the settled files, by their `TreeItem.version`. A file's hashes are the packed
        # (offset, digest) of each block, in the format BLOCK_HASH.
        self.hash_cache = hash_cache
        # False if a write may leave a file's timestamps unchanged. No file then counts as settled.
        # Settling takes a sync, which fails on a stopped file system.
        self._times_show_all_writes = not is_stopped and times_show_all_writes(root)
        self._hash_by_fingerprint: dict[bytes, bytes] = {}
        # The bytes of all blocks that were sent.
        self.sent = 0
        # The receiver's entries by path, as they will be once it has applied everything that was sent.
        self.receiver_tree: tree.Tree = {}
        frame = frames.receive()
        while frame.HasField("entry"):
            self.receiver_tree[frame.entry.path] = frame.entry
            frame = frames.receive()
        # `frame` is now the `end` frame. Its field `room` is the [bytes, inodes] that the receiver can use
        # before its node evicts pods. It is empty for a backup, which has no receiver.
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
        sizes = [item.entry.size for item in self._walk() if not item.entry.same_as]
        needed_inodes = len(sizes) - len(self.receiver_tree)
        if needed_inodes > free_inodes:
            raise tree.NoSpaceForCopy(tree.NO_SPACE_MESSAGE.format(f"{needed_inodes} inodes", free_inodes))
        # The exact count reads the files, so it is made only if their apparent sizes do not fit.
        if sum(sizes) - bytes_at_receiver > free_bytes:
            tree.require_bytes(self._bytes_in_blocks() - bytes_at_receiver, free_bytes)

    def _bytes_in_blocks(self) -> int:
        """Returns the disk space that a copy needs. Blocks of zeros become holes, and need none."""
        count = 0
        for item in self._walk():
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

    def send_all(self) -> int:
        """Sends every difference once. Returns how many bytes of blocks it has sent."""
        before = self.sent
        paths = set()
        hash_cache = {}
        for item in self._walk():
            entry = item.entry
            settled = self._times_show_all_writes and is_settled(item.status)
            with tree.errors_with_path(entry.path):
                if settled and entry.size and item.version not in self.hash_cache:
                    # A write through mmap to a dirty page does not update the file's times. After a sync no
                    # page is dirty, so the next write changes the times and invalidates the cached hashes.
                    with tree.opened(item.handle, os.O_RDONLY) as fd:
                        os.fdatasync(fd)
                self._send(item, is_live=not settled)
            paths.add(entry.path)
            if settled and entry.size:
                hash_cache[item.version] = entry.hashes
        self.retain(paths.__contains__)
        self.hash_cache = hash_cache
        return self.sent - before

    def is_copied(self, path: bytes, inode: int | None, size: int) -> bool:
        entry = self.receiver_tree.get(path)
        return entry is not None and (bool(entry.same_as) or entry.size == size)

    def update(self, item: TreeItem, phase: Phase) -> None:
        entry = item.entry
        # Before the pause, a directory may have been away when it was its turn. The next round has it.
        if all(_has_parent(self.receiver_tree, path) for path in (entry.path, entry.same_as)):
            self._send(item, is_live=item.version not in self.hash_cache)

    def retain(self, exists: Callable[[bytes], bool]) -> None:
        kept: tree.Tree = {}
        # A directory precedes its files. The receiver removes or replaces it with its contents.
        for path, entry in self.receiver_tree.items():
            if not _has_parent(kept, path):
                continue
            if exists(path):
                kept[path] = entry
            else:
                self._frames.send(remove=path)
        self.receiver_tree = kept

    def _remembered_hash(self, data: bytes) -> bytes:
        from orchestra_agent.features.volume_copies.copier.live.fingerprints import fingerprint

        key = fingerprint(data)
        digest = self._hash_by_fingerprint.get(key) or tree.block_hash(data)
        if len(self._hash_by_fingerprint) < _REMEMBERED_BLOCKS_MAX:
            self._hash_by_fingerprint[key] = digest
        return digest

    def _send(self, item: TreeItem, *, is_live: bool) -> None:
        """Sends the parts of one entry that the receiver lacks, and fills in the entry's hashes.

        A live file may have changed without getting new times, and will probably be read again.
        """
        entry = item.entry
        old = self.receiver_tree.get(entry.path)
        cached = None if is_live else self.hash_cache.get(item.version)
        remembers = is_live and entry.size >= _REMEMBERED_FILE_BYTES_MIN
        hash_of = self._remembered_hash if remembers else tree.block_hash
        # A hard link is always sent, because the file that it links to may have been created again.
        if old is None or entry.same_as or _immutable_properties(old) != _immutable_properties(entry):
            self._frames.send(create=entry)
            entry.hashes = self._send_blocks(item, b"", hash_of)
        elif not entry.size or (old.size == entry.size and cached == old.hashes):
            entry.hashes = old.hashes if entry.size else b""
            if tree.comparison_key(entry) != tree.comparison_key(old):
                self._frames.send(entry=entry)
        else:
            self._frames.send(entry=entry)
            entry.hashes = self._send_blocks(item, old.hashes, hash_of)
        self.receiver_tree[entry.path] = entry

    def _send_blocks(self, item: TreeItem, old_hashes: bytes, hash_of: Callable[[bytes], bytes]) -> bytes:
        """Sends the blocks of a file that differ from `old_hashes`, and returns the file's new hashes."""
        if not item.entry.size:
            return b""
        old = dict(BLOCK_HASH.iter_unpack(old_hashes))
        hashes = bytearray()
        for offset, digest, data in tree.blocks(item, hash_of):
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


def _has_parent(entries: tree.Tree, path: bytes) -> bool:
    parent = entries.get(path.rpartition(b"/")[0])
    return not path or (parent is not None and stat.S_ISDIR(parent.mode))
