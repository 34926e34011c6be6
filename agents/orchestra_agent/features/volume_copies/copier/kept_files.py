"""Keeps the files that backups leave out in place when a restore replaces the folder around them."""

import contextlib
import os
import stat
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path

from orchestra.objects.volumes.backups import destination_files
from orchestra_agent.features.volume_copies.copier.live.policy import CopyPolicy
from orchestra_agent.features.volume_copies.copier.tree import shown_path
from orchestra_agent.volumes.persistent_volumes.folder_names import ASIDE_INFIX


def carry_over(old: Path, new: Path, excluded: Iterable[Path]) -> str:
    """Moves files from a folder's previous content into the restored folder.

    What the restored folder has itself is not replaced. Returns a sentence on what cannot be moved, or "".
    """
    failures = []
    for relative in excluded:
        try:
            _move(old, new, relative)
        except OSError as error:
            failures.append(f"{shown_path(bytes(relative))} ({error.strerror})")
    if not failures:
        return ""
    more = f" and {len(failures) - 1} more" if len(failures) > 1 else ""
    return f"backups leave out {failures[0]}{more}, which is now only among the previous data"


def policy_of(excludes: Sequence[str]) -> CopyPolicy:
    # No backup was taken with an invalid pattern.
    return CopyPolicy(excludes=[each for each in excludes if ".." not in each.split("/")])


def excluded_in(top: Path, excludes: Sequence[str], below: Path = Path()) -> Iterator[Path]:
    """Yields a folder's excluded files and backups. `below` is the folder's path within its volume."""
    policy = policy_of([*excludes, *destination_files()])
    for folder, folders, files in os.walk(top):
        above = Path(folder).relative_to(top)
        found = {name for name in (*folders, *files) if policy.is_excluded(bytes(below / above / name))}
        folders[:] = [name for name in folders if name not in found and ASIDE_INFIX not in name]
        yield from (above / name for name in sorted(found))


def _move(old: Path, new: Path, relative: Path) -> None:
    for folder in reversed(relative.parents[:-1]):
        if not os.path.lexists(new / folder):
            status = (old / folder).lstat()
            (new / folder).mkdir()
            # A rootless agent cannot give files away.
            with contextlib.suppress(PermissionError):
                os.chown(new / folder, status.st_uid, status.st_gid)
            (new / folder).chmod(stat.S_IMODE(status.st_mode))
        elif not stat.S_ISDIR((new / folder).lstat().st_mode):
            # A link in the backup may lead anywhere.
            raise NotADirectoryError(0, "the backup has no folder above it")
    if not os.path.lexists(new / relative):
        (old / relative).rename(new / relative)
