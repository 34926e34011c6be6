"""Prepares a restore's work folder with what the node has fetched before, so that restic fetches the rest.

restic compares each chunk of an existing file with the snapshot, so the files may be in any state.
"""

import contextlib
import os
import stat
from pathlib import Path
from typing import Final

from orchestra.base.errors import OrchestraError
from orchestra_agent.features.volume_copies.copier import tree
from orchestra_agent.node.tree_removal import remove_tree
from orchestra_agent.volumes.persistent_volumes.folder_names import WORK_SUFFIX

# restic cannot reach longer paths.
_PATH_BYTES_MAX: Final = 4000


def keep_progress(target: Path, snapshot: str) -> int:
    """Empties the folder around `target`, but keeps `target` if it is of this snapshot.

    Returns the bytes that it occupies. Raises: OSError.
    """
    work = target.parent
    # A pod may have put any kind of file here, so only names are safe to read.
    mark = work / f"of-{snapshot.encode().hex()[:128]}"
    kept_bytes = 0
    if os.path.lexists(mark) and target.is_dir() and not target.is_symlink():
        # Without root, a restored mode may deny access. The restore then starts over.
        with contextlib.suppress(PermissionError, OrchestraError):
            kept_bytes = sum(map(_prepare, tree.walk(target)))
    for entry in work.iterdir():
        if entry.is_symlink() or not entry.is_dir():
            entry.unlink()
        elif not (kept_bytes and entry in (target, mark)):
            remove_tree(entry)
    mark.mkdir(exist_ok=True)
    return kept_bytes


class LastRestore:
    """Remembers which snapshot the data at `live` was restored from, in a file of the private folder `notes`.

    A command with several volumes may be interrupted after some of them, and then be repeated.
    """

    def __init__(self, live: Path, notes: Path) -> None:
        self._live = live
        self._file = notes / "last-restore"

    def note(self, snapshot: str, top_name: str) -> None:
        """`top_name` is the snapshot's one entry."""
        # It only saves a download.
        with contextlib.suppress(OSError):
            self._file.parent.mkdir(mode=0o700, exist_ok=True)
            self._file.write_bytes(os.fsencode(f"{snapshot}/{top_name}"))

    def copy_if_of(self, snapshot: str, target: Path, spare_bytes: int) -> None:
        """Copies the content of the live files into a new `target`, as far as they fit `spare_bytes`."""
        with contextlib.suppress(OSError, OrchestraError):
            noted, _, top_name = self._file.read_bytes().partition(b"/")
            if noted != snapshot.encode() or not self._live.is_dir():
                return
            target.mkdir(mode=0o700)
            for item in tree.walk(self._live, lambda path: path.endswith(WORK_SUFFIX.encode())):
                spare_bytes -= item.status.st_blocks * 512
                if spare_bytes < 0:
                    break
                _copy_content(item, os.path.join(bytes(target), top_name, item.entry.path))


def _copy_content(item: tree.TreeItem, path: bytes) -> None:
    """Copies neither metadata nor links, so nothing that a pod has changed outlasts restic's comparison."""
    if len(path) > _PATH_BYTES_MAX or item.entry.same_as:
        return
    if stat.S_ISDIR(item.status.st_mode):
        os.mkdir(path, 0o700)
    elif stat.S_ISREG(item.status.st_mode):
        with tree.opened(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL) as fd:
            for offset, _, data in tree.blocks(item, hash_of=lambda _: b""):
                os.pwrite(fd, data, offset)
            # As in `_prepare`.
            os.ftruncate(fd, item.entry.size + 1)


def _prepare(item: tree.TreeItem) -> int:
    if item.entry.same_as:
        return 0
    status = item.status
    allocated = status.st_blocks * 512
    if stat.S_ISREG(status.st_mode) and allocated < status.st_size:
        # restic would allocate the holes of an existing file, unless it is too long.
        os.truncate(item.handle, status.st_size + 1)
    return allocated
