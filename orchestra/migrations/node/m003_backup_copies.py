"""Discards the full copy of a volume that 0.6.0 kept in the work folder of its backups.

Deleting it could keep the agent from starting for minutes, after which its pods would be replaced. So the
work folder only becomes the volume's trash, which the next backup or copy deletes.
"""

import os
import tempfile
from pathlib import Path

from orchestra.store.persistence.disk import SystemDisk


def migrate(data_dir: Path) -> None:
    for home in filter(Path.is_dir, sorted(data_dir.glob("volumes/*"))):
        if not os.access(home, os.R_OK | os.X_OK):
            # The agent has not created it. An example is the `lost+found` of a disk for volumes.
            continue
        work = home / "backup"
        if (work / "data").exists() or (work / "hashes").exists():
            trash = home / "trash"
            work.rename(tempfile.mkdtemp(dir=trash) if trash.exists() else trash)
        SystemDisk().sync_directory(home)
