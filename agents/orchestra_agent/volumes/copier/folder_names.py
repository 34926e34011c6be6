"""Names what the restore of a host folder creates. The agent imports this without the rest of the copier."""

import hashlib
import os
from pathlib import Path
from typing import Final

from orchestra_agent.node.tree_removal import mounts_below

WORK_SUFFIX: Final = ".orchestra-restoring"
ASIDE_INFIX: Final = ".before-restore-"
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
    return (
        path / WORK_SUFFIX if str(path) in mounts_below(path) else path.with_name(stem_of(path) + WORK_SUFFIX)
    )
