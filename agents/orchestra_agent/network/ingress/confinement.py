"""Finds out how closely this machine lets the agent confine its proxy."""

import stat
from pathlib import Path

from orchestra.base.system.haproxy import HAProxyProgram as Program
from orchestra_agent.network.ingress.manifest import USER, Setting
from orchestra_agent.node import user_ids


def setting_of(node: str, program: Program, folder: Path, is_isolated: bool, *, has_relay: bool) -> Setting:
    """Returns what the pods' manifests depend on. `folder` is the proxy's, in the agent's data directory."""
    shown = _folders_of(program)
    is_root = not user_ids.machine_user()
    entered = shown if is_isolated else [each for path in (*shown, folder) for each in (path, *path.parents)]
    has_user = (is_root or user_ids.own.count > USER) and all(map(_is_open, entered))
    sockets = str(folder / "sockets") if has_relay else ""
    return Setting(node, program, tuple(map(str, shown)), has_user, is_isolated, is_root, sockets)


def _folders_of(program: Program) -> list[Path]:
    if not program.folder:
        return []
    top = Path(program.folder)
    own = Path(program.command[0]).parent
    if own.parent != top:
        return [top]
    # This is a prefix, which may be a user's home.
    return [each for each in (own, top / "lib", top / "lib64") if each.is_dir()]


def _is_open(folder: Path) -> bool:
    """Whether every user may enter a folder. One that is missing counts."""
    return not folder.exists() or bool(folder.stat().st_mode & stat.S_IXOTH)
