"""Writes the entries of a layer into a new directory, and nowhere else.

Nobody else writes there. So the tree knows which paths are real directories, and it creates an entry only
in one of them, with calls that follow no link.
"""

import errno
import os
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Final

from orchestra_agent.images.puller import overlay, tar
from orchestra_agent.images.puller.compression import PIECE_BYTES
from orchestra_agent.images.puller.limits import DEPTH_MAX, DIRECTORY_MEMORY_MAX, PATH_BYTES_MAX, Refused
from orchestra_agent.images.puller.tar import Entry

# Source: the OCI image specification, layer.md.
_WHITEOUT: Final = b".wh."
_OPAQUE: Final = b".wh..wh..opq"
_ZEROS: Final = bytes(PIECE_BYTES)
_HOLE_BYTES_MIN: Final = 1 << 14
_ID_MAX: Final = (1 << 32) - 2
# About what a directory takes in memory, beside its path.
_DIRECTORY_BYTES: Final = 300
_IMPLIED: Final = Entry(b"", tar.DIRECTORY, 0o755, 0, 0, 0, 0, b"", {})
_ARCHIVES_FAULT: Final = (
    errno.ENAMETOOLONG,
    errno.EINVAL,
    errno.ENOTEMPTY,
    errno.EMLINK,
    errno.ERANGE,
    errno.E2BIG,
)


