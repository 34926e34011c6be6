"""Names what the restore of a host folder creates. The agent imports this without the rest of the copier."""

import hashlib
import itertools
import os
import time
from pathlib import Path
from typing import Final

from orchestra_agent.node.tree_removal import mounts_below

WORK_SUFFIX: Final = ".orchestra-restoring"
ASIDE_INFIX: Final = ".before-restore-"
# See `features/backups/copier/in_place.py`.
HALF_RESTORED: Final = ".orchestra-half-restored"
# The patterns of what restores leave in a folder that stays in place, and unfinished ones beside any folder.
OWN_FILES: Final = (f"*{WORK_SUFFIX}", f"{ASIDE_INFIX}*")
# With a suffix, it stays within NAME_MAX.
_STEM_BYTES_MAX: Final = 200


def stem_of(path: Path) -> str:
    """Returns how the names beside a folder begin: with the folder's own name, unless that is too long."""
    name = os.fsencode(path.name)
    if len(name) <= _STEM_BYTES_MAX:
        return path.name
    return name[: _STEM_BYTES_MAX - 8].decode(errors="ignore") + hashlib.sha256(name).hexdigest()[:8]


def work_folder_of(path: Path) -> Path:
    """Returns the folder into which a restore writes, on the same mount as `path`. The agent removes it."""
    return path / WORK_SUFFIX if mounts_below(path) else path.with_name(stem_of(path) + WORK_SUFFIX)


def aside_path(folder: Path, name: str) -> Path:
    """Returns an unused path in a folder for the previous content of `name`."""
    stem = name + ASIDE_INFIX + time.strftime("%Y%m%d-%H%M%S")
    candidates = (folder / (f"{stem}-{number}" if number else stem) for number in itertools.count())
    return next(each for each in candidates if not os.path.lexists(each))
