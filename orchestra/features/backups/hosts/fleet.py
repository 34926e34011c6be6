"""Installs restic on every host, so that `orchestra backup enable` works without SSH."""

from functools import partial

from orchestra.base.errors import OrchestraError
from orchestra.base.system.host_programs import RESTIC_VERSION
from orchestra.features.backups.hosts.debian import RESTIC
from orchestra.features.backups.hosts.provider import locked_or_debians, locked_package, locked_restic
from orchestra.hosts.fleet.bundles import releases
from orchestra.hosts.fleet.operation import FleetOperation
from orchestra.hosts.fleet.programs import ProgramSupply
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


async def ensure_restic(supply: ProgramSupply) -> None:
    """Installs or updates restic on a host.

    A failure is a warning if the backups use restic, or if the nodes are about to get their volumes from it,
    unless the host has that version of its own.
    Raises: Unreachable if SSH fails.
    """
    remote = supply.remote
    installed = await releases.find_program_part(remote.shell, RESTIC)
    fetch = partial(
        locked_or_debians,
        locked_package(remote.facts.user_arch, remote.facts.libc),
        partial(supply.bundles.locked_program, pack_program=locked_restic),
        partial(supply.from_debian, RESTIC, installed),
    )
    try:
        await supply.install(RESTIC, installed, fetch)
    except Unreachable:
        raise
    except OrchestraError as error:
        if "restic" in remote.facts.programs or not (
            supply.restores_volumes or await _backups_use_restic(supply.fleet)
        ):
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
