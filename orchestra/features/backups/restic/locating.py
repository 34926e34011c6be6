"""Finds the tested version of restic, and downloads it if the machine lacks it.

No other version is used. Older ones alter link targets and fill holes, and Orchestra writes into the
repositories too, so it has to know their format.
"""

import functools
import os
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator
from typing import Final

from orchestra.base.errors import OrchestraError
from orchestra.base.system.host_programs import FLEET_FOLDER, RESTIC_LINK, RESTIC_VERSION, SYSTEM_FOLDERS
from orchestra.base.system.portability import cache_folder

# Orchestra's own copy is at FOLDER/RESTIC_LINK/BUNDLE_EXECUTABLE_PATH.
BUNDLE_EXECUTABLE_PATH: Final = "bin/restic"
# FOLDER is one of these, or the user's cache: a checkout's .venv, and where `install` and `fleet` put it.
OWN_FOLDERS: Final = (sys.prefix, FLEET_FOLDER)
# `orchestra doctor` recognizes the error of `require_restic` by these words.
NO_RESTIC: Final = "has no restic"
INSTALL_ADVICE: Final = (
    f"run `orchestra fleet upgrade` from a computer with internet access, or copy restic {RESTIC_VERSION} "
    "from https://restic.net to /usr/local/bin"
)
_VERSION_SECONDS: Final = 60
_DOWNLOAD_SECONDS: Final = 900


def _programs() -> Iterator[str]:
    own = (os.path.join(each, RESTIC_LINK, "bin") for each in (*OWN_FOLDERS, cache_folder()))
    folders = filter(os.path.isabs, (*own, *os.get_exec_path(), *SYSTEM_FOLDERS))
    return filter(None, (shutil.which("restic", path=folder) for folder in dict.fromkeys(folders)))


def _has_tested_version(program: str) -> bool:
    try:
        status = os.stat(program)
        return _version_of(program, status.st_ino, status.st_ctime_ns).startswith(f"{RESTIC_VERSION}.")
    except (OSError, subprocess.SubprocessError):
        return False


@functools.lru_cache
def _version_of(program: str, *_file_version: int) -> str:
    output = subprocess.check_output(
        [program, "version"], stdin=subprocess.DEVNULL, stderr=subprocess.STDOUT, timeout=_VERSION_SECONDS
    )
    match = re.search(r"restic v?(\S+)", output.decode(errors="replace"))
    return match[1] if match else ""


def find_restic() -> str:
    """Returns the path of restic, or "". It blocks."""
    return next(filter(_has_tested_version, _programs()), "")


def require_restic(machine: str) -> str:
    """Like `find_restic`, but downloads a missing one. Raises: OrchestraError, which names `machine`."""
    if program := find_restic():
        return program
    why = _download(os.path.join(cache_folder(), RESTIC_LINK))
    if program := find_restic():
        return program
    raise OrchestraError(
        f"{machine} {NO_RESTIC} {RESTIC_VERSION}, and cannot download it ({why}): {INSTALL_ADVICE}"
    )


def _download(folder: str) -> str:
    """Returns why there may still be no restic. A child process spares this one the installer's modules."""
    command = [sys.executable, "-P", "-m", "orchestra.features.backups.hosts.provider", folder]
    try:
        done = subprocess.run(
            command, stdin=subprocess.DEVNULL, capture_output=True, timeout=_DOWNLOAD_SECONDS, check=False
        )
    except subprocess.TimeoutExpired:
        return f"it takes over {_DOWNLOAD_SECONDS // 60} minutes"
    last_line = done.stderr.decode(errors="replace").strip().rpartition("\n")[2]
    return last_line if done.returncode else f"the one in {folder} does not run"
