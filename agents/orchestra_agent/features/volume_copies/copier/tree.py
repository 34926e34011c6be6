"""Walks, hashes and checksums a volume's directory tree, for the sender and the receiver of a volume copy.

A pod may be changing the files, and could replace a directory by a symbolic link that leads out of the
volume. So files are reached only through file descriptors, and no symbolic link is followed.

Each file is described by an `Entry` of trees_v1.proto. Contents are compared in blocks of 64 KiB, whose
hashes are cached on disk between copies.
"""

import contextlib
import errno
import hashlib
import os
import stat
import struct
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import Final, NamedTuple

from orchestra.base.errors import OrchestraError
from orchestra.base.system.disk_space import format_mebibytes
from orchestra.base.units import NS_PER_SECOND
from orchestra.objects.volumes.copies import NO_ROOM
from orchestra.pb import PARSE_ERRORS
from orchestra.pb.trees_v1_pb2 import Attribute, Entry, KnownHashes

BLOCK_BYTES: Final = 64 << 10
# The limit on nested directories. A path within PATH_MAX (4096 bytes) cannot be deeper: "a/a/a/...".
DEPTH_MAX: Final = 2048
# One item of `Entry.hashes`: a block's offset, and the first 16 bytes of its SHA-256.
BLOCK_HASH: Final = struct.Struct(">Q16s")
NO_SPACE_MESSAGE: Final = "it needs {}, and its disk can spare {} before pods are evicted"
_SHOWN_CHARS_MAX: Final = 200
_ZEROS: Final = bytes(BLOCK_BYTES)
# The SELinux label is not copied, because each node's own policy sets it.
SELINUX_ATTRIBUTE: Final = "security.selinux"
# The latest time that fits into an int64 of nanoseconds, in the year 2262.
_NS_MAX: Final = (1 << 63) - 1
# The earliest time that ext4 and XFS can store, in 1901.
_EARLIEST_NS: Final = (1 - (1 << 31)) * NS_PER_SECOND

# The entries of a tree, by their paths relative to its root.
Tree = dict[bytes, Entry]


class NoSpaceForCopy(OrchestraError):
    """The copy does not fit on the disk."""

    def __init__(self, why: str) -> None:
        # Only the message reaches the control plane, which recognizes this error by the phrase NO_ROOM.
        super().__init__(f"{NO_ROOM}: {why}")


def require_bytes(needed: int, free: int) -> None:
    """Raises NoSpaceForCopy if `needed` is more than `free`."""
    if needed > free:
        raise NoSpaceForCopy(NO_SPACE_MESSAGE.format(format_mebibytes(needed), format_mebibytes(free)))


class TreeItem(NamedTuple):
    """A file, directory or link that `walk` has found."""

    # The entry, without its hashes.
    entry: Entry
    # /proc/self/fd/N, where N is an open descriptor of the file. It is valid only until the walk continues.
    handle: str
    status: os.stat_result

    @property
    def version(self) -> str:
        """A string that changes whenever the file does. It is the file's key in the cache of hashes."""
        status = self.status
        return f"{status.st_dev} {status.st_ino} {status.st_size} {status.st_mtime_ns} {status.st_ctime_ns}"


@contextlib.contextmanager
def opened(path: str | bytes | Path, flags: int, dir_fd: int | None = None) -> Iterator[int]:
    """Opens a file descriptor for the duration of a `with` block."""
    fd = os.open(path, flags, 0o600, dir_fd=dir_fd)
    try:
        yield fd
    finally:
        os.close(fd)


@contextlib.contextmanager
def opened_below(root_fd: int, path: bytes, flags: int = 0) -> Iterator[int | None]:
    """Opens a path with O_PATH, without following any symbolic link. Yields None if it does not exist."""
    names = (path or b".").split(b"/")
    if len(names) > DEPTH_MAX:
        raise OrchestraError(f"directories are nested more than {DEPTH_MAX} deep")
    fd = os.dup(root_fd)
    try:
        for name in names:
            try:
                child = os.open(name, os.O_PATH | os.O_NOFOLLOW | flags, dir_fd=fd)
            except (FileNotFoundError, NotADirectoryError):
                yield None
                return
            os.close(fd)
            fd = child
        yield fd
    finally:
        os.close(fd)


def opened_for_reading(item: TreeItem) -> contextlib.AbstractContextManager[int]:
    # Only root and the file's owner may use O_NOATIME.
    no_atime = os.O_NOATIME if os.geteuid() in (0, item.status.st_uid) else 0
    return opened(item.handle, os.O_RDONLY | no_atime)


def handle_of(fd: int) -> str:
    """Returns a path that refers to an open file itself, even if that is a symbolic link."""
    return f"/proc/self/fd/{fd}"


