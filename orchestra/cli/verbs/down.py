"""Implements `orchestra down`, which stops a cluster that `orchestra up` runs on this machine.

It acts only on the clusters that this user's `up` processes have recorded, and sends no request to any API.
So it cannot harm an installed cluster or one on other machines.
"""

from collections.abc import Sequence
from pathlib import Path

from orchestra.base.addresses import is_loopback
from orchestra.base.errors import OrchestraError, UsageError
from orchestra.cli.command import Command
from orchestra.cli.config import ConnectionSettings
from orchestra.cli.flags import Flag
from orchestra.cli.local.supervising import remove_kubeconfig_entries
from orchestra.cli.no_cluster import (
    LocalClusters,
    accepts_connections,
    data_dir_flag,
    down_command,
    find_local_clusters,
    own_command,
)
from orchestra.cli.session import Session
from orchestra.hosts.local.records import ClusterRecord, default_data_dir, find_record, has_cluster
from orchestra.hosts.local.stopping import DataDirInUse, clean_up, delete_data, stop_cluster

_NAMES_MAX = 5
_OTHER_REMOVALS = "To remove an application, use `orchestra compose down` or `orchestra delete -f FILE`"


def _down(session: Session) -> int:
    options = session.options
    if session.arguments or options.filename:
        raise OrchestraError(
            f"`down` stops a whole local cluster, and takes no file or name.\n{_OTHER_REMOVALS}"
        )
    if "data-dir" in session.given_flags and not options.data_dir:
        raise UsageError("--data-dir is empty")
    local = find_local_clusters()
    if options.data_dir:
        data_dir = Path(options.data_dir).resolve()
        if find_record(data_dir) is None and not has_cluster(data_dir):
            raise OrchestraError(f"{data_dir} has no cluster of `orchestra up`")
    else:
        is_named = bool(session.cluster_flags)
        chosen = choose_cluster(local, session.settings, is_named=is_named, deletes=options.delete_data)
        if chosen is None:
            refuse_other_clusters(local, session.settings, is_named=is_named, deletes=options.delete_data)
        data_dir = chosen.data_dir.resolve() if chosen else default_data_dir()
        _clean_up_others(session, local.killed, data_dir)
    _stop(session, data_dir)
    for other in local.running:
        if other.data_dir.resolve() != data_dir:
            session.print_line(
                f"Another local cluster runs at {other.server}. To stop it: {down_command(other.data_dir)}"
            )
    return 0


def choose_cluster(
    local: LocalClusters, settings: ConnectionSettings, *, is_named: bool, deletes: bool
) -> ClusterRecord | None:
    """Returns the cluster that `down` without --data-dir means, or None if there is no such record.

    is_named: whether --server or --context names the cluster.
    deletes: whether its data is to be deleted, in which case the choice must be beyond doubt.
    Raises: OrchestraError if several clusters are equally likely.
    """
    for record in local.running:
        if record.listens_at(settings.server):
            return record
    if is_named or (deletes and settings.is_server_configured):
        return None
    candidates = local.running or local.killed
    for record in candidates:
        if record.data_dir == default_data_dir():
            return record
    if not candidates or (deletes and not local.running):
        return None
    if len(local.running) > 1 or (deletes and local.stopped):
        commands = "".join(
            f"\n  {down_command(each.data_dir)}   # at {each.server}" for each in local.running
        )
        raise OrchestraError(f"you have several local clusters. Name one with --data-dir:{commands}")
    return candidates[-1]


