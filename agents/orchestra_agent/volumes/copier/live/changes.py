"""Tracks which files of a tree have changed, without listing the whole tree again.

The tracker keeps an index with the version of each file. inotify and /proc tell which files to compare with
it. Where they cannot be relied on, all files are compared, which is slower but gives the same result.
"""

import contextlib
import os
import stat
import struct
import time
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator
from pathlib import Path
from typing import Final

from orchestra_agent.runtime.spawner.linux import mountinfo
from orchestra_agent.volumes.copier import tree
from orchestra_agent.volumes.copier.live.inotify import FolderWatches
from orchestra_agent.volumes.copier.live.open_files import find_open_files
from orchestra_agent.volumes.copier.live.policy import CopyPolicy

# A file is *settled* when its last change is at least this old. File timestamps are coarse, so a file that
# has changed more recently may change again without getting a new timestamp.
SETTLED_NS: Final = 2_000_000_000
# The file systems that only this kernel changes, and that have stable inode numbers.
_LOCAL_TYPES: Final = frozenset({"ext2", "ext3", "ext4", "xfs", "btrfs", "zfs", "f2fs", "bcachefs", "tmpfs"})
# A file's inode, its size if it is a regular file, a hash of its mode and times, and whether it has further
# hard links. Packed, to save memory.
_VERSION: Final = struct.Struct(">QQq?")
_INODE: Final = slice(8)
_SIZE: Final = slice(8, 16)
_IS_LINKED: Final = -1


def file_system_of(path: Path) -> tuple[str, str]:
    """Returns the type and the MAJOR:MINOR of a path's file system, or two empty strings in a chroot."""
    resolved = path.resolve()
    above = [each for each in reversed(mountinfo.read()) if resolved.is_relative_to(each.point)]
    mount = max(above, key=lambda each: len(each.point), default=None)
    return (mount.type, mount.device) if mount else ("", "")


def times_show_all_writes(root: Path) -> bool:
    """False in memory, where pages are never clean, so that a write through mmap leaves the times alone."""
    return file_system_of(root)[0] not in ("tmpfs", "ramfs")


def is_settled(status: os.stat_result) -> bool:
    """Whether the next write gives a file new times. A time far in the future is from a wrong clock."""
    return abs(time.time_ns() - status.st_ctime_ns) > SETTLED_NS


def _version(status: os.stat_result) -> bytes:
    size = status.st_size if stat.S_ISREG(status.st_mode) else 0
    is_linked = status.st_nlink > 1 and not stat.S_ISDIR(status.st_mode)
    rest = hash((status.st_mode, status.st_mtime_ns, status.st_ctime_ns))
    return _VERSION.pack(status.st_ino, size, rest, is_linked)


@contextlib.contextmanager
def tracking(root: Path, policy: CopyPolicy) -> Iterator["ChangeTracker"]:
    """Tracks the changes below `root` during a block. Raises: OrchestraError, OSError."""
    with tree.opened(root, os.O_PATH | os.O_DIRECTORY) as fd, contextlib.closing(FolderWatches()) as watches:
        yield ChangeTracker(root, fd, watches, policy)


