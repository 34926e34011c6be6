"""Installs wireguard-go over SSH on members of the mesh whose kernel has no WireGuard.

Only a cluster that needs a mesh gets it. As with HAProxy, the user's computer downloads the program from
Debian's package repository.
"""

from orchestra.base.errors import OrchestraError
from orchestra.features.mesh.hosts.debian import WIREGUARD_GO
from orchestra.hosts.fleet.bundles import releases
from orchestra.hosts.fleet.bundles.builder import BundleBuilder
from orchestra.hosts.fleet.remote import RemoteHost
from orchestra.hosts.fleet.ssh.shell import Unreachable
from orchestra.hosts.services.layout import AGENT


async def ensure_wireguard(bundles: BundleBuilder, remote: RemoteHost, *, dry_run: bool = False) -> None:
    """Installs or updates wireguard-go on a node that has no WireGuard of its own.

    Raises: OrchestraError if the node is left without WireGuard.
    """
    facts = remote.facts
    if AGENT not in remote.host.roles or facts.has_kernel_wireguard or facts.has_wireguard_go:
        return
    # The name of the archive that the host has got before. It changes with the version of the package.
    installed = await releases.find_program_part(remote.shell, WIREGUARD_GO)
    if dry_run:
        remote.show_note("would look for a newer wireguard-go" if installed else "would get wireguard-go")
        return
    try:
        part = await bundles.program(WIREGUARD_GO, facts.user_arch, may_be_old=not installed)
        if part.name != installed:
            remote.show_step("copying wireguard-go")
            await releases.add_program(remote.shell, WIREGUARD_GO, part)
            remote.show_step("has wireguard-go")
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
