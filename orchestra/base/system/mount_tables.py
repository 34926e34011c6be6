"""Reads tables of mounts. Unlike `os.path.ismount`, they tell a bind mount from a Btrfs subvolume."""

import re
from collections.abc import Mapping
from pathlib import Path, PurePath, PurePosixPath


def read_mounts(path: str = "/proc/self/mounts") -> dict[PurePath, str]:
    """Like `parse_mounts`. A system without that file has no mounts."""
    try:
        return parse_mounts(Path(path).read_text(errors="replace"))
    except (FileNotFoundError, PermissionError):
        return {}


def parse_mounts(table: str) -> dict[PurePath, str]:
    """Returns the file system's type by mount point, from /etc/fstab or /proc/self/mounts."""
    found: dict[PurePath, str] = {}
    for fields in map(str.split, table.splitlines()):
        # An automounter's own entry is there even if the disk is not.
        if (
            len(fields) >= 3
            and not fields[0].startswith("#")
            and fields[1].startswith("/")
            and fields[2] != "autofs"
        ):
            path = re.sub(r"\\([0-7]{3})", lambda escape: chr(int(escape[1], 8)), fields[1])
            found[PurePosixPath(path)] = fields[2]
    return found


def mount_point_of(folder: PurePath, mounts: Mapping[PurePath, str]) -> PurePath:
    """Returns the innermost mount point that contains a folder."""
    return next((each for each in (folder, *folder.parents) if each in mounts), PurePosixPath("/"))
