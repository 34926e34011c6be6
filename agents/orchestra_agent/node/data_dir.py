"""Creates and locks the agent's data directory (--data-dir), which only one agent at a time may use."""

import contextlib
import fcntl
import os
from collections.abc import Iterator
from pathlib import Path

from orchestra.base.errors import OrchestraError
from orchestra.base.log import get_logger
from orchestra.migrations.node import read_format
from orchestra_agent.node.damaged_files import move_aside

log = get_logger("agent")

# Every Unix user may traverse the directory, since pods' volumes are in it. Only its owner may list it.
DATA_DIR_MODE = 0o711
# The umask that the agent sets for its own process.
FILES_UMASK = 0o022
# A file in the data directory of an agent that runs without root. Such an agent puts its pods in a network
# namespace that it can share with the user's other agents. The file has the id by which they find that
# namespace, so that a restarted agent joins the same one again.
NETWORK_FILE = "network"
# The folder with the node's WireGuard keys, and two of its files: an invitation to the mesh between sites,
# and the node's mesh address if that is its InternalIP.
MESH_FOLDER = "mesh"
MESH_INVITATION_FILE = "invitation"
MESH_ADDRESS_FILE = "node-address"
# The folder of the VPN gateway, and its file with the clients.
VPN_FOLDER = "vpn"
VPN_CONFIG_FILE = "config"
# The folder with the logs of deleted pods.
DELETED_PODS_FOLDER = "deleted-pods"
# The records of the host paths that pods have mounted, and the caches of their backups.
HOST_FOLDERS_FOLDER = "host-folders"
# The records of unfinished restores.
RESTORES_FOLDER = "restores"
# The records from which injected faults are undone. A master's data directory has this folder too.
FAULTS_FOLDER = "faults"


@contextlib.contextmanager
def locked(data_dir: Path) -> Iterator[None]:
    """Creates and locks the directory. The kernel releases the lock when the process ends.

    Raises: OrchestraError when another agent has the lock, or the directory cannot be created. NewerFormat.
    """
    try:
        data_dir.mkdir(mode=DATA_DIR_MODE, parents=True, exist_ok=True)
        read_format(data_dir)
        path = data_dir / "agent.lock"
        if path.is_dir():
            move_aside(path, "it is a directory")
        lock = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    except OSError as error:
        raise OrchestraError(
            f"{data_dir}: cannot be used as data directory ({error.strerror}): choose another with --data-dir"
        ) from error
    try:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise OrchestraError(
                f"{data_dir}: another agent runs there: stop it, or give this agent its own --data-dir"
            ) from None
        except OSError as error:
            log.warning(
                "cannot lock the data directory: its file system has no locks", data_dir=data_dir, why=error
            )
        yield
    finally:
        os.close(lock)


def boot_id() -> str:
    """Returns the id of the machine's current boot. Source: proc(5), random/boot_id."""
    return Path("/proc/sys/kernel/random/boot_id").read_text().strip()
