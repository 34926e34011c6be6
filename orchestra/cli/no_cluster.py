"""Advises a user whose command reaches no cluster: how to start the one that is here, or how to get one.

The advice follows a failed connection, if no flag, variable or context names a server.
"""

import os
import shlex
import shutil
import socket
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Final, NamedTuple

from orchestra.base.addresses import host_and_port
from orchestra.base.system.portability import IS_LINUX
from orchestra.hosts.local.records import ClusterRecord, default_data_dir, has_cluster, list_records
from orchestra.hosts.services.installed import installed_roles
from orchestra.hosts.services.layout import MASTER

_CONNECT_SECONDS: Final = 1.0
_NAMING_A_SERVER: Final = (
    "To use a cluster on other machines, name its masters with one of:",
    "  --server=HOST:PORT",
    "  export ORCHESTRA_SERVER=HOST:PORT",
    "  orchestra config set-context home --server=HOST:PORT && orchestra config use-context home",
)


class LocalClusters(NamedTuple):
    """The clusters that this machine has for this user."""

    # Those of `orchestra up` that run, and those whose process was killed.
    running: Sequence[ClusterRecord] = ()
    killed: Sequence[ClusterRecord] = ()
    # The default data directory if it has a cluster that does not run, and otherwise None.
    stopped: Path | None = None
    # The roles that are installed as system services: "master", "agent" or both.
    installed: Sequence[str] = ()


def find_local_clusters() -> LocalClusters:
    """Inspects this machine. Only Linux has local clusters."""
    if not IS_LINUX:
        return LocalClusters()
    records = list_records()
    running = [record for record in records if record.is_running]
    default = default_data_dir()
    is_stopped = has_cluster(default) and all(record.data_dir != default for record in running)
    return LocalClusters(
        running=running,
        killed=[record for record in records if record not in running],
        stopped=default if is_stopped else None,
        installed=installed_roles(),
    )


def accepts_connections(address: str) -> bool:
    """Whether a program listens at a HOST:PORT."""
    try:
        socket.create_connection(host_and_port(address), _CONNECT_SECONDS).close()
    except OSError:
        return False
    return True


def data_dir_flag(data_dir: Path) -> str:
    """Returns the flag with which `up -d` and `down` select a data directory, or "" for the default one."""
    return "" if data_dir == default_data_dir() else f" --data-dir={shlex.quote(str(data_dir))}"


def own_command() -> str:
    """Returns how the user can run this program again: by its name, or by its path if PATH lacks it."""
    if os.path.basename(sys.argv[0]) != "orchestra" or shutil.which("orchestra"):
        return "orchestra"
    return shlex.quote(os.path.abspath(sys.argv[0]))


def down_command(data_dir: Path) -> str:
    """Returns the command that stops the cluster in a data directory."""
    return f"{own_command()} down{data_dir_flag(data_dir)}"


def advice_lines(local: LocalClusters, server: str) -> list[str]:
    """Returns what to do if no server is configured, and nothing answers at the default address `server`."""
    if own := next((record for record in local.running if record.listens_at(server)), None):
        return [f"The local cluster is starting, or its master has failed. Its logs are in {own.data_dir}"]
    if MASTER in local.installed:
        return [
            "Orchestra is installed on this machine, and its master does not answer. As root:",
            "  orchestra service start master   starts it",
            "  orchestra service logs master    shows why it has stopped",
        ]
    if local.running:
        return [
            "Your local cluster listens at another address. To use it:",
            *(f"  export ORCHESTRA_SERVER={record.server}" for record in local.running),
        ]
    if local.installed:
        return ["This machine is a node of a cluster whose masters are on other machines.", *_NAMING_A_SERVER]
    if local.stopped:
        return [
            f"Your local cluster is stopped. Its objects and volumes are in {local.stopped}",
            f"To start it again: {own_command()} up -d",
        ]
    fleet = "  orchestra fleet up USER@HOST...  launches one on Linux machines, over SSH"
    if not IS_LINUX:
        return ["No cluster is configured. To get one:", fleet, *_NAMING_A_SERVER]
    return [
        "No cluster runs on this machine, and no other one is configured. To get one:",
        "  orchestra up -d                  starts one in the background, to try things out",
        "  sudo orchestra install           installs one on this machine permanently",
        fleet,
        *_NAMING_A_SERVER,
    ]
