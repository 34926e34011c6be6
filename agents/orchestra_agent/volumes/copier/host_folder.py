"""Saves and replaces a host folder or a pod's mount, whose real path is the command's `source`.

A restore writes beside the folder, and then renames. A mount point cannot be renamed, so there it writes
inside, and moves the entries. Meanwhile the agent lets no pod write in the folder or above it.
"""

import contextlib
import itertools
import os
import stat
import time
from collections.abc import Iterator, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Final

from orchestra.base.errors import OrchestraError
from orchestra.base.system.disk_space import DiskBudget
from orchestra.objects.volumes.copies import STAGING_FOLDER
from orchestra.pb.copies_v1_pb2 import CopyCommand, CopyResult, HostFolder
from orchestra_agent.node.tree_removal import remove_tree
from orchestra_agent.volumes.copier.folder_names import ASIDE_INFIX, WORK_SUFFIX, stem_of, work_folder_of
from orchestra_agent.volumes.copier.frames import FrameStream
from orchestra_agent.volumes.copier.kept_files import carry_over
from orchestra_agent.volumes.copier.live.policy import CopyPolicy
from orchestra_agent.volumes.copier.receiver import receive_tree
from orchestra_agent.volumes.copier.resuming import LastRestore
from orchestra_agent.volumes.copier.sender import send_tree
from orchestra_agent.volumes.copier.tree import handle_of, opened, sync_directory

# What restores leave in a mount point, and unfinished ones beside any folder.
_OWN_FILES: Final = (f"*{WORK_SUFFIX}", f"/{ASIDE_INFIX}*")


def run_command(
    command: CopyCommand, home: Path, frames: FrameStream, policy: CopyPolicy, thresholds: Sequence[int]
) -> CopyResult:
    """`home` is a private directory for caches. Raises: OrchestraError, OSError."""
    if command.verb in (CopyCommand.IMPORT, CopyCommand.RECOVER):
        return _restore(command, home, frames, thresholds)
    path = Path(command.source)
    if command.verb == CopyCommand.PUT_PATH:
        from orchestra_agent.volumes.copier.single_path import put_path

        with _pinned(path) as root:
            return put_path(root, command.path, frames, DiskBudget(root, thresholds))
    policy = replace(policy, excludes=[*policy.excludes, *_OWN_FILES])
    with _pinned(path) as pinned:
        mode = pinned.stat().st_mode
    if not stat.S_ISDIR(mode) and not stat.S_ISREG(mode):
        raise OrchestraError(
            f"{path} is neither a folder nor a file: name it in orchestra.dev/backup-skip-paths"
        )
    is_file = stat.S_ISREG(mode)
    with _pinned(path.parent if is_file else path) as root:
        if is_file:
            policy = replace(policy, only=path.name, excludes=())
        if command.verb == CopyCommand.EXPORT:
            result = send_tree(frames.recording(), root, home / "hashes", policy)
        else:
            from orchestra_agent.volumes.copier import restic

            result = restic.back_up(root, home / STAGING_FOLDER, frames, DiskBudget(home, thresholds), policy)
    # A link may have replaced the folder meanwhile.
    with _pinned(path):
        result.host_folder.is_file = is_file
    return result


@contextlib.contextmanager
def _pinned(path: Path) -> Iterator[Path]:
    """Checks that a path has no symbolic link, and yields an equivalent that none can redirect."""
    with opened(path, os.O_PATH) as fd:
        if os.readlink(handle_of(fd)) != str(path):
            raise OrchestraError(f"{path} was moved or replaced meanwhile: try again")
        yield Path(handle_of(fd))


