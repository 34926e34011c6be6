"""Manages the folders in a provisioned PersistentVolume's directory on one node, the volume's *home*.

A move or a restore takes several commands, which share a *task* id, and may be sent again after a failure.

The home contains the entries below. Folders change roles only by renames, each followed by an fsync, so after
a power cut each folder except `draft` and `trash` is complete or absent. The hashes of each 64 KiB block of a
folder's files are cached, and let a transfer skip the blocks that the receiver already has.

    data            the live data, which pods mount; for a mirrored volume, a symlink into `mirror`
    mirror          a mirrored volume's image and the mount point of its file system (see `drbd_volumes.py`)
    copy            the last complete copy that was received from another node
    snapshots/NAME  a snapshot
    restored        a copy of a snapshot that is about to become `data`
    draft           the folder being received; a replaced `copy` is reused for it, to save transferring blocks
    next-copy       a complete draft that is about to become `copy`
    trash           a folder that is being deleted
    hashes/INODE    a folder's cached block hashes, named by its inode so that they survive renames
                    `INODE-excludes` has the patterns that a folder from a backup lacks, until its install
    backup          the work folder of a backup; it is removed with `data`
    recovery        the work folder of a restore, which `unfinished_restores.py` removes if it is abandoned
    installed       a file with the id of the last task that has replaced `data`
"""

import contextlib
import fcntl
import os
import re
import time
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from typing import Final

from orchestra.base.errors import OrchestraError
from orchestra.base.system.disk_space import DiskBudget
from orchestra.objects.volumes import DATA_FOLDER
from orchestra.objects.volumes.copies import COPY_FOLDER, RESTORED_FOLDER, SNAPSHOTS_FOLDER, STAGING_FOLDER
from orchestra.objects.volumes.drbd import MIRROR_FOLDER, MOUNT_FOLDER
from orchestra_agent.features.volume_copies.copier.kept_files import carry_over, excluded_in
from orchestra_agent.features.volume_copies.copier.tree import opened, sync_directory
from orchestra_agent.node.tree_removal import mounts_below, remove_tree
from orchestra_agent.runtime.spawner.linux import mountinfo

_VALID_FOLDER_NAME: Final = re.compile(
    rf"{DATA_FOLDER}|{COPY_FOLDER}|{RESTORED_FOLDER}|{SNAPSHOTS_FOLDER}/\w[\w.-]*"
)
_LOCK_TIMEOUT_S: Final = 10.0


