"""Writes the entries of a layer into a new directory as containerd does for overlayfs, and nowhere else.

Nobody else writes there. So the tree knows which paths are real directories, and it creates an entry only
in one of them, with calls that follow no link. It resolves the links in a path itself. As under containerd,
those are the links of this layer alone: a directory of the same name hides the link of a lower layer.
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
from orchestra_agent.images.puller.limits import DIRECTORY_MEMORY_MAX, Refused
from orchestra_agent.images.puller.paths import clean, follow
from orchestra_agent.images.puller.tar import Entry

Contents = Iterator[tuple[int, memoryview]]
# Source: the OCI image specification, layer.md.
_WHITEOUT: Final = b".wh."
_OPAQUE: Final = b".wh..wh..opq"
_ZEROS: Final = bytes(PIECE_BYTES)
_HOLE_BYTES_MIN: Final = 1 << 14
_NODES: Final = {tar.FIFO: stat.S_IFIFO, tar.CHARACTER_DEVICE: stat.S_IFCHR, tar.BLOCK_DEVICE: stat.S_IFBLK}
# About what a path takes in memory, beside its bytes.
_PATH_OVERHEAD_BYTES: Final = 300
_IMPLIED: Final = Entry(b"", tar.DIRECTORY, 0o755, 0, 0, 0, 0, b"", {})
_ARCHIVES_FAULT: Final = (errno.ENAMETOOLONG, errno.EINVAL, errno.EMLINK, errno.ERANGE, errno.E2BIG)


class Tree:
    """The directory into which one layer is unpacked.

    `count` is called for each directory that the archive implies and does not list, and for each link that a
    path leads through.
    """

    def __init__(self, root: Path, count: Callable[[], None]) -> None:
        root.mkdir()
        self._root = os.fsencode(root) + b"/"
        self._count = count
        self._keeps_owners = overlay.keeps_owners()
        # Parents come before their children.
        self._directories = {b"": _IMPLIED}
        self._with_whiteouts: set[bytes] = set()
        # The devices that this process may not make. Hard links to them are left out too.
        self._left_out: set[bytes] = set()
        self._memory = 0

    def add(self, entry: Entry, contents: Contents) -> None:
        """Writes one entry of the archive into the tree. Raises: Refused, OSError, ImageFailure."""
        try:
            try:
                self._add(clean(entry.path), entry, contents)
            except OSError as error:
                if error.errno not in _ARCHIVES_FAULT:
                    raise
                raise Refused(error.strerror) from None
        except Refused as error:
            raise Refused(f"{_shown(entry.path)}: {error}") from None

    def finish(self) -> dict[str, list[str]]:
        """Gives the directories their times and modes, last of all because a mode may forbid writing.

        Returns the facts that `stacks.Unpacked` has about directories.
        """
        for path, entry in reversed(self._directories.items()):
            # An ordinary user has to read them for a flattened copy.
            os.chmod(self._root + path, entry.mode if self._keeps_owners else entry.mode | 0o500)
            os.utime(self._root + path, ns=_times(entry))
        return {
            "implied": [os.fsdecode(path) for path, entry in self._directories.items() if entry is _IMPLIED],
            "with_whiteouts": list(map(os.fsdecode, self._with_whiteouts)),
        }

    def _add(self, given: bytes, entry: Entry, contents: Contents) -> None:
        # As under containerd, a layer says nothing about the root itself.
        if not given:
            return
        path = self._resolve(given)
        parent, _, name = path.rpartition(b"/")
        # umoci also lists the deleted files of a directory that the layer has replaced or deleted.
        if name.startswith(_WHITEOUT) and self._is_replaced(parent):
            return
        self._imply(parent)
        if name == _OPAQUE:
            # overlayfs ignores the mark on a root.
            if parent:
                overlay.make_opaque(self._root + parent)
        elif name.startswith(_WHITEOUT):
            self._white_out(parent, name.removeprefix(_WHITEOUT), is_direct=path == given)
        else:
            try:
                self._create(path, entry, contents)
            except FileExistsError:
                # The later entry wins.
                self._remove(path)
                self._create(path, entry, contents)

    def _resolve(self, path: bytes) -> bytes:
        """Follows the links in all but the last part of a clean path."""
        parent, _, name = path.rpartition(b"/")
        if parent in self._directories:
            return path
        return clean(follow(self._root, parent, self._directories, self._count) + b"/" + name)

    def _is_replaced(self, path: bytes) -> bool:
        """Whether the layer has something else than a directory at this path, or above it."""
        if path in self._directories:
            return False
        while (parent := path.rpartition(b"/")[0]) not in self._directories:
            path = parent
        return os.path.lexists(self._root + path)

    def _imply(self, path: bytes) -> None:
        if path in self._directories:
            return
        self._imply(path.rpartition(b"/")[0])
        self._count()
        full = self._root + path
        try:
            self._make_directory(path)
        except FileExistsError:
            if not overlay.is_whiteout(os.lstat(full)):
                raise Refused(f"it leads through {_shown(path)}, which is no directory") from None
            os.unlink(full)
            self._make_directory(path)
            overlay.make_opaque(full)
        # It passes on no set-gid bit that it has inherited.
        os.chmod(full, _IMPLIED.mode)

    def _make_directory(self, path: bytes) -> None:
        os.mkdir(self._root + path, 0o700)
        self._charge(path)
        self._directories[path] = _IMPLIED

    def _charge(self, path: bytes) -> None:
        self._memory += _PATH_OVERHEAD_BYTES + len(path)
        if self._memory > DIRECTORY_MEMORY_MAX:
            raise Refused("the layer has too many directories or devices")

    def _remove(self, path: bytes) -> None:
        if self._directories.pop(path, None) is None:
            os.unlink(self._root + path)
            return
        for name in os.listdir(self._root + path):
            self._remove(path + b"/" + name)
        self._with_whiteouts.discard(path)
        os.rmdir(self._root + path)

    def _white_out(self, parent: bytes, name: bytes, *, is_direct: bool) -> None:
        """Hides a name of the lower layers. What this layer itself has under the name stays."""
        if name in (b"", b".", b".."):
            raise Refused("the whiteout names no file")
        path = os.path.join(parent, name)
        if not os.path.lexists(self._root + path):
            overlay.make_whiteout(self._root + path)
            self._with_whiteouts.add(parent)
        # Behind a link, umoci means the directory that the link has replaced.
        elif is_direct and path in self._directories:
            overlay.make_opaque(self._root + path)

    def _create(self, path: bytes, entry: Entry, contents: Contents) -> None:
        """Raises FileExistsError, before it reads any contents, if something is in the way."""
        full = self._root + path
        if entry.kind == tar.FILE:
            fd = os.open(full, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
            try:
                _write(fd, contents, entry.size)
                self._describe(fd, entry)
            finally:
                os.close(fd)
        elif entry.kind == tar.DIRECTORY:
            if path not in self._directories:
                self._make_directory(path)
            # What is made in it inherits its default ACL, as under containerd.
            self._describe(full, entry._replace(mode=entry.mode | 0o700))
            self._directories[path] = entry._replace(path=b"", target=b"", xattrs=_IMPLIED.xattrs)
        elif entry.kind == tar.SYMLINK:
            if not entry.target or b"\0" in entry.target:
                raise Refused("the link has no valid target")
            os.symlink(entry.target, full)
            self._describe(full, entry)
        elif entry.kind == tar.HARD_LINK:
            self._link(path, entry)
        elif entry.kind in _NODES:
            self._make_node(path, entry)
        else:
            raise Refused(f"entries of type {chr(entry.kind)!r} are not supported")

    def _make_node(self, path: bytes, entry: Entry) -> None:
        """Makes a FIFO or a device. The spawner sees to it that a container opens no device of the node."""
        major, minor = entry.device
        try:
            # Linux has 12 bits for the major number, and 20 for the minor one.
            os.mknod(self._root + path, _NODES[entry.kind], os.makedev(major & 0xFFF, minor & 0xFFFFF))
        except PermissionError:
            if entry.kind == tar.FIFO:
                raise
            # containerd leaves devices out too when it runs in a user namespace.
            self._charge(path)
            self._left_out.add(path)
        else:
            self._describe(self._root + path, entry)

    def _link(self, path: bytes, entry: Entry) -> None:
        target = self._resolve(clean(entry.target))
        kind = 0
        if target.rpartition(b"/")[0] in self._directories and target not in self._directories:
            with contextlib.suppress(FileNotFoundError):
                kind = stat.S_IFMT(os.lstat(self._root + target).st_mode)
        if kind:
            if path != target:
                os.link(self._root + target, self._root + path, follow_symlinks=False)
            self._describe(
                self._root + path, entry._replace(kind=tar.SYMLINK) if stat.S_ISLNK(kind) else entry
            )
        elif target not in self._left_out:
            raise Refused(f"it is a hard link to {_shown(entry.target)}, which is no file of this layer")

    def _describe(self, file: int | bytes, entry: Entry) -> None:
        """Gives a file the entry's owner, attributes, mode and times. It follows no link."""
        is_open = isinstance(file, int)
        # The owner is set first, because a change of owner clears setuid bits and capabilities.
        if self._keeps_owners:
            entry = _set_owner(file, entry)
        write_attributes(file, entry.xattrs)
        if entry.kind != tar.SYMLINK:
            os.chmod(file, entry.mode)
        os.utime(file, ns=_times(entry), follow_symlinks=is_open)


def _set_owner(file: int | bytes, entry: Entry) -> Entry:
    """Gives a file the entry's owner, and returns the entry as it holds then.

    An ordinary user's namespace may lack that owner. The file then stays root's, without set-ID bits.
    """
    try:
        os.chown(file, _id(entry.uid), _id(entry.gid), follow_symlinks=isinstance(file, int))
    except OSError as error:
        if error.errno != errno.EINVAL:
            raise
        return entry._replace(mode=entry.mode & ~(stat.S_ISUID | stat.S_ISGID))
    return entry


def _id(number: int) -> int:
    """Cuts a user's or a group's number to the kernel's 32 bits, of which the highest value means none."""
    return (number + 1) % (1 << 32) - 1


def _times(entry: Entry) -> tuple[int, int]:
    """Returns the times of access and of modification. One that the kernel cannot hold becomes 1970."""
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


def _shown(path: bytes) -> str:
    return repr(path[:200].decode(errors="replace"))
