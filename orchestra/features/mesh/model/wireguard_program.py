"""Finds wireguard-go, with which a node joins the mesh between sites if its kernel has no WireGuard.

The program is either installed on the system, or copied to the host by `orchestra fleet`.
"""

import os
import shutil
from typing import Final

from orchestra.base.system.host_programs import (
    FLEET_FOLDER,
    SYSTEM_FOLDERS,
    WIREGUARD_GO_NAMES,
    WIREGUARD_LINK,
)

BUNDLE_EXECUTABLE_PATH: Final = "bin/wireguard-go"
# The copy that `orchestra fleet` installs.
FLEET_PROGRAM: Final = f"{FLEET_FOLDER}/{WIREGUARD_LINK}/{BUNDLE_EXECUTABLE_PATH}"


def find_wireguard_go() -> str:
    """Returns the path of wireguard-go, or "" if this machine has none.

    It looks in the PATH, in the system's folders, and then where `orchestra fleet` installs it. It starts no
    process, so a caller may retry often: the program can be installed while an agent runs.
    """
    folders = [folder for folder in (*os.get_exec_path(), *SYSTEM_FOLDERS) if os.path.isabs(folder)]
    installed = [os.path.join(folder, name) for name in WIREGUARD_GO_NAMES for folder in folders]
    return next((path for path in (*installed, FLEET_PROGRAM) if shutil.which(path)), "")
