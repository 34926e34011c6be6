"""Describes how `hosts/debian/programs.py` packs Debian's HAProxy."""

from typing import Final

from orchestra.base.system.host_programs import HAPROXY_EXECUTABLE_PATH, HAPROXY_LINK
from orchestra.hosts.debian.programs import DebianProgram

# The executable of a packed HAProxy, stored at HAPROXY_EXECUTABLE_PATH. It runs the real program through the
# packed loader. At a reload, HAProxy's main process executes its argv[0], this script, and so becomes a shell
# whose children are the running workers. The script therefore uses only shell builtins: while waiting for a
# subprocess, the shell could also reap a worker, and HAProxy would never learn that the worker has exited.
_LAUNCHER_SCRIPT: Final = b"""#!/bin/sh
cd -P "${0%/*}/.." || exit
own=$PWD
cd "$OLDPWD" 2>/dev/null
OPENSSL_CONF=/dev/null exec "$own/lib/haproxy" --inhibit-cache --library-path "$own/lib" --argv0 "$0" \\
    "$own/libexec/haproxy" "$@"
"""

HAPROXY: Final = DebianProgram(
    title="HAProxy",
    package="haproxy",
    path_pattern=r"usr/sbin/haproxy",
    link=HAPROXY_LINK,
    launcher_path=HAPROXY_EXECUTABLE_PATH,
    launcher=_LAUNCHER_SCRIPT,
    version_flag="-v",
    megabytes=20,
    # Earlier releases have filled this folder, and a computer that is offline has no other HAProxy.
    cache_kind="haproxies",
)