@contextlib.contextmanager
def errors_with_path(path: bytes) -> Iterator[None]:
    """Turns an OSError into an OrchestraError that names `path`, instead of a meaningless /proc/self/fd/N.

    A full disk or quota raises NoSpaceForCopy. A ConnectionError passes unchanged, because it comes from the
    connection to the other node and not from the file.
    """
    try:
        yield
    except ConnectionError:
        raise
    except OSError as error:
        if error.errno in (errno.ENOSPC, errno.EDQUOT):
            raise NoSpaceForCopy(str(error.strerror)) from error
        raise OrchestraError(f"{shown_path(path)}: {error.strerror}") from error


def shown_path(path: bytes) -> str:
    """Returns the end of a path in a volume, for a message."""
    text = path.decode(errors="replace")
    return f"./{text}" if len(text) <= _SHOWN_CHARS_MAX else f"...{text[-_SHOWN_CHARS_MAX:]}"


def walk(root: Path, is_excluded: Callable[[bytes], bool] | None = None) -> Iterator[TreeItem]:
    """Yields everything in a tree, sorted by name, each directory before its content."""
    linked: dict[tuple[int, int], bytes] = {}
    # A stack with one level for each component of the current path, starting at the root. A level has a file
    # descriptor, a path and, for a directory, the names in it that have not been visited yet.
    levels: list[tuple[int, bytes, list[bytes]]] = [(os.open(root, os.O_PATH | os.O_DIRECTORY), b"", [])]
    try:
        while levels:
            fd, path, names = levels[-1]
            with errors_with_path(path):
                item = make_item(fd, path, linked)
                yield item
                if stat.S_ISDIR(item.status.st_mode):
                    names += sorted(os.listdir(item.handle.encode()), reverse=True)
                    if is_excluded:
                        names[:] = [name for name in names if not is_excluded(os.path.join(path, name))]
            _open_next(levels)
    finally:
        for fd, _, _ in levels:
            os.close(fd)


def _open_next(levels: list[tuple[int, bytes, list[bytes]]]) -> None:
    """Closes the levels that are done, and opens the next file as the last level, if there is one."""
    while levels:
        fd, path, names = levels[-1]
        if not names:
            os.close(levels.pop()[0])
            continue
        if len(levels) > DEPTH_MAX:
            raise OrchestraError(f"directories are nested more than {DEPTH_MAX} deep")
        name = names.pop()
        child_path = os.path.join(path, name)
        # The pod may have removed the file since the directory was listed.
        with errors_with_path(child_path), contextlib.suppress(FileNotFoundError):
            levels.append((os.open(name, os.O_PATH | os.O_NOFOLLOW, dir_fd=fd), child_path, []))
            return


def make_item(fd: int, path: bytes, linked: dict[tuple[int, int], bytes]) -> TreeItem:
    """`linked` has the first path of each file with several hard links, by device and inode."""
    status = os.fstat(fd)
    first = path
    if status.st_nlink > 1 and not stat.S_ISDIR(status.st_mode):
        first = linked.setdefault((status.st_dev, status.st_ino), path)
    # A further hard link to a file only names the file's first path, in `same_as`.
    entry = _entry(fd, path, status) if first == path else Entry(path=path, same_as=first)
    return TreeItem(entry, handle_of(fd), status)


def _entry(fd: int, path: bytes, status: os.stat_result) -> Entry:
    mtime_far, mtime_ns = _split_time(status.st_mtime_ns)
    atime_far, atime_ns = _split_time(status.st_atime_ns)
    return Entry(
        path=path,
        mode=status.st_mode,
        uid=status.st_uid,
        gid=status.st_gid,
        mtime_ns=mtime_ns,
        mtime_far_seconds=mtime_far,
        atime_ns=atime_ns,
        atime_far_seconds=atime_far,
        size=status.st_size if stat.S_ISREG(status.st_mode) else 0,
        # With an empty path, readlink reads the link that `fd` itself refers to.
        target=os.readlink(b"", dir_fd=fd) if stat.S_ISLNK(status.st_mode) else b"",
        device=status.st_rdev,
        attributes=attributes_of(handle_of(fd)),
    )


def _split_time(time_ns: int) -> tuple[int, int]:
    """Splits a time into seconds and nanoseconds, whose sum is the time.

    An Entry stores them in `*_far_seconds` and `*_ns`. The seconds are 0 unless the time is too far from 1970
    for an int64 of nanoseconds.
    """
    return (0, time_ns) if abs(time_ns) <= _NS_MAX else divmod(time_ns, NS_PER_SECOND)


def times_of(entry: Entry) -> tuple[int, int]:
    """The times of an entry's last access and modification, in nanoseconds."""
    return (
        entry.atime_far_seconds * NS_PER_SECOND + entry.atime_ns,
        entry.mtime_far_seconds * NS_PER_SECOND + entry.mtime_ns,
    )


