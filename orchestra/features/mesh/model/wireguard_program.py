"""Finds wireguard-go, with which a node joins the mesh between sites if its kernel has no WireGuard.

The program is either installed on the system, or copied to the host by `orchestra fleet`.
"""

import os
import shutil
from typing import Final

from orchestra.features.ingress.model.haproxy_program import FLEET_FOLDER, SYSTEM_FOLDERS

# Debian 12 and the project itself use the first name. Some Debian and Ubuntu releases use the second.
PROGRAM_NAMES: Final = ("wireguard-go", "wireguard")
# The copy that `orchestra fleet` installs is at FLEET_FOLDER/BUNDLE_LINK/BUNDLE_EXECUTABLE_PATH, where
# BUNDLE_LINK is a symbolic link to the current bundle.
BUNDLE_LINK: Final = "wireguard"
BUNDLE_EXECUTABLE_PATH: Final = "bin/wireguard-go"
FLEET_PROGRAM: Final = f"{FLEET_FOLDER}/{BUNDLE_LINK}/{BUNDLE_EXECUTABLE_PATH}"


def find_wireguard_go() -> str:
    """Returns the path of wireguard-go, or "" if this machine has none.

    It looks in the PATH, in the system's folders, and then where `orchestra fleet` installs it. It starts no
    process, so a caller may retry often: the program can be installed while an agent runs.
    """
    folders = [folder for folder in (*os.get_exec_path(), *SYSTEM_FOLDERS) if os.path.isabs(folder)]
    installed = [os.path.join(folder, name) for name in PROGRAM_NAMES for folder in folders]
    return next((path for path in (*installed, FLEET_PROGRAM) if shutil.which(path)), "")