class ChangeTracker:
    """Paths are relative to the root, whose own path is empty. The methods raise OrchestraError."""

    def __init__(self, root: Path, root_fd: int, watches: FolderWatches, policy: CopyPolicy) -> None:
        self.root = root
        self._root_fd = root_fd
        self._root_device = os.fstat(root_fd).st_dev
        self._watches = watches
        self._policy = policy
        file_system, self._device = file_system_of(root)
        # Only root sees the open files of all pods.
        self._trusts_events = file_system in _LOCAL_TYPES and os.geteuid() == 0
        # The versions of each directory's files, by name. The root is its own file with an empty name.
        self._index: dict[bytes, dict[bytes, bytes]] = {}
        # The paths to report next, whatever their versions are then.
        self._pending: set[bytes] = set()
        self._unsettled: set[bytes] = set()
        # The inodes with hard links that have changed, or gained or lost a path. All paths are reported.
        self._changed_inodes: set[bytes] = set()
        self._has_reported = False
        self._open_paths: set[bytes] = set()
        self._add_tree(b"", is_change=False)
        self._find_open_files()

    def has(self, path: bytes) -> bool:
        """Whether a path existed when the changes were last taken."""
        folder, _, name = path.rpartition(b"/")
        return name in self._index.get(folder, ())

    def file_count(self) -> int:
        return sum(map(len, self._index.values()))

    def total_bytes(self) -> int:
        """Returns the size of all files. Hard links count once."""
        versions = {version for files in self._index.values() for version in files.values()}
        return sum(int.from_bytes(version[_SIZE]) for version in versions)

    def report_again(self, path: bytes) -> None:
        self._pending.add(path)

    def take_changes(self) -> list[bytes]:
        """Returns the paths that may have changed since the last call, in the order of `tree.walk`.

        A removal shows as a change of the directory, and in `has`.
        """
        self._pending |= self._unsettled
        self._unsettled = set()
        self._find_open_files()
        # The first call follows hours of copying, and also finds writes through hard links outside the tree.
        self._refresh(compares_all=not self._has_reported)
        self._has_reported = True
        links = set(self._paths_of(self._changed_inodes)) - self._pending
        self._compare_paths(links, ())
        paths = self._pending | links
        self._pending = set()
        self._changed_inodes = set()
        return sorted(filter(self.has, paths), key=lambda path: path.split(b"/"))

    def has_new_versions(self) -> bool:
        """Whether a file has certainly changed since `take_changes`. It updates `has`."""
        return self._refresh(compares_all=False)

    def items(self, paths: Iterable[bytes]) -> Iterator[tree.TreeItem]:
        """Opens each of the paths that still exists."""
        linked: dict[tuple[int, int], bytes] = {}
        for path in paths:
            with tree.errors_with_path(path), tree.opened_below(self._root_fd, path) as fd:
                if fd is not None:
                    yield tree.make_item(fd, path, linked)

    def _find_open_files(self) -> None:
        writable, mapped = find_open_files(self._device if self._trusts_events else "")
        inode_by_path = self._paths_of({each.to_bytes(8) for each in writable | mapped})
        self._open_paths = set(inode_by_path)
        # Only the first write to a mapped page changes the file's times.
        mapped_paths = {path for path, inode in inode_by_path.items() if inode in mapped}
        self._pending |= mapped_paths
        self._unsettled |= mapped_paths

    def _paths_of(self, inodes: Collection[bytes]) -> dict[bytes, int]:
        """Returns the paths of these inodes, each with its inode's number. It reads the whole index."""
        if not inodes:
            return {}
        return {
            os.path.join(folder, name): int.from_bytes(version[_INODE])
            for folder, files in self._index.items()
            for name, version in files.items()
            if version[_INODE] in inodes
        }

    def _note_links(self, versions: Iterable[bytes]) -> None:
        self._changed_inodes.update(each[_INODE] for each in versions if each and each[_IS_LINKED])

    def _refresh(self, *, compares_all: bool) -> bool:
        """Updates the index, and returns whether it has changed."""
        events = self._watches.take()
        reported = {path for path in events.paths if not self._policy.is_excluded(path)}
        self._pending |= reported | set(map(os.path.dirname, reported))
        knows_all = events.is_complete and self._trusts_events
        if knows_all and not compares_all:
            return self._compare_paths(self._pending | self._open_paths, events.new_folders)
        differs = False
        for folder in sorted(self._index):
            if folder in self._index:
                found = self._stat(folder)
                moved = events.new_folders
                if not knows_all:
                    moved = moved | self._moved_folders(folder, found)
                differs |= self._compare(folder, found.keys() | self._index[folder].keys(), found, moved)
        return differs

    def _moved_folders(self, folder: bytes, found: dict[bytes, os.stat_result]) -> set[bytes]:
        """Guesses which directories were moved away and back, so that a reader may have missed them."""
        return {
            os.path.join(folder, name)
            for name, status in found.items()
            if name
            and stat.S_ISDIR(status.st_mode)
            and status.st_ctime_ns != status.st_mtime_ns
            and _version(status) != self._index[folder].get(name)
        }

    def _compare_paths(self, paths: Iterable[bytes], new_folders: Collection[bytes]) -> bool:
        names_by_folder = defaultdict(list)
        for folder, name in map(os.path.split, paths):
            names_by_folder[folder].append(name)
        differs = False
        for folder, names in sorted(names_by_folder.items()):
            if folder in self._index:
                differs |= self._compare(folder, names, self._stat(folder, names), new_folders)
        return differs

    def _compare(
        self,
        folder: bytes,
        names: Iterable[bytes],
        found: dict[bytes, os.stat_result],
        new_folders: Collection[bytes],
    ) -> bool:
        """Updates the index for these names, of which only those in `found` exist. True if any differs."""
        files = self._index[folder]
        prefix = os.path.join(folder, b"")
        differs = False
        for name in names:
            path = prefix + name
            status = found.get(name)
            old = files.get(name, b"")
            new = _version(status) if status else b""
            if old == new and path not in self._pending:
                continue
            differs |= old != new
            self._pending.add(path if status else folder)
            self._note_links((old, new))
            if status:
                files[name] = new
            else:
                files.pop(name, None)
            is_folder = status is not None and stat.S_ISDIR(status.st_mode)
            if name and (not is_folder or old[_INODE] != new[_INODE] or path in new_folders):
                self._remove_tree(path)
            if is_folder and path not in self._index:
                self._add_tree(path, is_change=True)
        return differs

    def _add_tree(self, top: bytes, *, is_change: bool) -> None:
        folders = [top]
        while folders:
            folder = folders.pop()
            found = self._stat(folder)
            files = self._index[folder] = {name: _version(status) for name, status in found.items()}
            folders += (
                os.path.join(folder, name) for name in found if name and stat.S_ISDIR(found[name].st_mode)
            )
            if is_change:
                self._pending.update(os.path.join(folder, name) for name in files)
                self._note_links(files.values())

    def _remove_tree(self, top: bytes) -> None:
        paths = [top]
        while paths:
            folder = paths.pop()
            files = self._index.pop(folder, {})
            self._note_links(files.values())
            paths += (os.path.join(folder, name) for name in files)

    def _stat(self, folder: bytes, names: list[bytes] | None = None) -> dict[bytes, os.stat_result]:
        """Returns the status of a directory's files. Without `names`, it watches and lists the directory."""
        found: dict[bytes, os.stat_result] = {}
        prefix = os.path.join(folder, b"")
        with tree.errors_with_path(folder), tree.opened_below(self._root_fd, folder, os.O_DIRECTORY) as fd:
            if fd is None:
                return found
            if os.fstat(fd).st_dev != self._root_device:
                self._trusts_events = False
            if names is None:
                self._watches.add(tree.handle_of(fd), folder)
                names = os.listdir(tree.handle_of(fd).encode()) + ([] if folder else [b""])
            for name in names:
                if self._policy.is_excluded(prefix + name):
                    continue
                try:
                    status = found[name] = os.lstat(name or b".", dir_fd=fd)
                except FileNotFoundError:
                    continue
                if not is_settled(status):
                    self._unsettled.add(prefix + name)
        return found