class Tree:
    """The directory into which one layer is unpacked.

    `count` is called for each directory that the archive implies and does not list.
    """

    def __init__(self, root: Path, count: Callable[[], None]) -> None:
        root.mkdir()
        self._root = os.fsencode(root) + b"/"
        self._count = count
        self._keeps_owners = overlay.keeps_owners()
        # Parents come before their children.
        self._directories = {b"": _IMPLIED}
        self._memory = 0
        # Whether the layer hides all lower layers. It is kept here, because overlayfs ignores the opaque mark
        # on a root.
        self.is_opaque = False

    def add(self, entry: Entry, contents: Iterator[memoryview]) -> None:
        """Writes one entry of the archive into the tree. Raises: Refused, OSError, ImageFailure."""
        try:
            try:
                self._add(_clean(entry.path), entry, contents)
            except OSError as error:
                if error.errno not in _ARCHIVES_FAULT:
                    raise
                raise Refused(error.strerror) from None
        except Refused as error:
            raise Refused(f"{_shown(entry.path)}: {error}") from None

    def finish(self) -> list[str]:
        """Gives the directories their modes, last of all because a mode may forbid writing.

        Returns the directories that the archive only implied.
        """
        for path, entry in reversed(self._directories.items()):
            # An ordinary user has to read them for a flattened copy.
            mode = entry.mode if self._keeps_owners else entry.mode | 0o500
            self._describe(self._root + path, entry._replace(mode=mode))
        return [os.fsdecode(path) for path, entry in self._directories.items() if entry is _IMPLIED]

    def _add(self, path: bytes, entry: Entry, contents: Iterator[memoryview]) -> None:
        if not (0 <= entry.uid <= _ID_MAX and 0 <= entry.gid <= _ID_MAX):
            raise Refused("its owner is out of range")
        if not 0 <= entry.mtime_ns < 1 << 63:
            entry = entry._replace(mtime_ns=0)
        parent, _, name = path.rpartition(b"/")
        # umoci also lists the deleted files of a directory that the layer has replaced or deleted.
        if name.startswith(_WHITEOUT) and self._is_replaced(parent):
            return
        self._imply(parent)
        if name == _OPAQUE:
            self._make_opaque(parent)
        elif name.startswith(_WHITEOUT) and not name.startswith(2 * _WHITEOUT):
            self._white_out(parent, name.removeprefix(_WHITEOUT))
        elif entry.kind == tar.DIRECTORY:
            if path not in self._directories:
                self._make_directory(path, is_listed=True)
            self._directories[path] = entry._replace(path=b"", target=b"", xattrs=_IMPLIED.xattrs)
        elif not path:
            raise Refused("the root has to be a directory")
        else:
            try:
                self._create(path, entry, contents)
            except FileExistsError:
                # The later entry wins.
                (os.rmdir if self._directories.pop(path, None) else os.unlink)(self._root + path)
                self._create(path, entry, contents)

    def _is_replaced(self, path: bytes) -> bool:
        """Whether the layer has something else than a directory at this path, or above it."""
        if path in self._directories:
            return False
        while (parent := path.rpartition(b"/")[0]) not in self._directories:
            path = parent
        return os.path.lexists(self._root + path)

    def _imply(self, path: bytes) -> None:
        if path not in self._directories:
            self._imply(path.rpartition(b"/")[0])
            self._count()
            self._make_directory(path, is_listed=False)

    def _make_directory(self, path: bytes, *, is_listed: bool) -> None:
        self._memory += _DIRECTORY_BYTES + len(path)
        if self._memory > DIRECTORY_MEMORY_MAX:
            raise Refused("the layer has too many directories")
        full = self._root + path
        try:
            os.mkdir(full, 0o700)
        except FileExistsError:
            if not is_listed and not overlay.is_whiteout(os.lstat(full)):
                raise Refused(f"it leads through {_shown(path)}, which is a link or a file") from None
            os.unlink(full)
            os.mkdir(full, 0o700)
            self._make_opaque(path)
        self._directories[path] = _IMPLIED

    def _make_opaque(self, path: bytes) -> None:
        if path:
            overlay.make_opaque(self._root + path)
        else:
            self.is_opaque = True

    def _white_out(self, parent: bytes, name: bytes) -> None:
        """Hides a name of the lower layers. What this layer itself has under the name stays."""
        if name in (b"", b".", b".."):
            raise Refused("the whiteout names no file")
        path = os.path.join(parent, name)
        if path in self._directories:
            self._make_opaque(path)
        elif not os.path.lexists(self._root + path):
            overlay.make_whiteout(self._root + path)

    def _create(self, path: bytes, entry: Entry, contents: Iterator[memoryview]) -> None:
        full = self._root + path
        if entry.kind == tar.FILE:
            fd = os.open(full, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
            try:
                _write(fd, contents)
                self._describe(fd, entry)
            finally:
                os.close(fd)
        elif entry.kind == tar.SYMLINK:
            if not entry.target or b"\0" in entry.target:
                raise Refused("the link has no valid target")
            os.symlink(entry.target, full)
            if self._keeps_owners:
                os.lchown(full, entry.uid, entry.gid)
            os.utime(full, ns=(entry.mtime_ns, entry.mtime_ns), follow_symlinks=False)
        elif entry.kind == tar.HARD_LINK:
            self._link(path, _clean(entry.target))
        elif entry.kind == tar.FIFO:
            os.mkfifo(full, 0o600)
            self._describe(full, entry._replace(xattrs={}))
        elif entry.kind not in (tar.CHARACTER_DEVICE, tar.BLOCK_DEVICE):
            raise Refused(f"entries of type {chr(entry.kind)!r} are not supported")
        # Devices in /dev are skipped: base images have some there, but each container gets its own /dev.
        elif not path.startswith(b"dev/"):
            raise Refused("it is a device outside /dev")

    def _link(self, path: bytes, target: bytes) -> None:
        is_inside = target.rpartition(b"/")[0] in self._directories and target not in self._directories
        if is_inside and os.path.lexists(self._root + target):
            if path != target:
                os.link(self._root + target, self._root + path, follow_symlinks=False)
        elif not (path.startswith(b"dev/") and target.startswith(b"dev/")):
            raise Refused(f"it is a hard link to {_shown(target)}, which is no file of this layer")

    def _describe(self, file: int | bytes, entry: Entry) -> None:
        # The owner is set first, because a change of owner clears setuid bits and capabilities.
        if self._keeps_owners:
            os.chown(file, entry.uid, entry.gid)
        for name, value in entry.xattrs.items():
            is_plain = (
                name.startswith(b"user.") and not name.startswith(b"user.overlay.") and b"\0" not in name
            )
            if is_plain or (name == b"security.capability" and self._keeps_owners):
                try:
                    os.setxattr(file, name, value)
                except OSError as error:
                    # A user attribute that the file system has no place for is dropped: programs run without
                    # it.
                    if not is_plain or error.errno not in (errno.EOPNOTSUPP, errno.ENOSPC):
                        raise
        os.chmod(file, entry.mode)
        os.utime(file, ns=(entry.mtime_ns, entry.mtime_ns))


def _write(fd: int, contents: Iterator[memoryview]) -> None:
    """Writes a file's contents, and leaves holes for long runs of zeros."""
    at = written = 0
    for part in contents:
        if len(part) >= _HOLE_BYTES_MIN and _ZEROS.startswith(part):
            at += len(part)
            continue
        while part:
            count = os.pwrite(fd, part, at)
            part = part[count:]
            at = written = at + count
    if written < at:
        os.ftruncate(fd, at)


def _clean(path: bytes) -> bytes:
    """Returns an entry's path relative to the layer's root, even if it was absolute. Raises: Refused."""
    if len(path) > PATH_BYTES_MAX or path.count(b"/") > DEPTH_MAX:
        raise Refused(f"a path may have {PATH_BYTES_MAX} bytes and {DEPTH_MAX} levels")
    parts = [part for part in path.split(b"/") if part and part != b"."]
    if b".." in parts or b"\0" in path:
        raise Refused("a path may not have '..' or NUL in it")
    return b"/".join(parts)


def _shown(path: bytes) -> str:
    return repr(path[:200].decode(errors="replace"))
