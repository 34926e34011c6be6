"""Completes the restore of a snapshot where restic has failed, or is known to be inexact.

restic opens files by their absolute paths, so it fails beyond PATH_MAX. It also fails if the node refuses a
single device, owner or attribute. This module reaches each file through the descriptor of its directory, and
follows no symbolic link.
"""

import contextlib
import errno
import os
import stat
from collections.abc import Iterator
from typing import Final

from orchestra.base.system.disk_space import DiskBudget
from orchestra.features.backups.restic import nodes
from orchestra.features.backups.restic.keys import file_name
from orchestra.features.backups.restic.nodes import Node
from orchestra.features.backups.restic.packs import CHUNK_BYTES_MIN
from orchestra.features.backups.restic.snapshot_files import SnapshotFiles
from orchestra_agent.features.volume_copies.copier import tree

# With these errors a node permanently refuses a special file or some metadata. Any other ends the restore.
_REFUSALS: Final = (
    errno.EPERM, errno.EACCES, errno.ENOTSUP, errno.ENOSYS, errno.EINVAL, errno.ERANGE, errno.E2BIG,
    errno.EOVERFLOW, errno.ENAMETOOLONG,
)  # fmt: skip
_PROBLEMS_SHOWN: Final = 3


def needs_completion(files: SnapshotFiles) -> bool:
    """Whether restic gets some file wrong without an error. Raises: OrchestraError."""
    return any(_is_beyond_restic(node) for _, node in files.walk(files.root))


def _is_beyond_restic(node: Node) -> bool:
    # Its times are nanoseconds in an int64, and it links only regular files.
    has_far_time = not "1679" <= node["mtime"] < "2262"
    is_special_link = node["type"] not in ("file", "dir") and node.get("links", 1) > 1
    has_raw_name = any("name_raw" in each for each in node.get("extended_attributes") or ())
    return has_far_time or is_special_link or has_raw_name


def complete(files: SnapshotFiles, root_fd: int, budget: DiskBudget, *, verifies_content: bool) -> str:
    """Makes a directory equal to the snapshot. Returns what the node has refused, or "".

    Raises: OrchestraError, also if any regular file or directory cannot be restored.
    """
    writer = _Writer(files, root_fd, budget, verifies_content)
    folders = []
    for path, node in files.walk(files.root):
        if node["type"] != "socket":
            writer.write(path, node)
        if node["type"] == "dir":
            folders.append((path, node))
    for path, node in reversed(folders):
        writer.finish_folder(path, node)
    problems = [f"{tree.shown_path(path)} ({why})" for path, why in writer.problems.items()]
    more = f" and {len(problems) - _PROBLEMS_SHOWN} more" if len(problems) > _PROBLEMS_SHOWN else ""
    return f"{', '.join(problems[:_PROBLEMS_SHOWN])}{more} could not be restored exactly" if problems else ""


