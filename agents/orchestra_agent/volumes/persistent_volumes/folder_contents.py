"""Reads the `Contents` of a host folder. The functions block."""

import hashlib
import os
import re
import stat
from collections import deque
from collections.abc import Iterable, Iterator
from functools import cache
from itertools import islice
from pathlib import Path
from typing import Final

from orchestra.objects.volumes.folder_records import NAMES_MAX, PLACEHOLDER, Contents, FolderRecord
from orchestra.objects.volumes.host_paths import is_within
from orchestra_agent.runtime.spawner.linux import mountinfo, syscalls
from orchestra_agent.volumes.persistent_volumes.folder_names import ASIDE_INFIX, WORK_SUFFIX

# Placeholders, and what programs remove when they stop. Neither shows whether a folder has its data.
_NO_DATA: Final = re.compile(
    rf"{PLACEHOLDER.pattern}"
    rf"|.*(\.(pid|lock|sock|tmp)|-(wal|shm|journal)|{re.escape(WORK_SUFFIX)}|{re.escape(ASIDE_INFIX)}.*)",
    re.S,
)
# Both parts are needed, because databases have files such as `000003.log` and `log/log.1` too.
_LOG_FILE: Final = re.compile(r".*/logs?/(.*/)?[^/]*[a-z][^/]*\.log([.-][^/]*)?", re.S)
# With more names, one of them would too often have the short hash of a recorded one.
_SEARCHED_NAMES_MAX: Final = 20_000


def search_contents(path: str, records: Iterable[FolderRecord]) -> Contents:
    """Reads more of a large folder if it is not the recorded directory. Raises: OSError."""
    contents = read_contents(path)
    directories = {each.directory for each in records if each.file_count}
    if contents.has_more and directories and contents.directory not in directories:
        return read_contents(path, names_max=_SEARCHED_NAMES_MAX)
    return contents


def read_contents(path: str, *, older_than: float | None = None, names_max: int = NAMES_MAX) -> Contents:
    """`older_than` leaves out the files that have changed since this Unix time. Raises: OSError."""
    try:
        status = os.stat(path)
    except (FileNotFoundError, NotADirectoryError):
        return Contents(boot=_boot_id())
    except PermissionError:
        return Contents(has_more=True)
    mount = mountinfo.mount_of(path)
    contents = Contents(
        directory_at(path),
        boot=_boot_id(),
        is_volatile=is_within(path, "/tmp") or (mount is not None and mount.type in ("tmpfs", "ramfs")),
        mount_point=mountinfo.printable(mount.point) if mount else "",
    )
    if not stat.S_ISDIR(status.st_mode):
        return contents._replace(files=(_hash(""),) if status.st_size else ())
    files = []
    try:
        entries = list(islice(_entries(path), names_max + 1))
    except PermissionError:
        return contents._replace(has_more=True)
    for entry in entries:
        is_file = entry.is_file(follow_symlinks=False) or entry.is_symlink()
        if is_file and (older_than is None or _is_older(entry, older_than)):
            files.append(_hash(entry.path.removeprefix(path)))
    return contents._replace(files=tuple(files), has_more=len(entries) > names_max)


def directory_at(path: str) -> str:
    """Returns `Contents.directory`. Raises: OSError."""
    try:
        # File systems reuse an inode's number at once.
        return f"{os.statvfs(path).f_fsid:x}/{os.stat(path).st_ino}.{syscalls.birth_time_ns(path)}"
    except (FileNotFoundError, NotADirectoryError, PermissionError):
        return ""


def set_aside_copy(path: str) -> str:
    """Returns the newest folder in which a restore has kept a path's previous content, or ""."""
    parent, name = os.path.split(path)
    try:
        names = [each for each in os.listdir(parent) if each.startswith(name + ASIDE_INFIX)]
    except (FileNotFoundError, NotADirectoryError, PermissionError):
        return ""
    return mountinfo.printable(os.path.join(parent, max(names))) if names else ""


def _entries(path: str) -> Iterator[os.DirEntry[str]]:
    """Walks a folder breadth first."""
    folders = deque([path])
    while folders:
        try:
            listing = os.scandir(folders.popleft())
        except (FileNotFoundError, NotADirectoryError):
            # The pod has just removed it.
            continue
        with listing:
            for entry in (each for each in listing if not _NO_DATA.fullmatch(each.name)):
                if entry.is_dir(follow_symlinks=False):
                    folders.append(entry.path)
                elif _LOG_FILE.fullmatch(entry.path):
                    continue
                yield entry


def _is_older(entry: os.DirEntry[str], time: float) -> bool:
    try:
        return entry.stat(follow_symlinks=False).st_mtime < time
    except FileNotFoundError:
        return False


def _hash(relative_path: str) -> str:
    # The role `view` reads the records.
    return hashlib.sha256(os.fsencode(relative_path)).hexdigest()[:6]


@cache
def _boot_id() -> str:
    return Path("/proc/sys/kernel/random/boot_id").read_text().strip()
