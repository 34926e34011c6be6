"""Names what the restore of a host folder creates. The agent imports this without the rest of the copier."""

from pathlib import Path
from typing import Final

from orchestra_agent.node.tree_removal import mounts_below

WORK_SUFFIX: Final = ".orchestra-restoring"
ASIDE_INFIX: Final = ".before-restore-"


def work_folder_of(path: Path) -> Path:
    """Returns the folder into which a restore writes, on the same mount as `path`. The agent removes it."""
    return path / WORK_SUFFIX if str(path) in mounts_below(path) else path.with_name(path.name + WORK_SUFFIX)
