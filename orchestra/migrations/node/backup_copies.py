"""Discards the full copy of a volume that 0.6.0 kept in the work folder of its backups.

This has no number, and runs whenever a work folder is opened. A volume may be on any disk, which the agent
does not know at its start, and the deletion may take minutes.
"""

from collections.abc import Callable
from pathlib import Path


def discard_volume_copy(work: Path, remove_tree: Callable[[Path], None]) -> None:
    remove_tree(work / "data")
    (work / "hashes").unlink(missing_ok=True)
