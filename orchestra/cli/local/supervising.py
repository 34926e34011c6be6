"""Records, runs and stops a local cluster, in the parent process of its masters and agents."""

import os
import sys
from collections.abc import Awaitable, Callable, Iterable, Mapping

from orchestra.base.errors import OrchestraError, Reported
from orchestra.base.log import get_logger
from orchestra.cli.kubeconfig.locations import paths_with_orchestra_entries
from orchestra.cli.local.progress import ProgressPrinter
from orchestra.hosts.local.cluster import LocalCluster
from orchestra.hosts.local.records import (
    STATE_DIR_VARIABLE,
    ClusterRecord,
    remove_record,
    save_record,
    state_dir,
)
from orchestra.hosts.services.state import process_identity

log = get_logger("up")


def record_cluster(
    cluster: LocalCluster, flags: Mapping[str, str], started_at: float, *, is_detached: bool
) -> ClusterRecord:
    """Saves and returns the record by which other commands find a cluster that this process has started.

    Raises: OrchestraError if a detached cluster cannot be recorded, since nothing could stop it then.
    """
    record = ClusterRecord(
        process=process_identity(os.getpid()),
        data_dir=cluster.data_dir,
        servers=dict(cluster.servers),
        agents={name: cluster.address(name) for name in cluster.agents},
        flags=dict(flags),
        is_temporary=cluster.is_temporary,
        is_detached=is_detached,
        started_at=started_at,
    )
    try:
        save_record(record)
    except OSError as error:
        if is_detached:
            raise OrchestraError(
                f"cannot write to {state_dir()}: {error.strerror}; set {STATE_DIR_VARIABLE}"
            ) from None
        log.info("cannot record the cluster: only Ctrl-C stops it, and not `orchestra down`", why=error)
    return record


async def run_and_report(
    cluster: LocalCluster, progress: ProgressPrinter, work: Callable[[], Awaitable[None]]
) -> int:
    """Runs the cluster until `work` ends, then stops it and prints the outcome. Returns the exit code."""
    failed = False
    try:
        async with cluster:
            await work()
            progress.say("stopping")
    except OrchestraError as error:
        progress.clear()
        print("\n".join(error.lines) if isinstance(error, Reported) else f"error: {error}", file=sys.stderr)
        failed = True
    remove_record(cluster.data_dir, process_identity(os.getpid()))
    # A cluster whose data directory was temporary is gone permanently.
    if not cluster.data_dir.exists():
        remove_kubeconfig_entries(cluster.servers.values(), progress.say)
    progress.say("stopped" if cluster.data_dir.exists() else "stopped: no process, port or file is left")
    return 1 if failed else 0


def remove_kubeconfig_entries(servers: Iterable[str], say: Callable[[str], None]) -> None:
    """Removes the entries that Orchestra wrote into kubeconfigs for the masters at these addresses."""
    if paths_with_orchestra_entries(os.environ):
        from orchestra.cli.kubeconfig.renewal import KnownCluster, remove_entries

        remove_entries(KnownCluster(masters=list(servers)), say)
