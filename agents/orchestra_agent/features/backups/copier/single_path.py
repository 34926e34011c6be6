"""Restores one file or folder into a volume or a host folder whose pods keep running: the verb PUT_PATH.

The files are received into a work folder inside the volume, so that a rename puts them in place. Pods can
tamper with all of this, so every path begins at an open directory, and no symbolic link is followed.
"""

import contextlib
import os
import stat
import time
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final

from orchestra.base.errors import OrchestraError
from orchestra.base.system.disk_space import DiskBudget
from orchestra.objects.volumes.host_paths import is_within, normalized
from orchestra.pb.copies_v1_pb2 import CopyResult
from orchestra_agent.features.backups.copier.inner_mounts import InnerMounts
from orchestra_agent.features.volume_copies.copier import tree
from orchestra_agent.features.volume_copies.copier.frames import FrameStream
from orchestra_agent.features.volume_copies.copier.receiver import receive_files
from orchestra_agent.features.volume_copies.copier.tree import handle_of, opened, opened_below
from orchestra_agent.node.tree_removal import remove_tree
from orchestra_agent.runtime.spawner.linux import mountinfo
from orchestra_agent.volumes.persistent_volumes.folder_names import ASIDE_INFIX, WORK_SUFFIX

_FOLDER: Final = os.O_RDONLY | os.O_DIRECTORY
_NAME_BYTES_MAX: Final = 255


def put_path(root: Path, path: bytes, frames: FrameStream, thresholds: Sequence[int]) -> CopyResult:
    """Receives `path` with the folders above it. Raises: OrchestraError, OSError."""
    names = path.split(b"/")
    if {b"", b".", b".."} & set(names) or b"\0" in path or names[0] == WORK_SUFFIX.encode():
        raise OrchestraError(f"{path[:200]!r} is no path in a volume")
    with opened(root, _FOLDER) as top, _work_folder(top, path) as work:
        _check_unused(top, path)
        # The receiver opens its root by name, and no pod can redirect this one.
        os.fchdir(work)
        is_on_own_disk = os.fstat(work).st_dev == os.fstat(top).st_dev
        receive_files(frames, Path(), DiskBudget(Path(), thresholds if is_on_own_disk else ()))
        _check_unused(top, path)
        with tree.errors_with_path(path):
            return CopyResult(set_aside=_install(top, work, names).decode(errors="backslashreplace"))


@contextlib.contextmanager
def _work_folder(top: int, path: bytes) -> Iterator[int]:
    """Creates it on the mount that gets the path."""
    mounts = InnerMounts(Path(os.readlink(handle_of(top))), ())
    relative = Path(os.fsdecode(path))
    if any(each.is_relative_to(relative) for each in mounts.all):
        raise OrchestraError(
            f"{path.decode(errors='replace')} is a mount point or has one: restore a path inside it, or the "
            "whole volume"
        )
    with opened_below(top, bytes(mounts.disk_of(relative)), os.O_DIRECTORY) as disk:
        if disk is None:
            raise OrchestraError("its disk was unmounted meanwhile")
        folder = Path(handle_of(disk), WORK_SUFFIX)
        remove_tree(folder)
        folder.mkdir(0o700)
        try:
            with opened(folder, _FOLDER | os.O_NOFOLLOW) as work:
                yield work
        finally:
            remove_tree(folder)


def _install(top: int, work: int, names: Sequence[bytes]) -> bytes:
    """Moves the path, or the first folder above it that is missing. Returns where any old one now is."""
    with contextlib.ExitStack() as folders:
        for depth, name in enumerate(names, 1):
            if depth == len(names) or not _exists(top, name):
                break
            if not stat.S_ISDIR(os.lstat(name, dir_fd=top).st_mode):
                above = b"/".join(names[:depth]).decode(errors="replace")
                raise OrchestraError(f"{above} is no folder now: restore that instead")
            top = folders.enter_context(opened(name, _FOLDER | os.O_NOFOLLOW, top))
            work = folders.enter_context(opened(name, _FOLDER | os.O_NOFOLLOW, work))
        aside = _aside_name(top, name) if _exists(top, name) else b""
        with contextlib.ExitStack() as undo:
            if aside:
                os.rename(name, aside, src_dir_fd=top, dst_dir_fd=top)
                undo.callback(os.rename, aside, name, src_dir_fd=top, dst_dir_fd=top)
            os.rename(name, name, src_dir_fd=work, dst_dir_fd=top)
            undo.pop_all()
        os.fsync(top)
    return b"/".join([*names[: depth - 1], aside]) if aside else b""


def _exists(folder: int, name: bytes) -> bool:
    return os.path.lexists(handle_of(folder).encode() + b"/" + name)


def _aside_name(folder: int, name: bytes) -> bytes:
    while True:
        suffix = (ASIDE_INFIX + time.strftime("%Y%m%d-%H%M%S")).encode()
        aside = name[: _NAME_BYTES_MAX - len(suffix)] + suffix
        if not _exists(folder, aside):
            return aside
        time.sleep(0.2)


def _check_unused(top: int, path: bytes) -> None:
    """Raises OrchestraError if a process would go on writing to the old files, or seeing them."""
    with opened_below(top, path) as old:
        if old is None:
            return
        if stat.S_ISDIR(os.fstat(old).st_mode):
            statuses = [(item.entry.path, item.status) for item in tree.walk(Path(handle_of(old)))]
        else:
            statuses = [(path, os.fstat(old))]
        real = os.readlink(handle_of(old))
    own = mountinfo.mount_of(real)
    # The path from the top of its file system.
    root = normalized(f"{own.root}/{os.path.relpath(real, own.point)}") if own else ""
    files = {(status.st_dev, status.st_ino) for _, status in statuses}
    names = {os.path.basename(each) for each, _ in statuses}
    for pid in filter(str.isdigit, os.listdir("/proc")):
        # The process may have ended, or belong to a user whose processes cannot be our pods.
        with contextlib.suppress(FileNotFoundError, ProcessLookupError, PermissionError):
            if _writes_to(pid, names, files) or (own and _has_mounted(pid, own.device, root)):
                program = Path(f"/proc/{pid}/comm").read_text(errors="replace").strip()
                raise OrchestraError(
                    f"{path.decode(errors='replace')} is in use by {program}: stop the application first, or "
                    "restore the whole volume, which restarts it"
                )


def _writes_to(pid: str, names: set[bytes], files: set[tuple[int, int]]) -> bool:
    for descriptor in os.listdir(f"/proc/{pid}/fd"):
        link = f"/proc/{pid}/fd/{descriptor}".encode()
        with contextlib.suppress(FileNotFoundError):
            # `stat` comes last, because it hangs for a file of an unreachable NFS server.
            if os.lstat(link).st_mode & stat.S_IWUSR and os.path.basename(os.readlink(link)) in names:
                status = os.stat(link)
                if (status.st_dev, status.st_ino) in files:
                    return True
    return False


def _has_mounted(pid: str, device: str, root: str) -> bool:
    """Whether a process has a path or a part of it as a mount of its own, as with a subPath."""
    try:
        mounts = mountinfo.read(f"/proc/{pid}/mountinfo")
    except OSError:
        # A zombie has no mounts.
        return False
    return any(each.device == device and is_within(each.root, root) for each in mounts)
