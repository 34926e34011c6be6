"""Finds restic, which is either installed on the system, or copied to the host by `orchestra fleet`.

`running.py` calls this module, and so does `orchestra doctor`, which checks a machine's setup.
"""

import os
import shutil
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


def find_restic() -> str:
    """Returns the path of restic, or "" if this machine has none."""
    bundled = os.path.dirname(f"{FLEET_FOLDER}/{BUNDLE_LINK}/{BUNDLE_EXECUTABLE_PATH}")
    folders = filter(os.path.isabs, (*os.get_exec_path(), *SYSTEM_FOLDERS, bundled))
    return shutil.which("restic", path=os.pathsep.join(folders)) or ""


def require_restic(machine: str) -> str:
    """Returns the path of restic. `machine` names this machine in the error. Raises: OrchestraError."""
    program = find_restic()
    if not program:
        raise OrchestraError(f"{machine} {NO_RESTIC}: {_INSTALL_ADVICE}")
    return program
