"""Offers to install Orchestra if a project must come back after a reboot, and the machine has no cluster."""

import os
import shlex
import subprocess
import sys

from orchestra.base.errors import OrchestraError
from orchestra.base.system.portability import is_terminal
from orchestra.cli.local.on_demand import ensure_cluster, lacks_cluster
from orchestra.cli.session import Session
from orchestra.features.compose.project import Project
from orchestra.hosts.local.records import default_data_dir, has_cluster
from orchestra.hosts.services.installed import installed_roles


async def ensure_cluster_for(session: Session, project: Project) -> None:
    """Like `ensure_cluster`. Only a user who agrees on a terminal gets an installation."""
    services = project.model["services"].values()
    must_return = any(each.get("restart") in ("always", "unless-stopped") for each in services)
    program = [sys.executable, "-P", "-m", "orchestra"]
    # An installed cluster would lack the data of an earlier development cluster.
    is_first = lacks_cluster(session) and not installed_roles() and not has_cluster(default_data_dir())
    if must_return and is_first and _agrees(session):
        _install_and_repeat(program)
    if await ensure_cluster(session, out=session.err) and must_return:
        session.warn(
            "warning: despite `restart`, the services stay down after a reboot, because this development "
            "cluster does not start at boot. To start it then, add this line with `crontab -e`:\n"
            f"  @reboot {shlex.join([*program, 'up', '-d', '--data-dir', str(default_data_dir())])}"
        )


def _agrees(session: Session) -> bool:
    if not (is_terminal(descriptor=0) and session.err.isatty()):
        return False
    session.err.write(
        "This machine has no cluster, and only an installed one starts at boot, as `restart` asks.\n"
        "Install Orchestra as a system service, with root's permissions? [y/N] "
    )
    session.err.flush()
    return sys.stdin.readline().strip().lower() in ("y", "yes")


def _install_and_repeat(program: list[str]) -> None:
    """Installs Orchestra, and runs this command again, which then has the installation's context."""
    command = [*(["sudo"] if os.geteuid() else []), *program, "install"]
    try:
        subprocess.run(command, stdout=sys.stderr, check=True)
    except (OSError, subprocess.CalledProcessError):
        raise OrchestraError(f"`{shlex.join(command)}` has failed, so nothing is deployed") from None
    os.execv(sys.executable, [sys.executable, *sys.orig_argv[1:]])
