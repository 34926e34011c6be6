"""Writes data into the file system of a mirrored volume, for a restore, a clone or a conversion.

These functions run on the node that has mounted the file system. The volume's other folders are on the node's
own disk, so they cannot become its data by a rename. Besides `data`, the file system may have the folder
`incoming`: data that is being replaced, and is therefore neither the old data nor the new. Pods never see
that folder.

The functions raise OrchestraError and OSError.
"""

import os
from collections.abc import Callable
from pathlib import Path
from typing import Final

from orchestra.base.errors import OrchestraError
from orchestra.base.system.disk_space import DiskBudget
from orchestra.objects.volumes import DATA_FOLDER
from orchestra.objects.volumes.copies import NO_ROOM
from orchestra.pb.copies_v1_pb2 import CopyResult
from orchestra_agent.features.volume_copies.copier import tree
from orchestra_agent.features.volume_copies.copier.frames import FrameStream
from orchestra_agent.features.volume_copies.copier.home import VolumeHome
from orchestra_agent.features.volume_copies.copier.live.policy import CopyPolicy
from orchestra_agent.features.volume_copies.copier.receiver import receive_tree
from orchestra_agent.features.volume_copies.copier.sender import send_tree
from orchestra_agent.features.volume_copies.copier.transfer import transfer_locally
from orchestra_agent.node.tree_removal import remove_tree

_EXT4_BLOCK_BYTES: Final = 4096


class _VolumeSpace(DiskBudget):
    """All free space of a volume's own file system. No pod is evicted when that is full."""

    def remaining(self) -> list[int]:
        """Returns the free [bytes, inodes]."""
        status = os.statvfs(self._path)
        return [status.f_bavail * status.f_frsize, status.f_favail]

    def check(self, size: int = 0) -> None:
        """Allows each write, since the file system itself refuses one that does not fit."""


def needed_bytes(folder: Path) -> int:
    """Estimates how much of a mirrored volume's file system the files in a folder would take."""
    blocks = 0
    for item in tree.walk(folder):
        if not item.entry.same_as:
            # A sparse file takes less than its size.
            size = min(item.status.st_size, item.status.st_blocks * 512)
            blocks += -(-size // _EXT4_BLOCK_BYTES)
    return blocks * _EXT4_BLOCK_BYTES


def copy_into_mirror(home: VolumeHome, source: Path, target: Path) -> CopyResult:
    """Makes `target`, a folder in the mounted file system, equal to `source`. It pauses no pods."""
    try:
        return _synchronize(home, source, target)
    except tree.NoSpaceForCopy:
        if not target.is_dir() or not any(target.iterdir()):
            raise
    # A transfer removes files only at its end, so the old and the new ones may not have fitted together.
    remove_tree(target)
    return _synchronize(home, source, target)


def _synchronize(home: VolumeHome, source: Path, target: Path) -> CopyResult:
    target.mkdir(0o700, exist_ok=True)
    hashes = home.hashes(target)
    hashes.parent.mkdir(0o700, exist_ok=True)

    def receive(frames: FrameStream) -> None:
        frames.send(end=receive_tree(frames, target, hashes, _VolumeSpace(target)))

    try:
        return transfer_locally(
            lambda frames: send_tree(frames, source, home.hashes(source), CopyPolicy()), receive
        )
    except tree.NoSpaceForCopy:
        needed = needed_bytes(source) >> 20
        raise tree.NoSpaceForCopy(f"the volume is too small for about {needed} MiB of files") from None


def install(home: VolumeHome, task: str, source: str, old_name: str, save_old: Callable[[], object]) -> bool:
    """Replaces the volume's data with the folder `source`, which is then removed.

    `save_old` copies the volume's data to the folder `old_name`. Returns whether that folder exists. A repeat
    with the same `task` id continues an interrupted call, or changes nothing. After NoSpaceForCopy, the
    volume has its previous data.
    """
    data = home.mount_point / DATA_FOLDER
    incoming = home.mount_point / "incoming"
    old = home.folder(old_name)
    if not home.mount_point.is_dir():
        raise OrchestraError(f"{home.mount_point} is not mounted")
    if home.installed_task() != task or not data.is_dir():
        new = home.existing(source)
        if data.is_dir():
            save_old()
            remove_tree(incoming)
            # Without the cached hashes, every block is compared. That also repairs unnoticed damage.
            home.hashes(data).unlink(missing_ok=True)
            _rename(data, incoming)
        try:
            copy_into_mirror(home, new, incoming)
        except tree.NoSpaceForCopy:
            _roll_back(home, old, incoming, data)
            raise
        # From here on, an existing `data` is the new data.
        home.record_installed_task(task)
        _rename(incoming, data)
    home.remove([source])
    return old.exists()


def _roll_back(home: VolumeHome, old: Path, incoming: Path, data: Path) -> None:
    """Gives the volume its previous data again, or no data if it had none."""
    if not old.is_dir():
        remove_tree(incoming)
        return
    try:
        copy_into_mirror(home, old, incoming)
    except tree.NoSpaceForCopy as error:
        # The message must lack NO_ROOM, which tells the master that the volume is as it was.
        why = str(error).removeprefix(f"{NO_ROOM}: ")
        raise OrchestraError(f"neither the new data nor the previous data fits: {why}") from None
    _rename(incoming, data)


def _rename(old: Path, new: Path) -> None:
    old.rename(new)
    tree.sync_directory(new.parent)
