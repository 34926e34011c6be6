"""Brings HAProxy to the nodes of a fleet that have no fit one of their own."""

from orchestra.base.errors import OrchestraError
from orchestra.base.system.haproxy import why_unfit
from orchestra.hosts.fleet.bundles import releases
from orchestra.hosts.fleet.bundles.maker import Bundles
from orchestra.hosts.fleet.remote import Remote
from orchestra.hosts.fleet.ssh.shell import Unreachable
from orchestra.hosts.services.layout import AGENT


async def bring_haproxy(bundles: Bundles, remote: Remote, *, dry_run: bool = False) -> None:
    """Gives a node Debian's newest HAProxy if it needs one, or has an older one of ours.

    A cluster works without HAProxy, so a failure is only a warning. Raises: Unreachable.
    """
    if AGENT not in remote.host.roles:
        return
    brought = ""
    try:
        brought, reports = await releases.haproxies(remote.shell)
        if not brought and not all(map(why_unfit, reports)):
            return
        if dry_run:
            remote.note("would look for a newer HAProxy" if brought else "would get HAProxy")
            return
        part = await bundles.haproxy(remote.facts.user_arch, may_be_old=not brought)
        if part.name != brought:
            remote.step("copying HAProxy")
            await releases.add_haproxy(remote.shell, part)
            remote.step("waits for its turn")
            if brought:
                remote.note("has a newer HAProxy, which a running proxy takes at its next reload")
    except Unreachable:
        raise
    except OrchestraError as error:
        remote.note(
            f"warning: it keeps its HAProxy, which may lack security fixes: {error}"
            if brought
            else f"warning: it gets no HAProxy, so it serves no Ingress and no Gateway: {error}\n"
            "Install HAProxy 2.4 or newer there. Or run `orchestra fleet up` again, when this computer "
            "reaches Debian's archive or a mirror in ORCHESTRA_DEBIAN_MIRROR."
        )
