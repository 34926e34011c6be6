"""Installs the programs that features run on a host, such as HAProxy.

The user's computer downloads, packs and caches them, so a host needs no internet access.
"""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass

from orchestra.hosts.debian.programs import DebianProgram
from orchestra.hosts.fleet.bundles import releases
from orchestra.hosts.fleet.bundles.archives import BundlePart
from orchestra.hosts.fleet.bundles.builder import BundleBuilder
from orchestra.hosts.fleet.operation import FleetOperation
from orchestra.hosts.fleet.remote import RemoteHost


@dataclass(frozen=True)
class ProgramSupply:
    """The supply of programs to one host, with what decides which ones it needs."""

    fleet: FleetOperation
    bundles: BundleBuilder
    remote: RemoteHost
    is_dry_run: bool = False
    # Whether the nodes are about to get their volumes back from restic.
    restores_volumes: bool = False

    async def install(
        self, program: DebianProgram, installed: str, fetch: Callable[[], Awaitable[BundlePart]] | None = None
    ) -> bool:
        """Copies the newest part with a program, and returns True, unless the host has it already.

        `installed` is the name of the host's part, or "". The name changes with the packages' versions.
        `fetch` replaces the download from Debian. Raises: OrchestraError.
        """
        remote = self.remote
        if self.is_dry_run:
            remote.show_note(f"would {'look for a newer' if installed else 'get'} {program.title}")
            return False
        part = await (fetch() if fetch else self.from_debian(program, installed))
        if part.name == installed:
            return False
        remote.show_step(f"copying {program.title}")
        await releases.add_program(remote.shell, program, part)
        # "copying" would otherwise stay on screen until this host's next step.
        remote.show_step(f"has {program.title}")
        return True

    async def from_debian(self, program: DebianProgram, installed: str) -> BundlePart:
        """For a first installation, an older part from the cache is used if the download fails."""
        return await self.bundles.program(program, self.remote.facts.user_arch, may_be_old=not installed)