def attributes_of(handle: str) -> list[Attribute]:
    """Returns a file's extended attributes.

    The list is empty if the file system does not support them, or if the pod removes one while they are read.
    """
    try:
        names = sorted(os.fsencode(name) for name in os.listxattr(handle) if name != SELINUX_ATTRIBUTE)
        return [Attribute(name=name, value=os.getxattr(handle, name)) for name in names]
    except OSError as error:
        if error.errno not in (errno.ENOTSUP, errno.ENODATA):
            raise
        return []


def attribute_names(safe_path: bytes) -> list[bytes]:
    """Lists the extended attributes of a file, or of a symbolic link itself."""
    try:
        return [*map(os.fsencode, os.listxattr(safe_path, follow_symlinks=False))]
    except OSError as error:
        if error.errno != errno.ENOTSUP:
            raise
        return []


def block_hash(data: bytes) -> bytes:
    return hashlib.sha256(data).digest()[:16]


def blocks(
    item: TreeItem, hash_of: Callable[[bytes], bytes] = block_hash
) -> Iterator[tuple[int, bytes, bytes]]:
    """Yields the offset, hash and data of each block of a file that is not all zeros. Holes are not read."""
    offset = 0
    size = item.entry.size
    with opened_for_reading(item) as fd:
        while offset < size:
            offset = next_data(fd, offset, size)
            if offset >= size:
                break
            length = min(BLOCK_BYTES, size - offset)
            # A file that shrinks meanwhile is padded with zeros to the size in its entry.
            data = os.pread(fd, length, offset).ljust(length, b"\0")
            if not _ZEROS.startswith(data):
                yield offset, hash_of(data), data
            offset += BLOCK_BYTES


def next_data(fd: int, offset: int, size: int) -> int:
    """Returns the offset of the next block that is not entirely a hole, or `size` if there is none."""
    try:
        return os.lseek(fd, offset, os.SEEK_DATA) // BLOCK_BYTES * BLOCK_BYTES
    except OSError as error:
        if error.errno != errno.ENXIO:
            raise
        return size


def comparison_key(entry: Entry) -> bytes:
    """Serializes everything in which a copy must equal its original, which is all but the access time."""
    copy = Entry()
    copy.CopyFrom(entry)
    copy.atime_ns = copy.atime_far_seconds = 0
    return copy.SerializeToString(deterministic=True)


def checksum(tree: Tree) -> str:
    """Returns a SHA-256 of all entries of a tree. It covers file contents through the entries' hashes."""
    return checksum_of_digests({path: entry_digest(entry) for path, entry in tree.items()})


def entry_digest(entry: Entry) -> bytes:
    return hashlib.sha256(comparison_key(_with_clamped_mtime(entry))).digest()


def checksum_of_digests(digests: Mapping[bytes, bytes]) -> str:
    """Returns the `checksum` of a tree from the `entry_digest` of each path."""
    total = hashlib.sha256()
    for path in sorted(digests):
        total.update(digests[path])
    return total.hexdigest()


def _with_clamped_mtime(entry: Entry) -> Entry:
    """Clamps a modification time to the years 1901 to 2262, as the copy's disk may be unable to store it."""
    if not entry.mtime_far_seconds and entry.mtime_ns >= _EARLIEST_NS:
        return entry
    clamped = Entry()
    clamped.CopyFrom(entry)
    clamped.mtime_far_seconds = 0
    clamped.mtime_ns = _NS_MAX if entry.mtime_far_seconds > 0 else _EARLIEST_NS
    return clamped


def load_hashes(file: Path) -> dict[str, bytes]:
    """Reads what `save_hashes` wrote. A missing or damaged file counts as empty, which only costs time."""
    try:
        data = file.read_bytes()
        # The file begins with the SHA-256 of its remainder.
        is_whole = hashlib.sha256(data[32:]).digest() == data[:32]
        return dict(KnownHashes.FromString(data[32:]).files) if is_whole else {}
    except (FileNotFoundError, *PARSE_ERRORS):
        return {}


def save_hashes(file: Path, hash_cache: Mapping[str, bytes]) -> None:
    """Saves block hashes by `TreeItem.version`, so that the next copy need not read unchanged files."""
    data = KnownHashes(files=hash_cache).SerializeToString()
    # A failure is ignored: the cache is optional, and a copy must succeed even if this disk is full.
    with contextlib.suppress(OSError):
        file.parent.mkdir(mode=0o700, exist_ok=True)
        file.write_bytes(hashlib.sha256(data).digest() + data)


def sync_directory(path: Path) -> None:
    """Syncs a directory, so that the names in it survive a power cut."""
    with opened(path, os.O_RDONLY | os.O_DIRECTORY) as fd:
        os.fsync(fd)


def check_not_replaced(path: Path, status: os.stat_result) -> None:
    """Raises OrchestraError unless `path` still is the directory with this status."""
    if not path.exists() or not os.path.samestat(path.stat(), status):
        raise OrchestraError("the files were moved, replaced or removed meanwhile: try again")
