"""Keeps a node's copy of a mirrored volume in the subfolder `mirror` of the volume's home folder.

    image       the volume's blocks, which contain an ext4 file system
    metadata    DRBD's metadata: the generation of the data, and the blocks that the other copy lacks
    label       the `CopyLabel`. It is written last and deleted first, so a copy exists if this file does.
    mounted     the mount point of the file system, on the primary

All space is allocated in advance, so a full disk fails no write to the volume or to these files. The methods
block, and raise OSError and VolumeFailure.
"""

import contextlib
import errno
import fcntl
import os
import struct
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from orchestra.base.system.disk_space import DiskBudget
from orchestra.objects.volumes import DATA_FOLDER
from orchestra.objects.volumes.copies import STAGING_FOLDER
from orchestra.objects.volumes.drbd import MIRROR_FOLDER, MOUNT_FOLDER, OVERWRITTEN_FOLDER, SIZE_MAX
from orchestra.store.persistence.disk import SystemDisk, replace_file
from orchestra_agent.features.drbd.steps import CopyLabel
from orchestra_agent.node.pressure import EvictionSignal, disk_thresholds
from orchestra_agent.node.tree_removal import remove_tree
from orchestra_agent.volumes.failures import VolumeFailure

_MIB: Final = 1 << 20
# A smaller ext4 file system would consist mostly of its journal.
_SIZE_MIN: Final = 32 * _MIB
# The metadata file is sparse, and large enough for SIZE_MAX, so that its size never changes. DRBD uses less
# than 1 MiB at its start, followed by one bit for each 4 KiB of the image.
_METADATA_BYTES: Final = 128 * _MIB
_IMAGE_BYTES_PER_METADATA_BYTE: Final = 8 * 4096
# The label has a fixed size within one sector, so that overwriting it is atomic and needs no new space.
_LABEL: Final = struct.Struct("<QQ")
# The ioctls FS_IOC_GETFLAGS and FS_IOC_SETFLAGS, whose numbers contain the size of a long, their argument,
# and the flags FS_SYNC_FL and FS_NOCOW_FL.
_GET_FLAGS: Final = 0x80006601 | struct.calcsize("l") << 16
_SET_FLAGS: Final = 0x40006602 | struct.calcsize("l") << 16
_FLAGS: Final = struct.Struct("I4x")
_SYNCHRONOUS: Final = 0x00000008
_NO_COPY_ON_WRITE: Final = 0x00800000


