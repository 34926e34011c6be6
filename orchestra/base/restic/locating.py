"""Finds restic, which is either installed on the system, or copied to the host by `orchestra fleet`."""

import os
import re
import shutil
import subprocess
from collections.abc import Iterator
from typing import Final

from orchestra.base.errors import OrchestraError
from orchestra.base.system.haproxy import FLEET_FOLDER, SYSTEM_FOLDERS

# The copy that `orchestra fleet` installs is at FLEET_FOLDER/BUNDLE_LINK/BUNDLE_EXECUTABLE_PATH, where
# BUNDLE_LINK is a symbolic link to the current bundle.
BUNDLE_LINK: Final = "restic"
BUNDLE_EXECUTABLE_PATH: Final = "bin/restic"
# `orchestra doctor` recognizes the error of `require_restic` by these words.
NO_RESTIC: Final = "has no restic"
_INSTALL_ADVICE: Final = "install restic 0.14 or newer (`apt-get install restic`, `brew install restic`)"
# Older ones cannot open a repository with compression.
_VERSION_MIN: Final = (0, 14)
_VERSION_SECONDS: Final = 60


def _programs() -> Iterator[str]:
    bundled = os.path.dirname(f"{FLEET_FOLDER}/{BUNDLE_LINK}/{BUNDLE_EXECUTABLE_PATH}")
    folders = filter(os.path.isabs, (*os.get_exec_path(), *SYSTEM_FOLDERS, bundled))
    return filter(None, (shutil.which("restic", path=folder) for folder in dict.fromkeys(folders)))


def _why_unusable(program: str) -> str:
    try:
        output = subprocess.check_output(
            [program, "version"], stdin=subprocess.DEVNULL, stderr=subprocess.STDOUT, timeout=_VERSION_SECONDS
        )
    except (OSError, subprocess.SubprocessError):
        return f"`{program} version` fails"
    match = re.search(r"restic v?((\d+)\.(\d+)\S*)", output.decode(errors="replace"))
    if match and (int(match[2]), int(match[3])) < _VERSION_MIN:
        return f"{program} is version {match[1]}"
    return ""


def find_restic() -> str:
    """Returns the path of the first restic that is new enough, or ""."""
    return next((program for program in _programs() if not _why_unusable(program)), "")


def require_restic(machine: str) -> str:
    """Returns the path of restic. `machine` names this machine in the error. Raises: OrchestraError."""
    if program := find_restic():
        return program
    if other := next(_programs(), ""):
        advice = "install restic 0.14 or newer from https://restic.net, or run `orchestra fleet upgrade`"
        raise OrchestraError(
            f"{machine} {NO_RESTIC} that Orchestra can use ({_why_unusable(other)}): {advice}"
        )
    raise OrchestraError(f"{machine} {NO_RESTIC}: {_INSTALL_ADVICE}")
