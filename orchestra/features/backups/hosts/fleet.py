"""Installs restic on every host, so that `orchestra backup enable` works without SSH.

The user's computer downloads it, so a host needs no internet access.
"""

from orchestra.base.errors import OrchestraError
from orchestra.base.system.host_programs import RESTIC_VERSION
from orchestra.features.backups.hosts.debian import RESTIC
from orchestra.hosts.fleet.bundles import releases
from orchestra.hosts.fleet.bundles.builder import BundleBuilder
from orchestra.hosts.fleet.operation import FleetOperation
from orchestra.hosts.fleet.remote import RemoteHost
from orchestra.hosts.fleet.ssh.shell import Unreachable
from orchestra.hosts.services.layout import MASTER


async def _backups_use_restic(fleet: FleetOperation) -> bool:
    # The masters' flags, both from the inventory and as they are installed.
    all_flags = [
        flags
        for each in fleet.remotes
        for flags in (each.host.master, each.installed.settings.get(MASTER, {}))
    ]
    if any(flags.get("backup-to") for flags in all_flags):
        return any(flags.get("backup-password-file") for flags in all_flags)
    return await fleet.cluster.backup_state() in ("on", "paused")


async def ensure_restic(
    bundles: BundleBuilder,
    remote: RemoteHost,
    fleet: FleetOperation,
    *,
    restores_volumes: bool = False,
    dry_run: bool = False,
) -> None:
    """Installs or updates restic on a host.

    A failure is a warning if the backups use restic, or if `restores_volumes` says that the nodes are about
    to get their volumes from it, unless the host has that version of its own.
    Raises: Unreachable if SSH fails.
    """
    # The name of the archive that the host has got before. It changes with the version of the package.
    installed = await releases.find_program_part(remote.shell, RESTIC)
    if dry_run:
        remote.show_note("would look for a newer restic" if installed else "would get restic")
        return
    try:
        part = await bundles.restic(remote.facts, may_be_old=not installed)
        if part.name != installed:
            remote.show_step("copying restic")
            await releases.add_program(remote.shell, RESTIC, part)
            remote.show_step("has restic")
    except Unreachable:
        raise
    except OrchestraError as error:
        if "restic" in remote.facts.programs or not (restores_volumes or await _backups_use_restic(fleet)):
            return
        if installed:
            remote.show_note(f"warning: it keeps its restic, which may lack security fixes: {error}")
        else:
            remote.relies_on_other_restic = "other-restic" in remote.facts.programs
            remote.show_note(
                f"warning: it gets no restic, so backups will lack volumes: {error}\n"
                "Run this again when this computer reaches that address, or a mirror in "
                "ORCHESTRA_CONDA_CHANNEL or ORCHESTRA_DEBIAN_MIRROR. "
                f"Or copy restic {RESTIC_VERSION} to the host."
            )
