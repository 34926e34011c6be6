"""Tracks which files of a tree have changed, without listing the whole tree again.

The tracker keeps an index with the version of each file. inotify, fanotify and /proc tell which files to
compare with it. Where they cannot be relied on, all files are compared, which is slower but gives the same
result.
"""

import contextlib
import errno
import os
import stat
import struct
import time
from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator
from pathlib import Path
from typing import Final

from orchestra_agent.features.volume_copies.copier import tree
from orchestra_agent.features.volume_copies.copier.live.fanotify import InodeWatch
from orchestra_agent.features.volume_copies.copier.live.inotify import FolderWatches
from orchestra_agent.features.volume_copies.copier.live.open_files import find_open_files
from orchestra_agent.features.volume_copies.copier.live.policy import CopyPolicy
from orchestra_agent.runtime.spawner.linux import mountinfo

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
_UNREADABLE: Final = (
    errno.EACCES, errno.EPERM, errno.EIO, errno.ESTALE, errno.EUCLEAN, errno.EBADMSG, errno.ELOOP,
)  # fmt: skip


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
    with (
        tree.opened(root, os.O_PATH | os.O_DIRECTORY) as fd,
        contextlib.closing(FolderWatches()) as watches,
        contextlib.closing(InodeWatch()) as inodes,
    ):
        yield ChangeTracker(root, fd, watches, inodes, policy)


