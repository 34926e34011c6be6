"""Finds the mounts inside a folder, such as a second disk. The folder's backup has their files too."""

import contextlib
import os
from collections.abc import Sequence
from pathlib import Path

from orchestra_agent.features.volume_copies.copier.kept_files import policy_of
from orchestra_agent.node.tree_removal import mounts_below
from orchestra_agent.runtime.spawner.linux import mountinfo
from orchestra_agent.volumes.persistent_volumes.folder_names import OWN_FILES


class InnerMounts:
    """The paths are relative to the folder. It blocks, but touches no excluded mount, which may hang."""

    def __init__(self, folder: Path, excludes: Sequence[str]) -> None:
        self._folder = folder
        self._policy = policy_of([*excludes, *OWN_FILES])
        points = {Path(each).relative_to(folder) for each in mounts_below(folder)} - {Path()}
        # The inner mounts that backups include.
        self.saved: dict[Path, mountinfo.Mount] = {}
        for point in sorted(each for each in points if not self.is_excluded(each)):
            # A later mount may hide it.
            with contextlib.suppress(FileNotFoundError, NotADirectoryError, PermissionError):
                mount = mountinfo.mount_of(str(folder / point))
                if mount and Path(mount.point) == folder / point:
                    self.saved[point] = mount
        self.all = sorted({*self.saved, *filter(self.is_excluded, points)})

    def is_excluded(self, path: Path) -> bool:
        return any(self._policy.is_excluded(bytes(each)) for each in (path, *path.parents) if each.name)

    def disk_of(self, path: Path) -> Path:
        """Returns the mount point that has a path, or `.` for the folder's own disk."""
        return max(filter(path.is_relative_to, self.all), default=Path())

    def writable(self) -> list[Path]:
        """Returns those to which a restore can write, each after the mounts inside it. Raises: OSError."""
        folders = (each for each in reversed(self.saved) if (self._folder / each).is_dir())
        return [each for each in folders if not os.statvfs(self._folder / each).f_flag & os.ST_RDONLY]
