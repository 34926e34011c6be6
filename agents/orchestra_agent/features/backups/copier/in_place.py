"""Replaces the entries of a folder that cannot be renamed, because it is a mount point or has one inside.

That takes many renames. Before the first, each directory that stays gets the folder HALF_RESTORED, which
collects its previous entries, and is removed after the last. While it exists, no container starts and no
backup is taken. The next restore continues with it.
"""

import contextlib
import os
import stat
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Final, NamedTuple

from orchestra_agent.features.volume_copies.copier.kept_files import carry_over, excluded_in
from orchestra_agent.features.volume_copies.copier.tree import shown_path, sync_directory
from orchestra_agent.volumes.persistent_volumes.folder_names import (
    ASIDE_INFIX,
    HALF_RESTORED,
    WORK_SUFFIX,
    aside_path,
)

# In HALF_RESTORED: the previous entries, until it has all. It then gets a name that begins with ASIDE_INFIX.
_INCOMPLETE: Final = "incomplete"


class Replacement(NamedTuple):
    # Where the previous content is.
    set_aside: list[Path]
    problems: list[str]


def folder_in(top: Path, relative: Path) -> Path | None:
    """Returns None unless the path is a directory, with no symbolic link on the way."""
    is_folder = all(_is_folder(top / each) for each in (*reversed(relative.parents), relative))
    return top / relative if is_folder else None


def _is_folder(path: Path) -> bool:
    return path.is_dir() and not path.is_symlink()


def replace_entries(
    path: Path, restored: Mapping[Path, Path | None], mounts: Iterable[Path], excludes: Sequence[str]
) -> Replacement:
    """If a rename fails, the earlier ones are undone. Raises: OSError.

    restored: for each directory whose entries are replaced, a folder on its mount with the new ones, or None.
        The keys are relative to `path`, like `mounts`.
    """
    fixed = {each for mount in mounts for each in (mount, *mount.parents)}
    # The top is marked first, and unmarked last.
    folders = sorted(restored)
    with contextlib.ExitStack() as undo:
        for relative in folders:
            _provide_folder(path / relative / HALF_RESTORED, undo)
        for relative in folders:
            stay = {each.name for each in fixed if each.parent == relative}
            _exchange(path / relative, restored[relative], stay, undo)
        undo.pop_all()
    result = Replacement([], [])
    for relative in folders:
        if source := restored[relative]:
            try:
                status = source.stat()
                os.chown(path / relative, status.st_uid, status.st_gid)
                (path / relative).chmod(stat.S_IMODE(status.st_mode))
            except OSError as error:
                # An NFS server may deny this to root, and a repeat would not help.
                result.problems.append(f"{shown_path(bytes(relative))} keeps its owner ({error.strerror})")
        for old in filter(_is_folder, sorted((path / relative / HALF_RESTORED).iterdir())):
            result.problems.append(carry_over(old, path / relative, excluded_in(old, excludes, relative)))
    for relative in reversed(folders):
        result.set_aside[:0] = _unmark(path / relative)
    return result


def _provide_folder(path: Path, undo: contextlib.ExitStack) -> None:
    if not _is_folder(path):
        # A pod may have left a symbolic link.
        path.unlink(missing_ok=True)
        path.mkdir(mode=0o700)
        undo.callback(path.rmdir)
        sync_directory(path.parent)


def _exchange(folder: Path, source: Path | None, stay: set[str], undo: contextlib.ExitStack) -> None:
    def names_in(directory: Path) -> list[str]:
        own = (WORK_SUFFIX, ASIDE_INFIX, HALF_RESTORED)
        return [each for each in os.listdir(directory) if each not in stay and not each.startswith(own)]

    def rename(old: Path, new: Path) -> None:
        old.rename(new)
        undo.callback(new.rename, old)

    mark = folder / HALF_RESTORED
    incomplete = mark / _INCOMPLETE
    names = names_in(folder)
    # Since an interruption, the agent may have created the folder of a nested hostPath again.
    if any(os.path.lexists(incomplete / name) for name in names):
        rename(incomplete, aside_path(mark, ""))
    _provide_folder(incomplete, undo)
    for name in names:
        rename(folder / name, incomplete / name)
    sync_directory(incomplete)
    rename(incomplete, aside_path(mark, ""))
    sync_directory(mark)
    if source:
        for name in names_in(source):
            rename(source / name, folder / name)
    sync_directory(folder)


def _unmark(folder: Path) -> list[Path]:
    """Returns the folders with the previous entries."""
    set_aside = []
    for old in sorted((folder / HALF_RESTORED).iterdir()):
        if _is_folder(old) and not any(old.iterdir()):
            old.rmdir()
        else:
            set_aside.append(old.rename(aside_path(folder, "")))
    (folder / HALF_RESTORED).rmdir()
    sync_directory(folder)
    return set_aside
