"""Installs restic over SSH on the hosts of a fleet whose backups need it.

If the masters have --backup-password-file, they run restic, and with --backup-volumes so do all nodes. As
with HAProxy, the user's computer downloads the program from Debian's package repository.
"""

from collections.abc import Iterable

from orchestra.base.errors import OrchestraError
from orchestra.hosts.debian.restic import RESTIC
from orchestra.hosts.fleet.bundles import releases
from orchestra.hosts.fleet.bundles.builder import BundleBuilder
from orchestra.hosts.fleet.remote import RemoteHost
from orchestra.hosts.fleet.ssh.shell import Unreachable
from orchestra.hosts.services.layout import AGENT, MASTER


def _is_needed(remote: RemoteHost, remotes: Iterable[RemoteHost], restores_volumes: bool) -> bool:
    # The masters' flags, both from the inventory and as they are installed.
    all_flags = [
        flags for each in remotes for flags in (each.host.master, each.installed.settings.get(MASTER, {}))
    ]
    with_password = [flags for flags in all_flags if flags.get("backup-password-file")]
    if MASTER in remote.host.roles and with_password:
        return True
    saves_volumes = any(flags.get("backup-volumes") for flags in with_password)
    return AGENT in remote.host.roles and (saves_volumes or restores_volumes)


async def ensure_restic(
    bundles: BundleBuilder,
    remote: RemoteHost,
    remotes: Iterable[RemoteHost],
    *,
    restores_volumes: bool = False,
    dry_run: bool = False,
) -> None:
    """Installs or updates restic on a host that needs it, and has none of its own.

    `remotes` are all hosts of the fleet. `restores_volumes` means that the nodes are about to get their
    volumes from restic. A cluster runs without backups, so a failure is only a warning.
    Raises: Unreachable if SSH fails.
    """
    if "restic" in remote.facts.programs or not _is_needed(remote, remotes, restores_volumes):
        return
    # The name of the archive that the host has got before. It changes with the version of the package.
    installed = await releases.find_program_part(remote.shell, RESTIC)
    if dry_run:
        remote.show_note("would look for a newer restic" if installed else "would get restic")
        return
    try:
        part = await bundles.program(RESTIC, remote.facts.user_arch, may_be_old=not installed)
        if part.name != installed:
            remote.show_step("copying restic")
            await releases.add_program(remote.shell, RESTIC, part)
            remote.show_step("has restic")
    except Unreachable:
        raise
    except OrchestraError as error:
        if installed:
            remote.show_note(f"warning: it keeps its restic, which may lack security fixes: {error}")
        else:
            remote.show_note(
                f"warning: it gets no restic, so backups will lack volumes: {error}\n"
                "Install the package restic there. Or run this again, when this computer reaches Debian's "
                "archive or a mirror in ORCHESTRA_DEBIAN_MIRROR."
            )
