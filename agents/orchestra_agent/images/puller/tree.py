"""Writes the tar entries of an image layer into a new directory, as containerd does for overlayfs.

A hostile archive must not be able to write outside that directory. No other process writes there, so
`LayerTree` knows which paths are real directories. It creates entries only in those, with system calls that
follow no symbolic link, and resolves the links in a path itself. Like containerd, it does not look at lower
layers: if `lib` is a link there, the entry `lib/x` still creates a directory `lib`, which hides that link.

A directory is *implied* if the archive has entries inside it, but no entry for the directory itself.
"""

import contextlib
import errno
import os
import stat
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Final

from orchestra_agent.images.puller import overlay, tar
from orchestra_agent.images.puller.attributes import write_attributes
from orchestra_agent.images.puller.compression import PIECE_BYTES
from orchestra_agent.images.puller.limits import DIRECTORY_MEMORY_MAX, LayerRejected
from orchestra_agent.images.puller.paths import clean_path, resolve_links
from orchestra_agent.images.puller.tar import TarEntry

# A file's contents, as pairs of an offset in the file and the bytes at that offset.
Contents = Iterator[tuple[int, memoryview]]
# Source: the OCI image specification, layer.md.
_WHITEOUT: Final = b".wh."
_OPAQUE: Final = b".wh..wh..opq"
# For recognizing parts of a file that are all zeros. A decompressed part has at most PIECE_BYTES.
_ZEROS: Final = bytes(PIECE_BYTES)
# A run of zeros is written as a hole of a sparse file only if it has at least this size.
_HOLE_BYTES_MIN: Final = 1 << 14
# The file type that `mknod` gets for each type of tar entry.
_NODE_FILE_TYPES: Final = {
    tar.FIFO: stat.S_IFIFO,
    tar.CHARACTER_DEVICE: stat.S_IFCHR,
    tar.BLOCK_DEVICE: stat.S_IFBLK,
}
# The approximate memory that a path takes in a dict or set of `LayerTree`, in addition to its own bytes.
_PATH_OVERHEAD_BYTES: Final = 300
# The metadata of every implied directory. It is compared by identity.
_IMPLIED: Final = TarEntry(
    path=b"", kind=tar.DIRECTORY, mode=0o755, uid=0, gid=0, mtime_ns=0, size=0, target=b"", xattrs={}
)
# The errors that are caused by the archive's contents, and not by the machine.
_BAD_ARCHIVE_ERRNOS: Final = (errno.ENAMETOOLONG, errno.EINVAL, errno.EMLINK, errno.ERANGE, errno.E2BIG)


