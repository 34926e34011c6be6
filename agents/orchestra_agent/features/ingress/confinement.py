"""Finds out how strictly the proxy's pod can be confined on this machine."""

import os
import stat
from pathlib import Path

from orchestra.features.ingress.model.haproxy_program import HAProxyProgram
from orchestra_agent.features.ingress.manifest import PROXY_USER_ID, ProxyEnvironment
from orchestra_agent.node import user_ids


def detect_environment(
    node: str, program: HAProxyProgram, folder: Path, is_isolated: bool, *, has_relay: bool
) -> ProxyEnvironment:
    """Inspects the machine, and returns the facts that the proxy's pod manifest depends on.

    folder: the proxy's folder in the agent's data directory.
    is_isolated: whether containers get mount and other Linux namespaces, instead of being plain processes.
    has_relay: whether the node also runs the relay, a second HAProxy that listens on the machine's ports and
    forwards connections to the proxy through Unix sockets. An agent that is not root needs it, because its
    whole pod network, with the proxy, is inside a separate network namespace.
    """
    program_folders = _folders_of(program)
    # An agent that is not root may run as uid 0 in a user namespace. `host_uid` is its uid on the machine.
    is_root = user_ids.host_uid() == 0
    # The folders that the proxy's user must be able to enter: without a mount namespace, also their parents.
    required_folders = (
        program_folders
        if is_isolated
        else [each for path in (*program_folders, folder) for each in (path, *path.parents)]
    )
    # Whether the proxy can run as PROXY_USER_ID, an id reserved for it, instead of as the agent's user. An
    # agent can switch only to the ids that its user namespace maps.
    has_own_ids = os.geteuid() == 0 and user_ids.has_uid(PROXY_USER_ID) and user_ids.has_gid(PROXY_USER_ID)
    can_use_own_user = has_own_ids and all(map(_is_world_searchable, required_folders))
    sockets_folder = str(folder / "sockets") if has_relay else ""
    return ProxyEnvironment(
        node,
        program,
        tuple(map(str, program_folders)),
        can_use_own_user,
        is_isolated,
        is_root,
        sockets_folder,
    )


def _folders_of(program: HAProxyProgram) -> list[Path]:
    """Returns the folders that the pod needs to run this HAProxy, besides system folders such as /usr."""
    # `program.folder` contains HAProxy and its libraries. It is "" if they are in the system folders.
    if not program.folder:
        return []
    top = Path(program.folder)
    binary_folder = Path(program.command[0]).parent
    if binary_folder.parent != top:
        return [top]
    # The binary is in a subfolder such as `top`/bin, so `top` is an installation prefix. That may be a user's
    # home, so expose only the binary's and the libraries' folders.
    return [each for each in (binary_folder, top / "lib", top / "lib64") if each.is_dir()]


def _is_world_searchable(folder: Path) -> bool:
    """Whether every user may enter a folder. It is also true for a missing folder."""
    return not folder.exists() or bool(folder.stat().st_mode & stat.S_IXOTH)
