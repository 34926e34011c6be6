"""Installs wireguard-go over SSH on members of the mesh whose kernel has no WireGuard."""

from typing import Final

from orchestra.base.errors import OrchestraError
from orchestra.base.system.host_programs import WIREGUARD_LINK
from orchestra.features.mesh.model.wireguard_program import BUNDLE_EXECUTABLE_PATH
from orchestra.hosts.debian.programs import DebianProgram
from orchestra.hosts.fleet.bundles import releases
from orchestra.hosts.fleet.programs import ProgramSupply
from orchestra.hosts.fleet.ssh.shell import Unreachable
from orchestra.hosts.services.layout import AGENT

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

_WIREGUARD_GO: Final = DebianProgram(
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


async def ensure_wireguard(supply: ProgramSupply) -> None:
    """Installs or updates wireguard-go on a node that has no WireGuard of its own.

    Raises: OrchestraError if the node is left without WireGuard.
    """
    remote = supply.remote
    facts = remote.facts
    if AGENT not in remote.host.roles or facts.has_kernel_wireguard or facts.has_wireguard_go:
        return
    installed = await releases.find_program_part(remote.shell, _WIREGUARD_GO)
    try:
        await supply.install(_WIREGUARD_GO, installed)
    except Unreachable:
        raise
    except OrchestraError as error:
        if not installed:
            raise OrchestraError(
                f"its kernel has no WireGuard, and it gets no wireguard-go: {error}\n"
                "Install the package wireguard-go there. Or run this again, when this computer reaches "
                "Debian's archive or a mirror in ORCHESTRA_DEBIAN_MIRROR."
            ) from error
        remote.show_note(f"warning: it keeps its wireguard-go, which may lack security fixes: {error}")