class LayerTree:
    """The directory into which one layer is unpacked.

    `count_work` is called for each implied directory, and for each symbolic link that a path leads through.
    It raises an error once the archive has caused too many such steps.
    """

    def __init__(self, root: Path, count_work: Callable[[], None]) -> None:
        root.mkdir()
        self._root = os.fsencode(root) + b"/"
        self._count_work = count_work
        self._can_change_owners = overlay.can_change_owners()
        # The entry of each directory by its path, with parents before their children.
        self._directories = {b"": _IMPLIED}
        # The directories that directly contain a whiteout.
        self._with_whiteouts: set[bytes] = set()
        # Whether the layer has stand-ins, as overlay.py describes them.
        self.has_stand_ins = False
        # The devices that this process is not permitted to create. Hard links to them are skipped too.
        self._skipped_devices: set[bytes] = set()
        # The estimated size of `_directories` and `_skipped_devices`.
        self._memory_bytes = 0

    def add(self, entry: TarEntry, contents: Contents) -> None:
        """Writes one entry of the archive into the tree.

        Raises: LayerRejected, OSError.
        """
        try:
            try:
                self._add(clean_path(entry.path), entry, contents)
            except OSError as error:
                if error.errno not in _BAD_ARCHIVE_ERRNOS:
                    raise
                raise LayerRejected(error.strerror) from None
        except LayerRejected as error:
            raise LayerRejected(f"{_quote_path(entry.path)}: {error}") from None

    def finish(self) -> dict[str, list[str]]:
        """Sets the directories' times and modes. This comes last, because a mode may forbid writing.

        Returns the paths of the implied directories, and of the directories that contain whiteouts. Merging
        the image's layers needs them later.
        """
        for path, entry in reversed(self._directories.items()):
            # An unprivileged process must still be able to read the directories, for example to copy all
            # layers of the image into one directory.
            os.chmod(self._root + path, entry.mode if self._can_change_owners else entry.mode | 0o500)
            os.utime(self._root + path, ns=_times(entry))
        return {
            "implied": [os.fsdecode(path) for path, entry in self._directories.items() if entry is _IMPLIED],
            "with_whiteouts": list(map(os.fsdecode, self._with_whiteouts)),
        }

    def _add(self, archive_path: bytes, entry: TarEntry, contents: Contents) -> None:
        # As under containerd, an entry for the root directory is ignored.
        if not archive_path:
            return
        path = self._resolve(archive_path)
        parent, _, name = path.rpartition(b"/")
        # If a layer deletes a directory or replaces it with a file, some image builders (such as umoci) also
        # write whiteouts for its old contents. These are needless, and have no directory to be created in.
        if name.startswith(_WHITEOUT) and self._is_replaced(parent):
            return
        self._ensure_directory(parent)
        if name == _OPAQUE:
            # overlayfs ignores the opaque attribute on a layer's root.
            if parent:
                self.has_stand_ins |= not overlay.make_opaque(self._root + parent)
        elif name.startswith(_WHITEOUT):
            self._white_out(parent, name.removeprefix(_WHITEOUT), is_direct=path == archive_path)
        else:
            try:
                self._create(path, entry, contents)
            except FileExistsError:
                # The later entry wins.
                self._remove(path)
                self._create(path, entry, contents)

    def _resolve(self, path: bytes) -> bytes:
        """Resolves the symbolic links in all but the last component of a normalized path."""
        parent, _, name = path.rpartition(b"/")
        if parent in self._directories:
            return path
        return clean_path(
            resolve_links(self._root, parent, self._directories, self._count_work) + b"/" + name
        )

    def _is_replaced(self, path: bytes) -> bool:
        """Returns whether the layer has a non-directory at this path, or at one of its parents."""
        if path in self._directories:
            return False
        while (parent := path.rpartition(b"/")[0]) not in self._directories:
            path = parent
        return os.path.lexists(self._root + path)

    def _ensure_directory(self, path: bytes) -> None:
        """Creates a directory and its parents as implied directories, unless they exist."""
        if path in self._directories:
            return
        self._ensure_directory(path.rpartition(b"/")[0])
        self._count_work()
        absolute_path = self._root + path
        try:
            self._make_directory(path)
        except FileExistsError:
            if not overlay.is_whiteout(os.lstat(absolute_path)):
                raise LayerRejected(f"it leads through {_quote_path(path)}, which is no directory") from None
            # The directory replaces this layer's whiteout, and must still hide the lower layers' contents.
            os.unlink(absolute_path)
            self._make_directory(path)
            self.has_stand_ins |= not overlay.make_opaque(absolute_path)
        # This clears an inherited set-gid bit, so that the directory's children do not inherit it.
        os.chmod(absolute_path, _IMPLIED.mode)

    def _make_directory(self, path: bytes) -> None:
        os.mkdir(self._root + path, 0o700)
        self._account_memory(path)
        self._directories[path] = _IMPLIED

    def _account_memory(self, path: bytes) -> None:
        self._memory_bytes += _PATH_OVERHEAD_BYTES + len(path)
        if self._memory_bytes > DIRECTORY_MEMORY_MAX:
            raise LayerRejected("the layer has too many directories or devices")

    def _remove(self, path: bytes) -> None:
        if self._directories.pop(path, None) is None:
            os.unlink(self._root + path)
            return
        for name in os.listdir(self._root + path):
            self._remove(path + b"/" + name)
        self._with_whiteouts.discard(path)
        os.rmdir(self._root + path)

    def _white_out(self, parent: bytes, name: bytes, *, is_direct: bool) -> None:
        """Hides a name in the lower layers. This layer's own file or directory of that name stays.

        `is_direct` is whether the whiteout's path in the archive leads through no symbolic link.
        """
        if name in (b"", b".", b".."):
            raise LayerRejected("the whiteout names no file")
        path = os.path.join(parent, name)
        if not os.path.lexists(self._root + path):
            self.has_stand_ins |= not overlay.make_whiteout(self._root + path)
            self._with_whiteouts.add(parent)
        # A directory that the layer has both created and whited out becomes opaque, unless the path leads
        # through a link. Say that the layer replaces the directory `a` with a link to `b`. A whiteout
        # `a/.wh.x` is then meant for the old `a/x`, and must not affect `b/x`.
        elif is_direct and path in self._directories:
            self.has_stand_ins |= not overlay.make_opaque(self._root + path)

    def _create(self, path: bytes, entry: TarEntry, contents: Contents) -> None:
        """Creates an entry. If the path exists, raises FileExistsError before reading any contents."""
        absolute_path = self._root + path
        if entry.kind == tar.FILE:
            fd = os.open(absolute_path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
            try:
                _write(fd, contents, entry.size)
                self._apply_metadata(fd, entry)
            finally:
                os.close(fd)
        elif entry.kind == tar.DIRECTORY:
            if path not in self._directories:
                self._make_directory(path)
            # The attributes are set now, so that its children inherit its default ACL, as under containerd.
            self._apply_metadata(absolute_path, entry._replace(mode=entry.mode | 0o700))
            # `finish` needs only the mode and the times, so the fields of variable size are not kept.
            self._directories[path] = entry._replace(path=b"", target=b"", xattrs=_IMPLIED.xattrs)
        elif entry.kind == tar.SYMLINK:
            if not entry.target or b"\0" in entry.target:
                raise LayerRejected("the link has no valid target")
            os.symlink(entry.target, absolute_path)
            self._apply_metadata(absolute_path, entry)
        elif entry.kind == tar.HARD_LINK:
            self._link(path, entry)
        elif entry.kind in _NODE_FILE_TYPES:
            self._make_node(path, entry)
        else:
            raise LayerRejected(f"entries of type {chr(entry.kind)!r} are not supported")

    def _make_node(self, path: bytes, entry: TarEntry) -> None:
        """Creates a FIFO or a device node.

        An image cannot use this to reach the host's devices: the container runtime denies access to them.
        """
        major, minor = entry.device
        try:
            # Linux has 12 bits for the major number, and 20 for the minor one.
            os.mknod(
                self._root + path, _NODE_FILE_TYPES[entry.kind], os.makedev(major & 0xFFF, minor & 0xFFFFF)
            )
        except PermissionError:
            if entry.kind == tar.FIFO:
                raise
            # containerd also skips devices when it runs in a user namespace.
            self._account_memory(path)
            self._skipped_devices.add(path)
        else:
            self._apply_metadata(self._root + path, entry)

    def _link(self, path: bytes, entry: TarEntry) -> None:
        target = self._resolve(clean_path(entry.target))
        # The target's file type, or 0 if it is a directory or is not in this layer.
        file_type = 0
        if target.rpartition(b"/")[0] in self._directories and target not in self._directories:
            with contextlib.suppress(FileNotFoundError):
                file_type = stat.S_IFMT(os.lstat(self._root + target).st_mode)
        if file_type:
            if path != target:
                os.link(self._root + target, self._root + path, follow_symlinks=False)
            # A hard link to a symbolic link is itself a symbolic link, so it must not be passed to chmod.
            self._apply_metadata(
                self._root + path, entry._replace(kind=tar.SYMLINK) if stat.S_ISLNK(file_type) else entry
            )
        elif target not in self._skipped_devices:
            raise LayerRejected(
                f"it is a hard link to {_quote_path(entry.target)}, which is no file of this layer"
            )

    def _apply_metadata(self, file: int | bytes, entry: TarEntry) -> None:
        """Sets the owner, attributes, mode and times of a file descriptor or path. Follows no link."""
        is_open = isinstance(file, int)
        # The owner is set first, because a change of owner clears setuid bits and capabilities.
        if self._can_change_owners:
            entry = _set_owner(file, entry)
        write_attributes(file, entry.xattrs)
        if entry.kind != tar.SYMLINK:
            os.chmod(file, entry.mode)
        os.utime(file, ns=_times(entry), follow_symlinks=is_open)


def _set_owner(file: int | bytes, entry: TarEntry) -> TarEntry:
    """Sets a file's owner from the entry. Returns the entry whose mode is to be applied afterwards.

    If this process runs in a user namespace that does not map that owner, the file stays owned by root. The
    returned entry then has no set-uid and set-gid bits.
    """
    try:
        os.chown(file, _kernel_id(entry.uid), _kernel_id(entry.gid), follow_symlinks=isinstance(file, int))
    except OSError as error:
        if error.errno != errno.EINVAL:
            raise
        return entry._replace(mode=entry.mode & ~(stat.S_ISUID | stat.S_ISGID))
    return entry


def _kernel_id(number: int) -> int:
    """Truncates a uid or gid to the kernel's 32 bits. The highest value becomes -1, which chown ignores."""
    return (number + 1) % (1 << 32) - 1


def _times(entry: TarEntry) -> tuple[int, int]:
    """Returns the access and modification times in nanoseconds. A time that is out of range becomes 0."""
    accessed = max(entry.atime_ns, entry.mtime_ns)
    modified = entry.mtime_ns
    return accessed if 0 <= accessed < 1 << 63 else 0, modified if 0 <= modified < 1 << 63 else 0


def _write(fd: int, contents: Contents, size: int) -> None:
    """Writes a file's contents, and leaves holes for long runs of zeros."""
    written = 0
    for at, part in contents:
        if len(part) >= _HOLE_BYTES_MIN and _ZEROS.startswith(part):
            continue
        written = at
        end = at + len(part)
        while written < end:
            written += os.pwrite(fd, part[written - at :], written)
    if written < size:
        os.ftruncate(fd, size)


def _quote_path(path: bytes) -> str:
    return repr(path[:200].decode(errors="replace"))