class ChangeTracker:
    """Paths are relative to the root, whose own path is empty. The methods raise OrchestraError."""

    def __init__(
        self, root: Path, root_fd: int, watches: FolderWatches, inodes: InodeWatch, policy: CopyPolicy
    ) -> None:
        self.root = root.resolve()
        self._root_fd = root_fd
        self._root_status = os.fstat(root_fd)
        self._watches = watches
        self._inodes = inodes
        self._policy = policy
        file_system, self._device = file_system_of(root)
        self._is_local = file_system in _LOCAL_TYPES
        self._sees_open_files = os.geteuid() == 0
        self._times_show_all_writes = times_show_all_writes(root)
        # The paths that are missing from the copy, since they could not be read.
        self.unreadable: set[bytes] = set()
        # The versions of each directory's files, by name. The root is its own file with an empty name.
        self._index: dict[bytes, dict[bytes, bytes]] = {}
        # The paths to report next, whatever their versions are then.
        self._pending: set[bytes] = set()
        self._unsettled: set[bytes] = set()
        # The inodes with hard links that have changed, or gained or lost a path. All paths are reported.
        self._changed_inodes: set[bytes] = set()
        self._has_reported = False
        # The paths that were open for writing, mapped or linked at some time.
        self._open_paths: set[bytes] = set()
        # The mapped files with dirty pages, which change without getting new times, and the versions of
        # those whose pages we have cleaned.
        self._dirty_mapped: set[bytes] = set()
        self._synced: set[bytes] = set()
        self._add_tree(b"", is_change=False)
        self._find_written_files()

    def has(self, path: bytes) -> bool:
        """Whether a path existed when the changes were last taken."""
        folder, _, name = path.rpartition(b"/")
        return name in self._index.get(folder, ())

    def status_of(self, name: str) -> os.stat_result:
        """Returns the status of an entry of the root, or for "" that of the root."""
        return os.lstat(name or ".", dir_fd=self._root_fd)

    def file_count(self) -> int:
        return sum(map(len, self._index.values()))

    def total_bytes(self) -> int:
        """Returns the size of all files. Hard links count once."""
        versions = {version for files in self._index.values() for version in files.values()}
        return sum(int.from_bytes(version[_SIZE]) for version in versions)

    def report_again(self, path: bytes) -> None:
        self._pending.add(path)

    def check_root(self) -> None:
        """Fails once the root is gone. An unmounted mirror cannot fail over while its files are open."""
        tree.check_not_replaced(self.root, self._root_status)

    @contextlib.contextmanager
    def reading(self, path: bytes) -> Iterator[None]:
        """Records a path as unreadable if the block fails for that reason, and the policy allows it."""
        try:
            yield
        except OSError as error:
            self._record_unreadable(path, error)

    def _record_unreadable(self, path: bytes, error: OSError) -> None:
        if not (path and self._policy.allows_inconsistency and error.errno in _UNREADABLE):
            raise error
        self.unreadable.add(path)

    def may_miss_moves(self) -> bool:
        """Whether a directory may have been moved away and back unnoticed, while the copy was being made."""
        return not self._is_local or self._watches.has_lost_events()

    def report_missing(self, is_copied: Callable[[bytes, int | None, int], bool]) -> None:
        """Reports each path next that `is_copied(path, inode, size)` denies. An unstable inode is None."""
        for folder, files in self._index.items():
            for name, version in files.items():
                path = os.path.join(folder, name)
                inode, size, _, _ = _VERSION.unpack(version)
                if name and not is_copied(path, inode if self._is_local else None, size):
                    self._pending.add(path)

    def report_binary_attribute_names(self) -> None:
        """Reports each path next that has an extended attribute whose name is not UTF-8."""
        for folder, files in self._index.items():
            with tree.errors_with_path(folder), tree.opened_below(self._root_fd, folder) as fd:
                if fd is None:
                    continue
                prefix = f"{tree.handle_of(fd)}/".encode()
                for name in files:
                    try:
                        attributes = tree.attribute_names(prefix + name)
                    except OSError:
                        # The file is gone or unreadable, which the other steps notice.
                        continue
                    if any(each.decode(errors="replace").encode() != each for each in attributes):
                        self._pending.add(os.path.join(folder, name) if name else folder)

    def take_changes(self) -> list[bytes]:
        """Returns the paths that may have changed since the last call, in the order of `tree.walk`.

        A removal shows as a change of the directory, and in `has`.
        """
        self._pending |= self._unsettled | self._dirty_mapped
        self._unsettled = set()
        self._dirty_mapped = set()
        if not self._has_reported and self._is_local:
            self._inodes.start(self._root_fd)
        may_miss_links = not self._find_written_files()
        self._pending |= self._dirty_mapped
        # The first call follows hours of copying, in which the inodes were not watched.
        self._refresh(compares_all=not self._has_reported, may_miss_links=may_miss_links)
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
                if fd is None:
                    self.report_again(path)
                    continue
                with self.reading(path):
                    item = tree.make_item(fd, path, linked)
                    self._sync_if_idle(item)
                    yield item

    def _sync_if_idle(self, item: tree.TreeItem) -> None:
        """Cleans a mapped file's pages, so that it need not be read again until its times change."""
        is_mapped = item.entry.path in self._dirty_mapped and stat.S_ISREG(item.status.st_mode)
        if is_mapped and self._times_show_all_writes and is_settled(item.status):
            with tree.opened_for_reading(item) as fd:
                os.fdatasync(fd)
            self._synced.add(_version(item.status))
            self._dirty_mapped.remove(item.entry.path)

    def _find_written_files(self) -> bool:
        """Finds the files that change without an event for their path. False if it knows only open ones."""
        writable, mapped = find_open_files(self._device if self._is_local else "")
        # In this order, a file that is closed meanwhile is in one of the two.
        closed = self._inodes.take()
        inodes = writable | mapped | (closed or set())
        for path, version in self._paths_of({each.to_bytes(8) for each in inodes}).items():
            self._open_paths.add(path)
            if int.from_bytes(version[_INODE]) in mapped and version not in self._synced:
                self._dirty_mapped.add(path)
        return closed is not None

    def _paths_of(self, inodes: Collection[bytes]) -> dict[bytes, bytes]:
        """Returns the paths of these inodes, with their versions. It reads the whole index."""
        if not inodes:
            return {}
        return {
            os.path.join(folder, name): version
            for folder, files in self._index.items()
            for name, version in files.items()
            if version[_INODE] in inodes
        }

    def _note_links(self, versions: Iterable[bytes]) -> None:
        self._changed_inodes.update(each[_INODE] for each in versions if each and each[_IS_LINKED])

    def _refresh(self, *, compares_all: bool, may_miss_links: bool = False) -> bool:
        """Updates the index, and returns whether it has changed."""
        events = self._watches.take()
        reported = {path for path in events.paths if not self._policy.is_excluded(path)}
        self._pending |= reported | set(map(os.path.dirname, reported))
        # Any new name, or one in an excluded directory, may have been a hard link to any file.
        if may_miss_links and (events.has_new_names or self._policy.excludes or self._policy.only):
            compares_all = True
        if events.is_complete and self._is_local and self._sees_open_files and not compares_all:
            return self._compare_paths(self._pending | self._open_paths, events.new_folders)
        differs = False
        for folder in sorted(self._index):
            if folder in self._index:
                found = self._stat(folder)
                names = found.keys() | self._index[folder].keys()
                differs |= self._compare(folder, names, found, events.new_folders)
        return differs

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
        self.check_root()
        with (
            tree.errors_with_path(folder),
            self.reading(folder),
            tree.opened_below(self._root_fd, folder, os.O_DIRECTORY) as fd,
        ):
            if fd is None:
                return found
            if os.fstat(fd).st_dev != self._root_status.st_dev:
                self._is_local = False
            if names is None:
                self._watches.add(tree.handle_of(fd), folder)
                names = os.listdir(tree.handle_of(fd).encode()) + ([] if folder else [b""])
                if names and folder.count(b"/") + 1 >= tree.DEPTH_MAX:
                    raise OSError(errno.ELOOP, f"directories are nested more than {tree.DEPTH_MAX} deep")
            for name in names:
                if self._policy.is_excluded(prefix + name):
                    continue
                try:
                    status = found[name] = os.lstat(name or b".", dir_fd=fd)
                except FileNotFoundError:
                    continue
                except OSError as error:
                    self._record_unreadable(prefix + name, error)
                    continue
                if not is_settled(status):
                    self._unsettled.add(prefix + name)
        return found