def refuse_other_clusters(
    local: LocalClusters, settings: ConnectionSettings, *, is_named: bool, deletes: bool
) -> None:
    """Raises OrchestraError if the user's commands go to a cluster that `down` must leave alone."""
    server = settings.server
    first_server = server.partition(",")[0]
    if not is_loopback(first_server):
        problem = (
            f"your commands go to the cluster at {server}, and `down` stops only those of `orchestra up`"
        )
        remedy = (
            "To remove that cluster, use `orchestra fleet reset`, or `orchestra uninstall` on its machines"
        )
    elif local.installed and not settings.is_server_configured:
        problem = "Orchestra is installed permanently on this machine, and `down` does not stop that cluster"
        remedy = "To remove the cluster, run `orchestra uninstall` as root"
    elif accepts_connections(first_server):
        problem = f"the program at {server} was not started by your `orchestra up`"
        remedy = (
            "If another user has started it, such as root with sudo, run `orchestra down` as that user. "
            "To remove an installed cluster, run `orchestra uninstall`"
        )
    elif is_named or (deletes and settings.is_server_configured):
        problem = f"no cluster of `orchestra up` runs at {server}"
        remedy = "To name a cluster that has stopped, use --data-dir"
    else:
        return
    lines = [f"{problem}.", f"{_OTHER_REMOVALS}.", f"{remedy}."]
    if deletes and local.stopped:
        lines.append(f"To delete your stopped local cluster, add --data-dir={local.stopped}")
    raise OrchestraError("\n".join(lines))


def _clean_up_others(session: Session, killed: Sequence[ClusterRecord], chosen_dir: Path) -> None:
    for record in killed:
        if record.data_dir.resolve() != chosen_dir:
            try:
                clean_up(record.data_dir)
            except DataDirInUse as error:
                session.warn(f"warning: {error}")
            else:
                session.print_line(f"Cleaned up after a killed cluster in {record.data_dir}")


def _stop(session: Session, data_dir: Path) -> None:
    """Stops the cluster of a data directory, deletes its data if asked to, and says what is left."""
    record = find_record(data_dir)
    if record is None:
        is_default = data_dir == default_data_dir()
        session.print_line("No local cluster is running." if is_default else "The cluster is not running.")
    elif record.is_running:
        session.print_line(f"Stopping the cluster at {record.server} and its pods...")
        stop_cluster(record)
        session.print_line("Stopped.")
    else:
        clean_up(data_dir)
        session.print_line("The cluster had been killed, or the machine restarted. No process of it is left.")
    if has_cluster(data_dir) and session.options.delete_data:
        others = delete_data(data_dir)
        session.print_line(f"Deleted its objects, volumes, images and logs in {data_dir}")
        if others:
            more = f", and {len(others) - _NAMES_MAX} more" if len(others) > _NAMES_MAX else ""
            session.print_line(f"Other files are still there: {', '.join(others[:_NAMES_MAX])}{more}")
    elif has_cluster(data_dir):
        session.print_line(f"Its objects, volumes and images are kept in {data_dir}")
        session.print_line(f"  to start it again:  {own_command()} up -d{data_dir_flag(data_dir)}")
        session.print_line(f"  to delete them:     {down_command(data_dir)} --delete-data")
    elif record is not None and record.is_temporary:
        session.print_line("Its data directory was temporary and had no data in volumes, so it is removed.")
    # Another cluster may have taken the address of a killed one, and with it the kubeconfig's entries.
    if record is not None and not has_cluster(data_dir):
        unused = [address for address in record.servers.values() if not accepts_connections(address)]
        remove_kubeconfig_entries(unused, session.print_line)


COMMANDS = (
    Command(
        name="down",
        summary="Stop the cluster that `orchestra up` runs on this machine, with all its pods. Its objects "
        "and volumes are kept. A cluster of `orchestra install`, or one on other machines, is never "
        "touched.",
        usage="[--delete-data] [options]",
        flags=(
            Flag("data-dir", "The data directory of the cluster to stop, if you have several."),
            Flag("delete-data", "Also delete the cluster's objects, volumes, images and logs.", type="bool"),
            Flag(
                "filename",
                "Refused, since `down` stops everything. For one application, use `compose down` or "
                "`delete -f`.",
                short="f",
                type="list",
            ),
        ),
        examples="""
    # Stop the cluster. `orchestra up -d` brings it back with its applications and data.
    orchestra down

    # Stop it, and delete everything that it has stored
    orchestra down --delete-data
    """,
        run_standalone=_down,
    ),
)
