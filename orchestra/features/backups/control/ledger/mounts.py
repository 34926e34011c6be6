"""Decides whether a destination folder is on the file system that the user meant."""

import re
from pathlib import PurePosixPath
from typing import Final

from orchestra.features.backups.control.settings import looks_like_address
from orchestra.pb.ledger_v1_pb2 import Destination

_LOCAL_FILE_SYSTEMS: Final = re.compile(r"ext\d|xfs|btrfs|zfs|f2fs|vfat|exfat|ntfs3?|fuseblk|tmpfs|overlay")
_USUAL_MOUNT_FOLDERS: Final = ("/mnt", "/media")


def is_local(destination: Destination) -> bool:
    """Whether a folder is on a disk of the master's own machine."""
    return bool(_LOCAL_FILE_SYSTEMS.fullmatch(destination.file_system))


def has_lost_mount(before: Destination, now: Destination) -> bool:
    """Whether a folder has fallen through to the file system beneath the one that it was on."""
    # The local disks of two masters may be partitioned differently.
    is_comparable = before.location == now.location and (before.master == now.master or not is_local(before))
    return is_comparable and PurePosixPath(now.mount_point) in PurePosixPath(before.mount_point).parents


def looks_unmounted(destination: Destination) -> bool:
    """Whether a folder is named like one on another disk, but is on the root file system."""
    is_named_so = any(map(PurePosixPath(destination.location).is_relative_to, _USUAL_MOUNT_FOLDERS))
    return is_named_so and destination.mount_point == "/" and not destination.is_accepted


def looks_mistyped(destination: Destination) -> bool:
    """Whether a local folder's path has a part that was meant as an address, or for a shell."""
    parts = PurePosixPath(destination.location).parts
    return is_local(destination) and any(map(looks_like_address, parts)) and not destination.is_accepted
