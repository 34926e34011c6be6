"""Gives a cluster to a command that needs one, such as `orchestra compose up`, on a machine that has none.

This module is cheap to import, and works on every system. It loads the code that starts a cluster only when
it has to start one.
"""

import time
from typing import TextIO

from orchestra.base.errors import OrchestraError
from orchestra.base.system.portability import IS_LINUX
from orchestra.cli.no_cluster import accepts_connections
from orchestra.cli.session import Session
from orchestra.hosts.local.records import default_data_dir
from orchestra.hosts.services.installed import installed_roles


def lacks_cluster(session: Session) -> bool:
    """Whether no cluster is configured or runs here, although this machine could run one."""
    settings = session.settings
    return IS_LINUX and not settings.is_server_configured and not accepts_connections(settings.server)


async def ensure_cluster(session: Session, *, out: TextIO | None = None) -> bool:
    """Starts the default local cluster in the background, if no cluster is configured and none runs here.

    It prints the progress to `out`, and returns once the nodes are ready. Then `session.client` reaches the
    cluster. A new cluster has one node, and one that has run before keeps its number of nodes.

    Returns whether it has started the cluster. Raises: OrchestraError.
    """
    settings = session.settings
    if not lacks_cluster(session):
        return False
    if roles := installed_roles():
        # A second cluster would take the installed one's ports, and hide the applications that it has.
        raise OrchestraError(
            f"Orchestra is installed on this machine, and no master answers at {settings.server}: "
            f"see `orchestra status`, and `orchestra service status {roles[0]}`"
        )
    from orchestra.cli.local.detached import start_detached
    from orchestra.cli.local.progress import ProgressPrinter

    progress = ProgressPrinter(time.monotonic(), out or session.out)
    record, is_new = await start_detached(
        default_data_dir(), {}, progress, defaults={"agents": "1"}, verbosity=session.options.v
    )
    progress.clear()
    if is_new:
        progress.say("the cluster keeps running in the background, until `orchestra down`")
    if not record.listens_at(settings.server):
        # The cluster was once started with --port.
        progress.say(f"to reach it with other commands: export ORCHESTRA_SERVER={record.server}")
        await session.close()
        session.settings = settings._replace(server=record.server, is_server_configured=True)
    return is_new