def image_bytes(capacity: int) -> int:
    """Returns the size of the image for a volume's capacity."""
    return max(_SIZE_MIN, -(-capacity // _MIB) * _MIB)


class CopyFiles:
    """The files of one volume's copy. `eviction` has the agent's thresholds for evicting pods."""

    def __init__(self, home: Path, eviction: Mapping[EvictionSignal, str]) -> None:
        self.home = home
        self._eviction = eviction
        self._folder = home / MIRROR_FOLDER
        self.image = self._folder / "image"
        self.metadata = self._folder / "metadata"
        self._label = self._folder / "label"
        self.mount_point = home / MOUNT_FOLDER
        self.overwritten = home / OVERWRITTEN_FOLDER

    def read_label(self) -> CopyLabel | None:
        """Returns the copy's label, or None if there is no copy."""
        try:
            return CopyLabel(*_LABEL.unpack(self._label.read_bytes()))
        except FileNotFoundError:
            return None
        except struct.error:
            raise VolumeFailure(f"{self._label} is damaged") from None

    def write_label(self, label: CopyLabel) -> None:
        """Stores the label durably. The first call marks the copy as complete."""
        data = _LABEL.pack(label.created_link, label.used_link)
        if not self._label.exists():
            replace_file(SystemDisk(), self._label, data)
            return
        with self._label.open("r+b", buffering=0) as file:
            file.write(data)
            os.fsync(file.fileno())

    def create(self, size: int) -> None:
        """Creates an image and a metadata file that contain only zeros. The home folder must exist."""
        self.discard()
        self._folder.mkdir(0o700, exist_ok=True)
        SystemDisk().sync_directory(self.home)
        try:
            for path in (self.image, self.metadata):
                _create_file(path)
            os.truncate(self.metadata, _METADATA_BYTES)
            self.grow(size)
        except (OSError, VolumeFailure):
            self.discard()
            raise

    def make_writes_durable(self) -> None:
        """Makes each write to the image wait until it has left the disk's volatile cache.

        DRBD 8.4 does not wait for the peer's flush, and the peer confirms a flush before it has carried it
        out. A peer that loses its power could thus lose writes that the primary has acknowledged, and that no
        resynchronization would send again. Source: receive_Barrier in drivers/block/drbd/drbd_receiver.c.
        """
        if not _add_flag(self.image, _SYNCHRONOUS):
            raise VolumeFailure(
                f"the file system of {self.home.parent} cannot make a file synchronous (chattr +S): "
                "use ext4, XFS or Btrfs"
            )

    def grow(self, size: int) -> None:
        """Enlarges the image to `size` bytes, unless that would bring the disk close to evicting pods."""
        if size > SIZE_MAX:
            raise VolumeFailure(f"a mirrored volume can have at most {SIZE_MAX >> 30}Gi")
        present = self.image.stat().st_size
        if size <= present:
            return
        room = DiskBudget(self.home, disk_thresholds(self.home, self._eviction)).remaining()[0]
        if size - present > room:
            raise VolumeFailure(
                f"the copy needs {(size - present) // _MIB}Mi more on the disk of {self.home.parent}, which "
                f"has room for {room // _MIB}Mi"
            )
        _allocate(self.metadata, 0, _MIB + size // _IMAGE_BYTES_PER_METADATA_BYTE)
        _allocate(self.image, present, size)

    def discard(self) -> None:
        """Deletes the copy, which DRBD must not be using."""
        if self._label.exists():
            self._label.unlink()
            SystemDisk().sync_directory(self._folder)
        self.image.unlink(missing_ok=True)
        self.metadata.unlink(missing_ok=True)

    def drop_staging_copy(self) -> None:
        """Removes restic's work folder, unless restic is using it. It raises nothing.

        Only the primary needs it. The lock is the one of `copier/restic.py`.
        """
        staging = self.home / STAGING_FOLDER
        with contextlib.suppress(OSError):
            lock = os.open(staging, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW)
            try:
                fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
                remove_tree(staging)
            finally:
                os.close(lock)

    def remove_empty_folders(self) -> None:
        """After `discard` on a node that has left the volume, removes what nothing else needs."""
        if (self.home / DATA_FOLDER).is_symlink():
            (self.home / DATA_FOLDER).unlink()
        self.drop_staging_copy()
        # These cached block hashes are those of the volume's files, which a copy or a backup has read.
        for hashes in self.home.glob("hashes/mounted-*"):
            hashes.unlink(missing_ok=True)
        for folder in (self.mount_point, self._folder, self.home / "hashes", self.home):
            # The home folder may still have snapshots.
            with contextlib.suppress(OSError):
                folder.rmdir()

    def set_aside(self, link: int) -> Path:
        """Renames the copy's folder, and returns the new path of the image."""
        target = self.home / f"{MIRROR_FOLDER}-before-{link}"
        self._folder.rename(target)
        SystemDisk().sync_directory(self.home)
        return target / self.image.name


def _create_file(path: Path) -> None:
    path.touch(0o600)
    # Without this flag, Btrfs needs new space for each write, even in an allocated file.
    _add_flag(path, _NO_COPY_ON_WRITE)


def _add_flag(path: Path, flag: int) -> bool:
    """Sets an attribute of a file as chattr does. Returns False if the file system does not support it."""
    with path.open("r+b") as file:

        def read_flags() -> int:
            return int(_FLAGS.unpack(fcntl.ioctl(file, _GET_FLAGS, bytes(_FLAGS.size)))[0])

        try:
            if not read_flags() & flag:
                fcntl.ioctl(file, _SET_FLAGS, _FLAGS.pack(read_flags() | flag))
            return bool(read_flags() & flag)
        except OSError as error:
            if error.errno not in (errno.EOPNOTSUPP, errno.ENOTTY, errno.EINVAL):
                raise
            return False


def _allocate(path: Path, start: int, end: int) -> None:
    with path.open("r+b") as file:
        os.posix_fallocate(file.fileno(), start, end - start)
        os.fsync(file.fileno())
