"""Describes how Debian's wireguard-go is packed, for nodes whose kernel has no WireGuard."""

from typing import Final

from orchestra.base.system.host_programs import WIREGUARD_LINK
from orchestra.features.mesh.model.wireguard_program import BUNDLE_EXECUTABLE_PATH
from orchestra.hosts.debian.programs import DebianProgram

# Runs the real program through the packed loader. To become a daemon, wireguard-go would execute
# /proc/self/exe, which is the loader. So the script starts it in the background, and waits for its control
# socket. If it exits instead, it runs once more, in the foreground, to print the reason.
_LAUNCHER_SCRIPT: Final = b"""#!/bin/sh
own=$(cd -P "${0%/*}/.." && pwd) || exit
run() {
    exec "$own/lib/wireguard-go" --inhibit-cache --library-path "$own/lib" "$own/libexec/wireguard-go" "$@"
}
case ${1:--} in -*) run "$@" ;; esac
run -f "$1" </dev/null >/dev/null 2>&1 &
until grep -q "/wireguard/$1.sock$" /proc/net/unix; do
    kill -0 $! 2>/dev/null || run -f "$1"
    sleep 0.05
done
"""

WIREGUARD_GO: Final = DebianProgram(
    title="wireguard-go",
    package="wireguard-go",
    # The program's name differs between Debian's releases.
    path_pattern=r"usr/bin/wireguard(-go)?",
    link=WIREGUARD_LINK,
    launcher_path=BUNDLE_EXECUTABLE_PATH,
    launcher=_LAUNCHER_SCRIPT,
    version_flag="--version",
    megabytes=15,
)
