"""Handles damaged files in the agent's data directory, for example after a power cut.

Such a file never keeps the agent from starting. The agent renames it to `*.damaged` and continues without it,
since the leader sends the node's pods and their configuration again.
"""

import contextlib
import os
from pathlib import Path
from typing import Final

from orchestra.base.errors import OrchestraError
from orchestra.base.log import get_logger
from orchestra_agent.node.tree_removal import remove_tree

log = get_logger("agent")

SUFFIX: Final = ".damaged"
# Each folder retains at most this many `*.damaged` files. The oldest are deleted.
_DAMAGED_FILES_MAX: Final = 8
# The entries of the data directory whose type and permissions are checked at start. They are created by the
# agent or by the spawner. The less obvious ones are:
# - `kept`: the agent's copy of its pods and their configuration.
# - `layer-trial`: scratch space in which the spawner tests whether overlayfs works.
# - `mount-points`: empty files and folders, such as /proc, that are added to images as targets for mounts.
# - `spawner.tag`: a random number that identifies this node's containers among the machine's processes.
# - `spawner.tag.copy`: the same number with a checksum.
# Two entries are not checked: `manifests`, where users put static pods, and `agent.lock`, which the agent has
# already opened.
_FOLDERS: Final = ("deleted-pods", "images", "kept", "layer-trial", "mount-points", "pods", "spawner")
_FILES: Final = ("spawner.log", "spawner.tag", "spawner.tag.copy")
_SOCKETS: Final = ("spawner.sock",)


def move_aside(path: Path, why: str) -> str:
    """Renames a damaged file. Returns a message for users. Raises: OrchestraError."""
    aside = path.with_name(path.name + SUFFIX)
    try:
        _remove(aside)
        path.rename(aside)
    except OSError as error:
        raise OrchestraError(
            f"{path} is damaged ({why}) and cannot be renamed ({error.strerror}): remove it"
        ) from error
    for older in sorted(path.parent.glob(f"*{SUFFIX}"), key=_moved_ns, reverse=True)[_DAMAGED_FILES_MAX:]:
        with contextlib.suppress(OSError):
            _remove(older)
    log.error("ignoring a damaged file", file=path, why=why, kept_as=aside)
    return f"{path} is damaged ({why}): it is ignored and kept as {aside.name}"


def move_damaged_files(data_dir: Path) -> list[str]:
    """Renames files of the agent that have the wrong type or owner. Returns messages for users.

    Raises: OrchestraError.
    """
    paths = [data_dir / name for name in (*_FOLDERS, *_FILES, *_SOCKETS)]
    return [move_aside(path, why) for path in paths if (why := _defect(path))]


def _defect(path: Path) -> str:
    """Returns why a file is unusable, or "" if it is fine or missing. It follows symbolic links."""
    if not path.exists():
        return ""
    if path.name in _FOLDERS:
        if not path.is_dir():
            return "it is not a directory"
        return "" if os.access(path, os.R_OK | os.W_OK | os.X_OK) else "it belongs to another user"
    if path.is_dir():
        return "it is a directory"
    if path.name in _FILES:
        try:
            os.close(os.open(path, os.O_RDWR | os.O_NONBLOCK | os.O_CLOEXEC))
        except OSError as error:
            return error.strerror or str(error)
    return ""


def _moved_ns(path: Path) -> int:
    """Returns the time at which a file was renamed, which is its ctime."""
    with contextlib.suppress(OSError):
        return path.lstat().st_ctime_ns
    return 0


def _remove(path: Path) -> None:
    """Removes a file, a link or a whole directory, if it exists. Raises: OSError."""
    if path.is_dir() and not path.is_symlink():
        remove_tree(path)
    else:
        path.unlink(missing_ok=True)
