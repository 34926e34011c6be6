"""Installs HAProxy over SSH on nodes that have no suitable one, for `orchestra fleet up` and `fleet upgrade`.

A "suitable" one is version 2.4 or newer, and is built with OpenSSL and PCRE. The user's computer downloads it
from Debian's archive, packs it, and caches it.
"""

from orchestra.base.errors import OrchestraError
from orchestra.base.system.haproxy import why_unusable
from orchestra.hosts.debian.haproxy import HAPROXY
from orchestra.hosts.fleet.bundles import releases
from orchestra.hosts.fleet.bundles.builder import BundleBuilder
from orchestra.hosts.fleet.remote import RemoteHost
from orchestra.hosts.fleet.ssh.shell import Unreachable
from orchestra.hosts.services.layout import AGENT


async def ensure_haproxy(bundles: BundleBuilder, remote: RemoteHost, *, dry_run: bool = False) -> None:
    """Installs Debian's newest HAProxy on a node that has no suitable one.

    If Orchestra has installed the node's HAProxy before, it is updated. A cluster works without HAProxy, so a
    failure is only a warning. Raises: Unreachable if SSH fails.
    """
    if AGENT not in remote.host.roles:
        return
    # The name of the HAProxy archive that Orchestra has installed on the host before, or "" if there is none.
    # The name changes with the versions of the Debian packages in the archive.
    installed = ""
    try:
        installed, version_outputs = await releases.find_haproxies(remote.shell)
        # The host's own HAProxy is used if it is suitable.
        if not installed and not all(map(why_unusable, version_outputs)):
            return
        if dry_run:
            remote.show_note("would look for a newer HAProxy" if installed else "would get HAProxy")
            return
        architecture = remote.facts.user_arch
        # For a first installation, an older archive from this computer's cache is used if the download fails.
        archive = await bundles.program(HAPROXY, architecture, may_be_old=not installed)
        if archive.name != installed:
            remote.show_step("copying HAProxy")
            await releases.add_program(remote.shell, HAPROXY, archive)
            # Replace "copying HAProxy", which would otherwise stay on screen until this host's next step.
            remote.show_step("has HAProxy")
            if installed:
                remote.show_note("has a newer HAProxy, which a running proxy takes at its next reload")
    except Unreachable:
        raise
    except OrchestraError as error:
        if installed:
            remote.show_note(f"warning: it keeps its HAProxy, which may lack security fixes: {error}")
        else:
            verb = "install" if remote.host.is_local else "fleet up"
            remote.show_note(
                f"warning: it gets no HAProxy, so it serves no Ingress and no Gateway: {error}\n"
                f"Install HAProxy 2.4 or newer there. Or run `orchestra {verb}` again, when this computer "
                "reaches Debian's archive or a mirror in ORCHESTRA_DEBIAN_MIRROR."
            )
