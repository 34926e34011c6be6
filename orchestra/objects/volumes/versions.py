"""Version counters that show whether a PersistentVolume object is newer in the store or on a node's disk.

When the cluster's store is restored from a backup, it goes back in time, and so do its resourceVersions, but
the volumes' data on the nodes does not. Each PersistentVolume therefore counts its own changes in an
annotation, and a node with its data saves the newest copy of the object that it has received.
`control.agents.reports.volume_recovery` repairs the store if a node's copy is newer.
"""

import re
from typing import Final, NamedTuple

from orchestra.objects import volumes
from orchestra.pb import storage

# These are annotations of a volume. VERSION has the form GENERATION.SERIAL; see `Version`.
VERSION: Final = "orchestra.dev/version"
# Tells the user why to check the volume's data: a failover may have lost writes, or the store knew less than
# a node. It stays until a user removes it.
FOUND: Final = "orchestra.dev/found"
# Why the volume's node cannot make the volume available.
FAILURE: Final = "orchestra.dev/failure"
FAILURE_CHARS_MAX: Final = 1000
# Follows the path in the failure that a node reports for a provisioned volume whose folder is gone.
FOLDER_IS_MISSING: Final = " is missing: mount its disk, or restore the folder"
# Is added to that failure if the folder of the volume's class is gone too.
NO_CLASS_FOLDER: Final = "the node lacks the class's folder"
# After this, the failure says where a running pod still has the folder.
BEFORE_PLACE_IN_USE: Final = ". Also, "


class Version(NamedTuple):
    """The version of a volume. Versions compare as tuples, and the greater is the newer."""

    # How often the volume's data was replaced, or moved to another node. This is not metadata.generation.
    generation: int
    # Rises with each call of `advance`, such as when a snapshot of the volume is added or removed. A new
    # generation does not reset it.
    serial: int
    # `spec.capacity` in bytes; it is not in the annotation. A volume never shrinks, so a larger one is newer.
    size: int


def version_of(volume: storage.PersistentVolume) -> Version:
    """Reads a volume's version. A missing or damaged one is the oldest."""
    found = re.fullmatch(r"([0-9]{1,18})\.([0-9]{1,18})", volume.metadata.annotations.get(VERSION, ""))
    generation, serial = map(int, found.groups()) if found else (0, 0)
    return Version(generation, serial, volumes.storage_bytes(volume.spec.capacity))


def advance(
    volume: storage.PersistentVolume, *, new_data: bool = False, beyond: Version | None = None
) -> None:
    """Increments a volume's version in place, so that it is also newer than `beyond`.

    `beyond` is the version of another copy of the same object, such as the copy that a node has saved.
    `new_data` means that the volume's data was replaced or moved, which begins a new generation.
    """
    last = max(version_of(volume), beyond or version_of(volume))
    generation = last.generation + 1 if new_data else last.generation
    volume.metadata.annotations[VERSION] = f"{generation}.{last.serial + 1}"