class VolumeHome:
    """The directory of one volume, with the renames that move its folders from one role to the next.

    Use it inside `locked`. Its methods raise OrchestraError and OSError. `thresholds` has the node's eviction
    thresholds as [free bytes, free inodes], or is empty for the default thresholds.
    """

    def __init__(self, path: Path, thresholds: Sequence[int] = ()) -> None:
        self._path = path
        self.disk_budget = DiskBudget(path, thresholds)
        self.draft = path / "draft"
        self._next_copy = path / "next-copy"
        self._task_file = path / "installed"
        self.mount_point = path / MOUNT_FOLDER

    @contextlib.contextmanager
    def locked(self) -> Iterator[None]:
        """Locks the directory for a `with` block. It waits if an earlier copier process is still exiting.

        If that process has left a `next-copy`, this first renames it to `copy`.
        """
        with opened(self._path, os.O_RDONLY | os.O_DIRECTORY) as fd:
            deadline = time.monotonic() + _LOCK_TIMEOUT_S
            while not _try_lock(fd):
                if time.monotonic() > deadline:
                    raise OrchestraError(
                        f"another copy uses {self._path}: do two nodes share this directory?"
                    )
                time.sleep(0.02)
            self._promote_next_copy()
            yield

    def folder(self, name: str) -> Path:
        """Returns the path of a folder, after checking that its name, which is from a command, is valid."""
        if not _VALID_FOLDER_NAME.fullmatch(name):
            raise OrchestraError(f"{name!r} is no folder of a volume")
        return self._path / name

    def existing(self, name: str) -> Path:
        """Returns the path of a folder that a command names, and fails if the folder is missing."""
        path = self.folder(name)
        if not path.is_dir():
            raise OrchestraError(f"{path} is missing")
        return path

    def hashes(self, folder: Path) -> Path:
        """Returns the path of the file with a folder's cached block hashes."""
        status = folder.stat()
        # The file system of a mirrored volume has inode numbers of its own.
        prefix = "" if status.st_dev == self._path.stat().st_dev else "mounted-"
        return self._path / "hashes" / f"{prefix}{status.st_ino}"

    def open_draft(self) -> Path:
        """Returns the folder to receive into, and creates it if it is missing."""
        (self._path / "hashes").mkdir(mode=0o700, exist_ok=True)
        self.draft.mkdir(mode=0o700, exist_ok=True)
        return self.draft

    def drop_draft(self) -> None:
        """Removes the draft, so that the next transfer begins with an empty folder."""
        self._remove(self.draft)

    def commit_draft(self, name: str) -> None:
        """Renames the finished draft to `name`, which is `copy`, `restored` or a snapshot."""
        if name == DATA_FOLDER:
            raise OrchestraError("nothing is received in the place of a volume's data")
        if name == COPY_FOLDER:
            self._rename(self.draft, self._next_copy)
            self._promote_next_copy()
        elif self.folder(name).exists():
            # An earlier attempt of the same task has created the folder, but its result did not reach the
            # master.
            self._remove(self.folder(name))
            self.commit_draft(name)
        else:
            self._rename(self.draft, self.folder(name))

    def note_excludes(self, folder: Path, patterns: Sequence[str]) -> None:
        """Makes `install` of this folder keep the files of the present data that match these patterns."""
        if patterns:
            file = self._excludes_file(folder)
            file.parent.mkdir(mode=0o700, exist_ok=True)
            with opened(file, os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_SYNC) as fd:
                os.write(fd, "\n".join(patterns).encode())
            sync_directory(file.parent)

    def _excludes_file(self, folder: Path) -> Path:
        return Path(f"{self.hashes(folder)}-excludes")

    def _keep_excluded(self, old: Path) -> None:
        data = self.folder(DATA_FOLDER)
        if not data.exists():
            return
        file = self._excludes_file(data)
        if file.exists():
            # What cannot be moved is still in the snapshot.
            carry_over(old, data, excluded_in(old, file.read_bytes().decode().split("\n")))
            file.unlink()

    def move(self, source: str, target: str) -> None:
        """Replaces the folder `target` with `source`. A repeat changes nothing."""
        if self.folder(source).exists():
            self._remove(self.folder(target))
            self._rename(self.folder(source), self.folder(target))
        self.existing(target)

    def _promote_next_copy(self) -> None:
        """Promotes `next-copy` to `copy`, if it exists. The previous copy becomes the draft."""
        if self._next_copy.exists():
            copy = self.folder(COPY_FOLDER)
            if copy.exists():
                self._rename(copy, self.draft)
            self._rename(self._next_copy, copy)

    def install(self, task: str, source: str, old_data_name: str) -> bool:
        """Makes the folder `source` the volume's data. A repeat with the same `task` id changes nothing.

        Any previous data folder is renamed to `old_data_name`. Returns whether a folder of that name exists.
        """
        source_folder = self.folder(source)
        is_done = not source_folder.exists() and self.installed_task() == task
        if not is_done:
            self.existing(source)
            self.record_installed_task(task)
            self.retire(old_data_name)
            self._rename(source_folder, self.folder(DATA_FOLDER))
        self._keep_excluded(self.folder(old_data_name))
        return self.folder(old_data_name).exists()

    def installed_task(self) -> str | None:
        """Returns the id of the last task that has replaced `data`, or None."""
        return self._task_file.read_text() if self._task_file.exists() else None

    def record_installed_task(self, task: str) -> None:
        """Stores the result of `installed_task` durably."""
        with opened(self._task_file, os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_SYNC) as fd:
            os.write(fd, task.encode())
        sync_directory(self._path)

    def _is_link_to_mirror(self, path: Path) -> bool:
        """Whether a path is the symlink `data` of a mirrored volume, which is never renamed or removed."""
        return path.is_symlink() and path.readlink().is_relative_to(MOUNT_FOLDER)

    def retire(self, name: str) -> bool:
        """Renames `data`, if it exists, to `name`. Returns whether a folder of that name now exists."""
        data = self.folder(DATA_FOLDER)
        if not self._is_link_to_mirror(data) and data.exists():
            self._rename(data, self.folder(name))
        return self.folder(name).exists()

    def remove(self, names: Iterable[str]) -> bool:
        """Removes these folders and the draft, and returns whether any of them existed.

        The volume's directory is removed too if that leaves no data, copy, snapshot or mirror in it.
        """
        # The agent lets a command name MIRROR_FOLDER only if the volume is not mirrored.
        named = [self._path / name if name == MIRROR_FOLDER else self.folder(name) for name in names]
        paths = [path for path in (self.draft, *named) if not self._is_link_to_mirror(path)]
        found = any(path.exists() for path in paths)
        for path in paths:
            self._remove(path)
        self.drop_unused_staging()
        with contextlib.suppress(OSError):
            (self._path / SNAPSHOTS_FOLDER).rmdir()
        if not {DATA_FOLDER, COPY_FOLDER, SNAPSHOTS_FOLDER, MIRROR_FOLDER} & set(os.listdir(self._path)):
            remove_tree(self._path / "hashes")
            self._task_file.unlink(missing_ok=True)
            with contextlib.suppress(OSError):
                self._path.rmdir()
        return found

    def drop_unused_staging(self) -> None:
        """Removes restic's work folder if the volume's data is not on this node."""
        if not self.folder(DATA_FOLDER).exists():
            self._remove(self._path / STAGING_FOLDER)

    def _remove(self, path: Path) -> None:
        trash = self._path / "trash"
        remove_tree(trash)
        if path.exists():
            if mounted := mounts_below(path.resolve()):
                point = mountinfo.printable(mounted[0])
                raise OrchestraError(f"{path} is not removed while something is mounted at {point}")
            self.hashes(path).unlink(missing_ok=True)
            self._excludes_file(path).unlink(missing_ok=True)
            self._rename(path, trash)
            remove_tree(trash)
        if trash.exists():
            raise OrchestraError(f"not all of {trash} can be removed")

    def _rename(self, old: Path, new: Path) -> None:
        new.parent.mkdir(mode=0o700, exist_ok=True)
        old.rename(new)
        for directory in {self._path, old.parent, new.parent}:
            sync_directory(directory)


def _try_lock(fd: int) -> bool:
    try:
        fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    return True
