"""Installs wireguard-go over SSH on members of the mesh whose kernel has no WireGuard."""

from orchestra.base.errors import OrchestraError
from orchestra.features.mesh.hosts.debian import WIREGUARD_GO
from orchestra.hosts.fleet.bundles import releases
from orchestra.hosts.fleet.programs import ProgramSupply
from orchestra.hosts.fleet.ssh.shell import Unreachable
from orchestra.hosts.services.layout import AGENT


async def ensure_wireguard(supply: ProgramSupply) -> None:
    """Installs or updates wireguard-go on a node that has no WireGuard of its own.

    Raises: OrchestraError if the node is left without WireGuard.
    """
    remote = supply.remote
    facts = remote.facts
    if AGENT not in remote.host.roles or facts.has_kernel_wireguard or facts.has_wireguard_go:
        return
    installed = await releases.find_program_part(remote.shell, WIREGUARD_GO)
    try:
        await supply.install(WIREGUARD_GO, installed)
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
