"""Describes how `programs.py` packs Debian's wireguard-go, for nodes whose kernel has no WireGuard."""

from typing import Final

from orchestra.base.system.wireguard import BUNDLE_EXECUTABLE_PATH, BUNDLE_LINK
from orchestra.hosts.debian.programs import DebianProgram

# Runs the real program through the packed loader. It works only in the foreground (-f): to become a daemon,
# wireguard-go would execute /proc/self/exe, which is the loader.
_LAUNCHER_SCRIPT: Final = b"""#!/bin/sh
own=$(cd -P "${0%/*}/.." && pwd) || exit
exec "$own/lib/wireguard-go" --inhibit-cache --library-path "$own/lib" "$own/libexec/wireguard-go" "$@"
"""

WIREGUARD_GO: Final = DebianProgram(
    title="wireguard-go",
    package="wireguard-go",
    # The program's name differs between Debian's releases.
    path_pattern=r"usr/bin/wireguard(-go)?",
    link=BUNDLE_LINK,
    launcher_path=BUNDLE_EXECUTABLE_PATH,
    launcher=_LAUNCHER_SCRIPT,
    version_flag="--version",
    megabytes=15,
)
