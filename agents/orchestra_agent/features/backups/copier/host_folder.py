"""Saves and replaces a host folder or a pod's mount, whose real path is the command's `source`.

A restore writes beside the folder, and then renames. A folder that is or has a mount point cannot be renamed,
so there it writes inside, on each disk. Meanwhile the agent lets no pod write in the folder or above it.
"""

import contextlib
import os
import stat
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from pathlib import Path

from orchestra.base.errors import OrchestraError
from orchestra.base.system.disk_space import DiskBudget
from orchestra.objects.volumes.copies import STAGING_FOLDER
from orchestra.objects.volumes.host_paths import IS_HALF_RESTORED
from orchestra.pb.copies_v1_pb2 import CopyCommand, CopyResult, HostFolder
from orchestra_agent.features.backups.copier.in_place import Replacement, folder_in, replace_entries
from orchestra_agent.features.backups.copier.inner_mounts import InnerMounts
from orchestra_agent.features.backups.copier.resuming import LastRestore
from orchestra_agent.features.volume_copies.copier.frames import FrameStream
from orchestra_agent.features.volume_copies.copier.kept_files import carry_over, excluded_in
from orchestra_agent.features.volume_copies.copier.live.policy import CopyPolicy
from orchestra_agent.features.volume_copies.copier.receiver import receive_tree
from orchestra_agent.features.volume_copies.copier.sender import send_tree
from orchestra_agent.features.volume_copies.copier.transfer import transfer_locally
from orchestra_agent.features.volume_copies.copier.tree import handle_of, opened, shown_path, sync_directory
from orchestra_agent.node.tree_removal import remove_tree
from orchestra_agent.runtime.spawner.linux.mountinfo import printable
from orchestra_agent.volumes.persistent_volumes.folder_names import (
    HALF_RESTORED,
    OWN_FILES,
    WORK_SUFFIX,
    aside_path,
    stem_of,
    work_folder_of,
)


def run_command(
    command: CopyCommand, home: Path, frames: FrameStream, policy: CopyPolicy, thresholds: Sequence[int]
) -> CopyResult:
    """`home` is a private directory for caches. Raises: OrchestraError, OSError."""
    if command.verb in (CopyCommand.IMPORT, CopyCommand.RECOVER):
        return _restore(command, home, frames, thresholds)
    path = Path(command.source)
    if os.path.lexists(path / HALF_RESTORED):
        raise OrchestraError(f"it {IS_HALF_RESTORED}: restore all of it again")
    if command.verb == CopyCommand.PUT_PATH:
        from orchestra_agent.features.backups.copier.single_path import put_path

        with _pinned(path) as root:
            return put_path(root, command.path, frames, thresholds)
    policy = replace(policy, excludes=[*policy.excludes, *OWN_FILES])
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
            from orchestra_agent.features.backups.copier import restic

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
    mounts = InnerMounts(path, command.excludes)
    # By the path of a disk in the folder: its work folder.
    works = {each: path / each / WORK_SUFFIX for each in mounts.writable()} | {Path(): work}
    for each in works.values():
        if command.verb != CopyCommand.RECOVER or not _is_private_folder(each):
            remove_tree(each)
            # This fails if a pod has left a symbolic link there.
            each.mkdir(mode=0o700)
    result = CopyResult()
    if command.verb == CopyCommand.RECOVER:
        from orchestra_agent.features.backups.copier import restic

        last = LastRestore(path, home / STAGING_FOLDER)
        fetched = restic.recovered_on_disks(works, mounts.all, frames, thresholds, result, last)
    else:
        fetched = _imported(works, frames, thresholds, is_file=command.host_folder.is_file)
    with fetched as restored:
        if work.parent == path:
            done = _replace_in_place(path, restored, mounts, command)
        else:
            done = _replace(path, restored[Path()], command.excludes)
    result.unreadable = "; ".join(filter(None, (result.unreadable, *done.problems)))
    result.set_aside = " and ".join(printable(str(each)) for each in done.set_aside)
    return result


@contextlib.contextmanager
def _imported(
    works: Mapping[Path, Path], frames: FrameStream, thresholds: Sequence[int], *, is_file: bool
) -> Iterator[dict[Path, Path]]:
    """Like `restic.recovered_on_disks`. A full copy is one stream, so all of it passes the folder's disk."""
    work = works[Path()]
    draft = work / "draft"
    draft.mkdir(mode=0o700)
    receive_tree(frames.replaying(), draft, work / "hashes", DiskBudget(work, thresholds))
    restored = {Path(): _only_file(draft) if is_file else draft}
    for disk in works:
        source = folder_in(draft, disk)
        if source and disk.name:
            restored[disk] = _move_to_disk(source, works[disk])
    yield restored


def _move_to_disk(source: Path, work: Path) -> Path:
    draft = work / "draft"
    draft.mkdir(mode=0o700)
    transfer_locally(
        lambda frames: send_tree(frames, source, work / "source-hashes", CopyPolicy()),
        lambda frames: frames.send(end=receive_tree(frames, draft, work / "hashes", DiskBudget(work))),
    )
    remove_tree(source)
    return draft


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


def _replace(path: Path, restored: Path, excludes: Sequence[str]) -> Replacement:
    # The search may be long. After the renames, an interruption would leave the folder without these files.
    excluded = list(excluded_in(path, excludes)) if restored.is_dir() else []
    aside = aside_path(path.parent, stem_of(path))
    with contextlib.ExitStack() as undo:
        if path.exists():
            path.rename(aside)
            undo.callback(aside.rename, path)
        restored.rename(path)
        undo.pop_all()
    problems = [carry_over(aside, path, excluded)]
    if aside.is_dir() and not any(aside.iterdir()):
        aside.rmdir()
    sync_directory(path.parent)
    return Replacement([aside] if aside.exists() else [], problems)


def _replace_in_place(
    path: Path, restored: Mapping[Path, Path], mounts: InnerMounts, command: CopyCommand
) -> Replacement:
    """Like `_replace`. `restored` has the new files of each disk."""
    # The backup may have seen only the bare mount point of a disk.
    was_mounted = {".", *command.host_folder.inner_mounts}
    disks = {it for it in restored if printable(str(it)) in was_mounted or any(restored[it].iterdir())}
    sources = {}
    for folder in {Path(), *(each for mount in mounts.all for each in (mount, *mount.parents))}:
        disk = mounts.disk_of(folder)
        if disk in disks and not mounts.is_excluded(folder):
            sources[folder] = folder_in(restored[disk], folder.relative_to(disk))
    done = replace_entries(path, sources, mounts.all, command.excludes)
    for each in sorted(mounts.saved.keys() - disks):
        why = "the backup has no files of it" if each in mounts.writable() else "it is no writable folder"
        done.problems.append(f"the mount at {shown_path(bytes(each))} stays as it is, because {why}")
    return done