def _restore(command: CopyCommand, home: Path, frames: FrameStream, thresholds: Sequence[int]) -> CopyResult:
    path = Path(command.source)
    _make_parents(path, command.host_folder.parents)
    # A driver may link to its folder instead of mounting it, and that must not be renamed either.
    work = path / WORK_SUFFIX if command.HasField("mount") else work_folder_of(path)
    if command.verb != CopyCommand.RECOVER or not _is_private_folder(work):
        remove_tree(work)
        # This fails if a pod has left a symbolic link there.
        work.mkdir(mode=0o700)
    budget = DiskBudget(work, thresholds)
    install = _replace_entries if work.parent == path else _replace
    result = CopyResult()
    if command.verb == CopyCommand.RECOVER:
        from orchestra_agent.volumes.copier import restic

        last = LastRestore(path, home / STAGING_FOLDER)
        with restic.recovered(work, frames, budget, result, last) as restored:
            aside = install(path, restored)
    else:
        restored = work / "draft"
        restored.mkdir(mode=0o700)
        receive_tree(frames.replaying(), restored, work / "hashes", budget)
        aside = install(path, _only_file(restored) if command.host_folder.is_file else restored)
    if aside.is_dir() and path.is_dir():
        left_behind = carry_over(aside, path, command.excludes)
        result.unreadable = "; ".join(filter(None, (result.unreadable, left_behind)))
    if aside.is_dir() and not any(aside.iterdir()):
        aside.rmdir()
    sync_directory(work.parent)
    result.set_aside = str(aside) if aside.exists() else ""
    return result


def _is_private_folder(path: Path) -> bool:
    if not os.path.lexists(path):
        return False
    status = path.lstat()
    return (status.st_mode, status.st_uid) == (stat.S_IFDIR | 0o700, os.geteuid())


def _make_parents(path: Path, saved: Sequence[HostFolder.Parent]) -> None:
    """Creates the missing folders above a path, as they were saved, or else for the owner of their parent."""
    saved_by_path = {Path(each.path): each for each in saved}
    for folder in reversed(path.parents):
        if folder.exists():
            continue
        folder.mkdir(mode=0o755)
        above = folder.parent.stat()
        # A rootless agent cannot give files away.
        with _pinned(folder) as pinned, contextlib.suppress(OSError):
            if old := saved_by_path.get(folder):
                pinned.chmod(stat.S_IMODE(old.mode) | stat.S_IRWXU)
                os.chown(pinned, old.uid, old.gid)
            elif not above.st_mode & stat.S_ISVTX:
                os.chown(pinned, above.st_uid, above.st_gid)
        sync_directory(folder.parent)


def _only_file(folder: Path) -> Path:
    entries = list(folder.iterdir())
    if len(entries) != 1 or not stat.S_ISREG(entries[0].lstat().st_mode):
        raise OrchestraError("the backup does not have exactly one file for this path")
    return entries[0]


def _aside_path(folder: Path, name: str) -> Path:
    stem = name + ASIDE_INFIX + time.strftime("%Y%m%d-%H%M%S")
    candidates = (folder / (f"{stem}-{number}" if number else stem) for number in itertools.count())
    return next(each for each in candidates if not os.path.lexists(each))


def _replace(path: Path, restored: Path) -> Path:
    """Returns where any old content now is."""
    aside = _aside_path(path.parent, stem_of(path))
    _rename_all([(path, aside), (restored, path)] if path.exists() else [(restored, path)])
    return aside


def _replace_entries(path: Path, restored: Path) -> Path:
    """Like `_replace`, for a mount point."""
    status = restored.stat()
    old = [each for each in path.iterdir() if not each.name.startswith((WORK_SUFFIX, ASIDE_INFIX))]
    aside = _aside_path(path, "")
    aside.mkdir(mode=0o700)
    _rename_all(
        [(each, aside / each.name) for each in old]
        + [(each, path / each.name) for each in restored.iterdir()]
    )
    os.chown(path, status.st_uid, status.st_gid)
    path.chmod(stat.S_IMODE(status.st_mode))
    sync_directory(aside)
    return aside


def _rename_all(renames: Sequence[tuple[Path, Path]]) -> None:
    """If one rename fails, the earlier ones are undone."""
    with contextlib.ExitStack() as undo:
        for old, new in renames:
            old.rename(new)
            undo.callback(new.rename, old)
        undo.pop_all()
