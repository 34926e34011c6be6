"""Reads the node's CDI spec files, at each start of a container that has CDI devices.

A driver writes a spec just before it names the device, so a watch on the folders could be too late.
"""

import functools
import os
import stat
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from orchestra.objects.pods.isolation import CDI_FOLDERS
from orchestra_agent.plugins.cdi.resolution import SpecFile
from orchestra_agent.plugins.cdi.specs import InvalidSpec, parse_spec

_FILE_BYTES_MAX: Final = 4 << 20
# How many parsed files are cached. A DRA driver writes one for each claim.
_CACHED_FILES_MAX: Final = 256


def read_spec_files(folders: Sequence[str] = CDI_FOLDERS) -> list[SpecFile]:
    """Returns the valid and the invalid spec files. Blocks. Raises: OSError if a folder is unreadable."""
    files = []
    for priority, folder in enumerate(folders):
        names = os.listdir(folder) if os.path.isdir(folder) else []
        for path in sorted(f"{folder}/{name}" for name in names if name.endswith((".json", ".yaml"))):
            try:
                status = os.stat(path)
                if stat.S_ISREG(status.st_mode):
                    files.append(_parsed(path, priority, status.st_size, (status.st_ino, status.st_ctime_ns)))
            except FileNotFoundError:
                # Its driver has just removed it.
                continue
            except OSError as error:
                files.append(SpecFile(path, priority, None, error.strerror or str(error)))
    return files


@functools.lru_cache(maxsize=_CACHED_FILES_MAX)
def _parsed(path: str, priority: int, size: int, version: tuple[int, int]) -> SpecFile:
    """Parses a file. `version` is only a part of the cache's key. Raises: OSError."""
    if size > _FILE_BYTES_MAX:
        return SpecFile(path, priority, None, f"it is larger than {_FILE_BYTES_MAX >> 20} MiB")
    try:
        return SpecFile(path, priority, parse_spec(Path(path).read_bytes()))
    except InvalidSpec as error:
        return SpecFile(path, priority, None, str(error))