class _Writer:
    def __init__(
        self, files: SnapshotFiles, root_fd: int, budget: DiskBudget, verifies_content: bool
    ) -> None:
        self._files = files
        self._root_fd = root_fd
        self._budget = budget
        self._verifies_content = verifies_content
        # The first path of each file with several hard links, by its device and inode at the backup.
        self._linked: dict[tuple[int, int], bytes] = {}
        # The first refusal for each path within the volume.
        self.problems: dict[bytes, str] = {}

    def write(self, path: bytes, node: Node) -> None:
        """Creates or corrects a file. A directory stays writable until `finish_folder`."""
        inode = node.get("device_id", 0), node.get("inode", 0)
        is_linked = node["type"] != "dir" and node.get("links", 1) > 1
        refusals = () if node["type"] in ("file", "dir") else _REFUSALS
        with self._attempt(path, refusals), self._safe_path(path) as safe_path:
            if is_linked and inode in self._linked:
                self._link(self._linked[inode], safe_path)
                return
            if not self._is_present(safe_path, node):
                self._create(safe_path, node)
            if is_linked:
                self._linked[inode] = path
            with self._attempt(path):
                if node["type"] == "dir":
                    _chmod(safe_path, 0o700)
                else:
                    self._set_metadata(path, safe_path, node)

    def finish_folder(self, path: bytes, node: Node) -> None:
        with self._attempt(path), self._safe_path(path) as safe_path:
            self._set_metadata(path, safe_path, node)

    @contextlib.contextmanager
    def _attempt(self, path: bytes, refusals: tuple[int, ...] = _REFUSALS) -> Iterator[None]:
        # The first name is that of the volume's own folder.
        inner = path.partition(b"/")[2]
        with tree.errors_with_path(inner):
            try:
                yield
            except OSError as error:
                if error.errno not in refusals:
                    raise
                self.problems.setdefault(inner, str(error.strerror))

    @contextlib.contextmanager
    def _safe_path(self, path: bytes) -> Iterator[bytes]:
        """Yields a short equivalent of a path, in which only the last name may be a symbolic link."""
        folder, name = os.path.split(path)
        with tree.opened_below(self._root_fd, folder, os.O_DIRECTORY) as fd:
            if fd is None:
                raise OSError(errno.ENOENT, "its folder is missing")
            yield os.path.join(tree.handle_of(fd).encode(), name)

    def _link(self, first: bytes, safe_path: bytes) -> None:
        with contextlib.suppress(FileNotFoundError):
            os.unlink(safe_path)
        with self._safe_path(first) as source:
            os.link(source, safe_path, follow_symlinks=False)

    def _is_present(self, safe_path: bytes, node: Node) -> bool:
        try:
            status = os.lstat(safe_path)
        except FileNotFoundError:
            return False
        if stat.S_IFMT(status.st_mode) != stat.S_IFMT(nodes.mode_of(node)):
            return False
        if node["type"] != "file" or not self._verifies_content:
            return True
        if not status.st_mode & stat.S_IRUSR:
            _chmod(safe_path, 0o600)
        # restic gives a file its size before its content.
        sizes = self._files.packs.chunk_sizes
        with open(os.open(safe_path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK), "rb") as file:
            blobs = node.get("content") or ()
            has_all = all(file_name(file.read(sizes.get(blob, CHUNK_BYTES_MIN))) == blob for blob in blobs)
            return has_all and not file.read(1)

    def _create(self, safe_path: bytes, node: Node) -> None:
        self._budget.check()
        with contextlib.suppress(FileNotFoundError):
            os.unlink(safe_path)
        if node["type"] == "dir":
            os.mkdir(safe_path, 0o700)
        elif node["type"] == "symlink":
            os.symlink(nodes.link_target_of(node), safe_path)
        elif node["type"] != "file":
            os.mknod(safe_path, stat.S_IFMT(nodes.mode_of(node)) | 0o600, node.get("device", 0))
        else:
            self._write_content(safe_path, node)

    def _write_content(self, safe_path: bytes, node: Node) -> None:
        with open(safe_path, "xb") as file:
            for chunk in self._files.content(node):
                if chunk.strip(b"\0"):
                    self._budget.check(len(chunk))
                    file.write(chunk)
                else:
                    file.seek(len(chunk), os.SEEK_CUR)
            file.truncate()

    def _set_metadata(self, path: bytes, safe_path: bytes, node: Node) -> None:
        # As with restic, a user who is not root becomes the owner, and gets only the attributes of users.
        tolerated = (PermissionError,) if os.geteuid() else ()
        mode = stat.S_IMODE(nodes.mode_of(node))
        # The owner comes first, because chown clears the setuid bit and capabilities.
        with self._attempt(path), contextlib.suppress(*tolerated):
            os.lchown(safe_path, node.get("uid", 0), node.get("gid", 0))
        _chmod(safe_path, 0o700)
        for name, value in _attribute_changes(safe_path, node).items():
            # ENOSPC here means that the file system has less room for attributes than the old one.
            with self._attempt(path, (*_REFUSALS, errno.ENOSPC)), contextlib.suppress(*tolerated):
                if value is None:
                    os.removexattr(safe_path, name, follow_symlinks=False)
                else:
                    os.setxattr(safe_path, name, value, follow_symlinks=False)
        status = os.lstat(safe_path)
        if (status.st_uid, status.st_gid) != (node.get("uid", 0), node.get("gid", 0)):
            # A program must not run as an owner that it never had.
            mode &= ~(stat.S_ISUID | stat.S_ISGID)
        _chmod(safe_path, mode)
        mtime = nodes.mtime_of(node)
        os.utime(safe_path, ns=(mtime, mtime), follow_symlinks=False)


def _chmod(safe_path: bytes, mode: int) -> None:
    """Follows no symbolic link, not even one that a pod puts there meanwhile."""
    with tree.opened(safe_path, os.O_PATH | os.O_NOFOLLOW) as fd:
        if not stat.S_ISLNK(os.fstat(fd).st_mode):
            os.chmod(tree.handle_of(fd), mode)


def _attribute_changes(safe_path: bytes, node: Node) -> dict[bytes, bytes | None]:
    """Returns the extended attributes to change. The value None means removal."""
    changes = dict.fromkeys(tree.attribute_names(safe_path)) | nodes.attributes_of(node)
    changes.pop(tree.SELINUX_ATTRIBUTE.encode(), None)
    return changes
