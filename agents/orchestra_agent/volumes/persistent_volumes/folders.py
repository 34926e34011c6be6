"""Creates and erases the directories of provisioned local PersistentVolumes.

Each volume has a directory on the node, its *home*. Pods mount the subfolder `data`. The other subfolders
hold snapshots, and data that Orchestra copies from another node when it moves or replicates the volume. A
PersistentVolume gets the annotation `volumes.PROVIDED` once the node has reported the home's creation.

By default, a home is in the subfolder `volumes.VOLUMES_FOLDER` of `data_dir`, the agent's data directory. If
the volume's StorageClass names another folder, `home_of(volume)` is an absolute path, and pathlib's `data_dir
/ home_of(volume)` is just that path.
"""

import asyncio
import contextlib
import os
from functools import partial
from pathlib import Path

from orchestra.aio.actor import OnDemand
from orchestra.aio.waiting import in_daemon_thread
from orchestra.base.errors import BadRequest
from orchestra.base.log import get_logger
from orchestra.objects import volumes
from orchestra.objects.volumes.versions import FOLDER_IS_MISSING, NO_CLASS_FOLDER
from orchestra.pb import storage
from orchestra.store.persistence.disk import SystemDisk
from orchestra_agent.node.data_dir import DATA_DIR_MODE
from orchestra_agent.node.tree_removal import mounts_below, remove_tree
from orchestra_agent.runtime.spawner.linux import mountinfo
from orchestra_agent.volumes.failures import VolumeFailure
from orchestra_agent.volumes.persistent_volumes.drbd_control import DrbdControl

log = get_logger("agent.volumes")

# A container may run as any user ID, and must be able to write to its volume.
_DATA_MODE = 0o777


def existing_data(data_dir: Path, volume: storage.PersistentVolume) -> Path:
    """Returns the data folder of a provisioned volume. Raises: VolumeFailure if it is gone."""
    path = data_dir.absolute() / volumes.home_of(volume) / volumes.DATA_FOLDER
    if volumes.is_mirrored(volume) and not path.is_symlink() and path.is_dir():
        from orchestra.objects.volumes.drbd import uses_mirror

        if uses_mirror(volume):
            # A clean-up is about to replace the folder with the symlink to the mirrored file system.
            raise VolumeFailure(f"{path} is still the folder from before the volume was mirrored")
    if not path.is_dir():
        cause = f" ({NO_CLASS_FOLDER})" if why_no_class_folder(path.parent, data_dir.absolute()) else ""
        raise VolumeFailure(f"{path}{FOLDER_IS_MISSING}{cause}")
    return path


def why_no_class_folder(home: Path, data_dir: Path) -> str:
    """Returns a message if the folder that a volume's class names is missing, or "". It blocks.

    The agent never creates that folder: its disk may not be mounted, and the data would fill another disk.
    """
    if home.parent == data_dir / volumes.VOLUMES_FOLDER or home.parent.is_dir():
        return ""
    return (
        f"this node has no folder {home.parent}, which the volume's class names: mount its disk. If that is "
        "lost, create the folder on another disk, and then restore the data or start empty"
    )


def make_home(home: Path, data_dir: Path, mode: int = 0o700) -> None:
    """Creates a volume's home durably, unless it exists. It blocks. Raises: VolumeFailure, OSError."""
    if why := why_no_class_folder(home, data_dir):
        raise VolumeFailure(why)
    if home.parent == data_dir / volumes.VOLUMES_FOLDER:
        home.parent.mkdir(mode=DATA_DIR_MODE, exist_ok=True)
    home.mkdir(mode=mode, exist_ok=True)
    for folder in (home.parent, data_dir):
        SystemDisk().sync_directory(folder)


class DiskFolders:
    """The `VolumeFolders` of the node's real disks.

    `are_mounted` is true if each volume's `data` folder is bind-mounted into its containers. Only the agent's
    user may then enter a home. It is false on a node that runs containers without a mount namespace. These
    open `data` by its path on the node, so every user must be able to pass through the home.
    """

    def __init__(
        self, data_dir: Path, *, are_mounted: bool, drbd: OnDemand[DrbdControl] | None = None
    ) -> None:
        self._drbd = drbd
        self._data_dir = data_dir.absolute()
        # DATA_DIR_MODE is 0o711: any user may pass through the directory, but may not list it.
        self._home_mode = 0o700 if are_mounted else DATA_DIR_MODE
        # At most one `provide` and one `erase` run at once, so that they cannot exhaust the thread pool.
        self._providing = asyncio.Lock()
        self._erasing = asyncio.Lock()

    async def provide(self, volume: storage.PersistentVolume) -> bool:
        """Creates a volume's home if the volume is new, and tries to limit `data` to the volume's capacity.

        Returns whether a file system quota enforces that limit.
        """
        if volumes.is_mirrored(volume):
            # This blocks while the volume's writes do, so it must not hold the lock or a thread of the pool.
            await in_daemon_thread(partial(self._provide_mirrored, volume))
            return True
        async with self._providing:
            return await asyncio.to_thread(self._provide, volume)

    async def erase(self, volume: storage.PersistentVolume) -> None:
        """Removes a volume's directory with all that is in it, unless something is mounted there."""
        from orchestra.objects.volumes.copies import read_copies

        if self._drbd is not None and volumes.is_mirrored(volume):
            await (await self._drbd.get()).take_down(volume)
        async with self._erasing:
            await asyncio.to_thread(_erase, self._data_dir / volumes.home_of(volume))
            # A damaged record must not keep the volume from being erased.
            with contextlib.suppress(BadRequest):
                for folder in sorted(read_copies(volume).other_home_folders()):
                    await asyncio.to_thread(_erase, self._data_dir / folder / volume.metadata.name)

    def _provide_mirrored(self, volume: storage.PersistentVolume) -> None:
        from orchestra.objects.volumes.drbd import MOUNT_FOLDER

        if volumes.PROVIDED not in volume.metadata.annotations:
            # As a subfolder of the file system, the pods' folder does not contain lost+found.
            _make_data(self._data_dir / volumes.home_of(volume) / MOUNT_FOLDER)
        existing_data(self._data_dir, volume)

    def _provide(self, volume: storage.PersistentVolume) -> bool:
        from orchestra_agent.volumes.persistent_volumes.quota import limit_folder

        if volumes.PROVIDED not in volume.metadata.annotations:
            home = self._data_dir / volumes.home_of(volume)
            make_home(home, self._data_dir, self._home_mode)
            _make_data(home)
        data = existing_data(self._data_dir, volume)
        data.parent.chmod(self._home_mode)
        if volumes.has_unlimited_size(volume):
            return False
        return limit_folder(data, volumes.storage_bytes(volume.spec.capacity))


def _make_data(parent: Path) -> None:
    data = parent / volumes.DATA_FOLDER
    data.mkdir(exist_ok=True)
    if not os.listdir(data):
        data.chmod(_DATA_MODE)
    # The folder must survive a power cut once it is reported to the master.
    for folder in (data, parent):
        SystemDisk().sync_directory(folder)


def _erase(home: Path) -> None:
    if not os.path.lexists(home):
        return
    if mounted := mounts_below(home.resolve()):
        point = mountinfo.printable(mounted[0])
        raise VolumeFailure(f"{home} is not erased while something is mounted at {point}")
    log.info("erasing a volume", folder=home)
    remove_tree(home)
    if os.path.lexists(home):
        raise VolumeFailure(f"the agent may not erase all of {home}: remove it by hand")
    SystemDisk().sync_directory(home.parent)
