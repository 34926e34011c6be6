"""Describes how `hosts/debian/programs.py` packs Debian's restic, which stands in for the locked one."""

from typing import Final

from orchestra.base.system.host_programs import RESTIC_LINK
from orchestra.features.backups.restic.locating import BUNDLE_EXECUTABLE_PATH
from orchestra.hosts.debian.programs import DebianProgram

# Runs the real program through the packed loader.
_LAUNCHER_SCRIPT: Final = b"""#!/bin/sh
own=$(cd -P "${0%/*}/.." && pwd) || exit
exec "$own/lib/restic" --inhibit-cache --library-path "$own/lib" "$own/libexec/restic" "$@"
"""

RESTIC: Final = DebianProgram(
    title="restic",
    package="restic",
    path_pattern=r"usr/bin/restic",
    link=RESTIC_LINK,
    launcher_path=BUNDLE_EXECUTABLE_PATH,
    launcher=_LAUNCHER_SCRIPT,
    version_flag="version",
    megabytes=22,
    is_optional=True,
)
