"""Replaces all files of a configMap, secret, downwardAPI or projected volume atomically.

Readers see the old files or the new files, never a mixture.

The layout is that of the kubelet's AtomicWriter, on which programs that watch their configuration rely:

    ..2026_12_17_05_58_15.104423911/   the files
    ..data -> ..2026_12_17_05_58_15.104423911
    key -> ..data/key                  what the container's program opens

An update writes a new directory, then renames a symlink to it over `..data`. It does nothing if no file
changes, so that watchers are not woken. It also removes what an interrupted update has left. A file that is
mounted by itself (subPath) does not change.
"""

import contextlib
import errno
import os
import stat
import time
from collections.abc import Mapping
from pathlib import Path

from orchestra.base.units import NS_PER_SECOND
from orchestra_agent.node.tree_removal import remove_tree
from orchestra_agent.volumes.sources.contents import File

_DATA = "..data"
_NEXT = "..data_next"
_RESERVED = ".."
_DIRECTORY_MODE = 0o755
# Added for a pod's fsGroup: read permission for files; set-group-ID and access for directories.
_GROUP_READS = 0o440
_GROUP_ENTERS = 0o2550


def write_files(root: Path, files: Mapping[str, File], group: int = -1) -> bool:
    """Replaces the files of the volume at `root`. Returns whether anything changed.

    The old files stay until `remove_replaced`, since a program may be in the middle of opening one. `group`
    is the pod's fsGroup, or -1 if it has none. Raises: OSError.
    """
    wanted = {os.path.normpath(path): _owned(file, group) for path, file in files.items()}
    for path in wanted:
        # The masters validate these paths, but the pod may have been stored by a release that did not.
        if path.startswith(("/", _RESERVED)):
            raise OSError(errno.EINVAL, f"the path {path} is outside of the volume")
    current = _current(root)
    if current and _holds(root / current, wanted):
        _link(root, wanted)
        return False
    made = _new_directory(root)
    directory = root / made
    try:
        for path, file in wanted.items():
            _write(directory, path, file, group)
        _enter_group(directory, group)
    except OSError:
        # The disk may be full.
        remove_tree(directory)
        raise
    with contextlib.suppress(FileNotFoundError):
        os.unlink(f"{root}/{_NEXT}")
    os.symlink(made, f"{root}/{_NEXT}")
    os.rename(f"{root}/{_NEXT}", f"{root}/{_DATA}")
    _link(root, wanted)
    _remove_all_but(root, _DATA, made, current)
    return True


def remove_replaced(root: Path) -> None:
    """Removes the files that the last update replaced. Call it a while later."""
    _remove_all_but(root, _DATA, _current(root))


def _remove_all_but(root: Path, *kept: str) -> None:
    for name in os.listdir(root):
        if name.startswith(_RESERVED) and name not in kept:
            remove_tree(root / name)


def _owned(file: File, group: int) -> File:
    return file if group < 0 else File(file.data, file.mode | _GROUP_READS, file.user)


def _current(root: Path) -> str:
    """The name of the directory that `..data` points to, "" if there is none."""
    try:
        name = os.readlink(root / _DATA)
    except OSError:
        return ""
    return name if name.startswith(_RESERVED) and "/" not in name else ""


def _holds(directory: Path, wanted: Mapping[str, File]) -> bool:
    """Whether a directory has exactly these files, with their modes and owners."""
    missing = set(wanted)
    for folder, _, names in os.walk(directory):
        for name in names:
            path = os.path.join(folder, name)
            new = wanted.get(os.path.relpath(path, directory))
            about = os.lstat(path)
            if (
                new is None
                or (stat.S_IMODE(about.st_mode), about.st_size) != (new.mode, len(new.data))
                or new.user not in (-1, about.st_uid)
            ):
                return False
            with open(path, "rb") as file:
                if file.read() != new.data:
                    return False
            missing.discard(os.path.relpath(path, directory))
    return not missing


def _new_directory(root: Path) -> str:
    now_ns = time.time_ns()
    while True:
        stamp = time.strftime("%Y_%m_%d_%H_%M_%S", time.gmtime(now_ns // NS_PER_SECOND))
        name = f"{_RESERVED}{stamp}.{now_ns % NS_PER_SECOND:09}"
        try:
            os.mkdir(root / name, _DIRECTORY_MODE)
        except FileExistsError:
            now_ns += 1
            continue
        os.chmod(root / name, _DIRECTORY_MODE)
        return name


def _write(directory: Path, path: str, file: File, group: int) -> None:
    folder = directory
    for part in path.split("/")[:-1]:
        folder = folder / part
        with contextlib.suppress(FileExistsError):
            os.mkdir(folder, _DIRECTORY_MODE)
            _enter_group(folder, group)
    fd = os.open(
        f"{directory}/{path}", os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_NOFOLLOW | os.O_CLOEXEC, 0o600
    )
    try:
        left = memoryview(file.data)
        while left:
            left = left[os.write(fd, left) :]
        if group >= 0 or file.user >= 0:
            os.fchown(fd, file.user, group)
        os.fchmod(fd, file.mode)
    finally:
        os.close(fd)


def _enter_group(folder: Path, group: int) -> None:
    if group >= 0:
        os.chown(folder, -1, group)
        os.chmod(folder, _DIRECTORY_MODE | _GROUP_ENTERS)


def _link(root: Path, wanted: Mapping[str, File]) -> None:
    """Makes the symlinks that containers open, and removes those of files that are gone."""
    tops = {path.split("/", 1)[0] for path in wanted}
    there = set(os.listdir(root))
    for name in tops - there:
        os.symlink(f"{_DATA}/{name}", f"{root}/{name}")
    for name in there - tops:
        if not name.startswith(_RESERVED) and os.path.islink(root / name):
            os.unlink(root / name)
