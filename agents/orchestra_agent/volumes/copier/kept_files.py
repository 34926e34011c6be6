"""Keeps Orchestra's own files in place when a restore replaces the folder around them."""

import os
from collections.abc import Iterator, Sequence
from fnmatch import fnmatchcase
from pathlib import Path

from orchestra.objects.volumes.backups import destination_files
from orchestra_agent.volumes.copier.folder_names import ASIDE_INFIX


def carry_over(old: Path, new: Path, state: Sequence[str]) -> None:
    """Moves the backups in a folder's previous content, and the paths `state`, into the restored folder.

    No backup has them, and their users expect them at the same path. `state` are paths like `/.orchestra`.
    """
    for relative in [*(Path(each.lstrip("/")) for each in state), *_backups_in(old)]:
        source = old / relative
        target = new / relative
        # Pods may have left links in either tree.
        is_direct = all(os.path.realpath(each.parent) == str(each.parent) for each in (source, target))
        if is_direct and os.path.lexists(source) and not os.path.lexists(target):
            target.parent.mkdir(parents=True, exist_ok=True)
            source.rename(target)


def _backups_in(top: Path) -> Iterator[Path]:
    patterns = destination_files()
    for folder, folders, files in os.walk(top):
        found = [name for name in (*folders, *files) if any(fnmatchcase(name, each) for each in patterns)]
        folders[:] = [name for name in folders if name not in found and ASIDE_INFIX not in name]
        yield from (Path(folder, name).relative_to(top) for name in found)
