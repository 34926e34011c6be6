"""Installs Debian's HAProxy on nodes, for `orchestra install`, `fleet up` and `fleet upgrade`.

A node gets it even if its system has HAProxy, which an update could replace or remove.
"""

from collections.abc import Sequence

from orchestra.base.errors import OrchestraError
from orchestra.features.ingress.hosts.debian import HAPROXY
from orchestra.features.ingress.model.haproxy_program import (
    TESTED_VERSIONS,
    format_version,
    parse_version,
    why_unusable,
)
from orchestra.hosts.fleet.bundles import releases
from orchestra.hosts.fleet.programs import ProgramSupply
from orchestra.hosts.fleet.ssh.shell import Unreachable
from orchestra.hosts.services.layout import AGENT


async def ensure_haproxy(supply: ProgramSupply) -> None:
    """Installs Debian's newest HAProxy on a node, or updates it.

    A node can use its system's HAProxy, and a cluster works without any, so a failure is only reported.
    Raises: Unreachable if SSH fails.
    """
    remote = supply.remote
    if AGENT not in remote.host.roles:
        return
    installed = ""
    version_outputs: list[str] = []
    try:
        installed, version_outputs = await releases.find_haproxies(remote.shell)
        if await supply.install(HAPROXY, installed) and installed:
            remote.show_note("has a newer HAProxy, which a running proxy takes at its next reload")
    except Unreachable:
        raise
    except OrchestraError as error:
        if installed:
            remote.show_note(f"warning: it keeps its HAProxy, which may lack security fixes: {error}")
        else:
            verb = "install" if remote.host.is_local else "fleet up"
            remote.show_note(note_without_bundle(version_outputs, str(error), verb))


def note_without_bundle(version_outputs: Sequence[str], why: str, verb: str) -> str:
    """Returns what to tell the user about a node that cannot get Debian's HAProxy.

    `version_outputs` has the output of `haproxy -vv` for each HAProxy of the node's system.
    """
    retry = (
        f"`orchestra {verb}` again, when this computer reaches Debian's archive or a mirror in "
        "ORCHESTRA_DEBIAN_MIRROR."
    )
    usable = (parse_version(each) for each in version_outputs if not why_unusable(each))
    versions = [each for each in usable if each]
    if tested := [each for each in versions if each in TESTED_VERSIONS]:
        return (
            f"uses its system's HAProxy {format_version(tested[0])}, because it gets none of its own: {why}"
        )
    if versions:
        return (
            f"warning: it uses its system's HAProxy {format_version(versions[0])}, with which Orchestra has "
            f"not been tested, because it gets none of its own: {why}\nRun {retry}"
        )
    return (
        f"warning: it gets no HAProxy, so it serves no Ingress and no Gateway: {why}\n"
        f"Install the distribution's HAProxy there. Or run {retry}"
    )
