"""The format of an agent's data directory, and the migrations that lead to it.

The number is in the name of an empty file, `format-N`. So it cannot be torn, and needs no block of a full
disk.

A migration runs before the agent opens anything, while pods may be running. It uses none of the agent's code,
because the forms that it reads and writes are fixed. It skips damaged files, which the agent handles.

A full disk postpones a migration to the next start, because only a running agent frees space. So the agent
must be able to run with the old form.
"""

import importlib
import os
import re
from pathlib import Path
from typing import Final

from orchestra.base.errors import NewerFormat, OrchestraError
from orchestra.base.log import get_logger
from orchestra.store.persistence.disk import NO_SPACE_ERRNOS, SystemDisk

log = get_logger("agent")

# Each of these modules has the function `migrate(data_dir)`, whose writes are durable when it returns. It
# syncs its folders even if it finds nothing to do, because a killed run may have renamed a file there.
MIGRATIONS: Final = ("m001_encrypted_secrets",)
FORMAT: Final = len(MIGRATIONS)
# A directory without any of these folders has no agent's data, though an installer may have put files there.
_DATA_FOLDERS: Final = ("kept", "images", "volumes")


def format_file(data_dir: Path, number: int) -> Path:
    return data_dir / f"format-{number}"


def read_format(data_dir: Path) -> int:
    """Returns the directory's format. Raises: NewerFormat, OSError."""
    matches = (re.fullmatch(r"format-([1-9][0-9]*)", name) for name in os.listdir(data_dir))
    found = max((int(match[1]) for match in matches if match), default=0)
    if found > FORMAT:
        raise NewerFormat(f"the agent's data directory {data_dir}", found, FORMAT)
    return found


def migrate(data_dir: Path) -> None:
    """Brings a locked directory to today's format, unless its disk is full. Raises: OrchestraError."""
    try:
        found = read_format(data_dir)
        if found == 0 and not any((data_dir / name).exists() for name in _DATA_FOLDERS):
            _raise_format(data_dir, 0, FORMAT)
            return
        for number, name in enumerate(MIGRATIONS[found:], found + 1):
            importlib.import_module(f"{__name__}.{name}").migrate(data_dir)
            _raise_format(data_dir, number - 1, number)
    except OSError as error:
        problem = f"cannot convert {data_dir} for this version, and the next start tries again"
        if error.errno not in NO_SPACE_ERRNOS:
            raise OrchestraError(f"{problem}: {error}") from error
        log.warning(problem, why=error)


def _raise_format(data_dir: Path, old: int, new: int) -> None:
    if old:
        format_file(data_dir, old).rename(format_file(data_dir, new))
    else:
        format_file(data_dir, new).touch()
    SystemDisk().sync_directory(data_dir)
