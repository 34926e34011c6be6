"""Tells which of two accounts of a volume is the newer: that of the store, or that on a node's disk.

A store that was restored from a backup goes back in time, and so do its revisions. So each volume counts its
own changes, and its nodes keep the last account that they have heard.
"""

import re
from typing import Final, NamedTuple

from orchestra.objects import volumes
from orchestra.pb import storage

# These are annotations of a volume. This one is GENERATION.SERIAL.
VERSION: Final = "orchestra.dev/version"
# What the masters have learnt from a node's disk, until a user removes the annotation.
FOUND: Final = "orchestra.dev/found"
# Why the volume's node cannot provide it.
FAILURE: Final = "orchestra.dev/failure"


class Version(NamedTuple):
    """How far a volume has come. The greater one is the newer."""

    # How often the volume has got other data, or another node.
    generation: int
    # How often its record of copies has changed.
    serial: int
    # A volume only grows.
    size: int


def version_of(volume: storage.PersistentVolume) -> Version:
    """Reads a volume's version. A missing or damaged one is the oldest."""
    found = re.fullmatch(r"([0-9]{1,18})\.([0-9]{1,18})", volume.metadata.annotations.get(VERSION, ""))
    generation, serial = map(int, found.groups()) if found else (0, 0)
    return Version(generation, serial, volumes.storage_bytes(volume.spec.capacity))


def advance(
    volume: storage.PersistentVolume, *, new_data: bool = False, beyond: Version | None = None
) -> None:
    """Counts a change of a volume, in place. The volume then is also newer than `beyond`."""
    last = max(version_of(volume), beyond or version_of(volume))
    volume.metadata.annotations[VERSION] = f"{last.generation + new_data}.{last.serial + 1}"
