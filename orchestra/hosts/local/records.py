"""Keeps track of the clusters that this user runs with `orchestra up`, so that other commands find them.

Each `up` process, in the foreground or detached, writes a `ClusterRecord` into the user's state directory
when it has started its masters and agents, and removes it when they have stopped. A record whose process is
gone was left by a kill or a reboot.

The state directory also holds the default data directory, in which a detached cluster keeps its objects and
volumes.
"""

import contextlib
import hashlib
import json
import os
import re
from collections.abc import Mapping
from pathlib import Path
from typing import Final, NamedTuple

from orchestra.hosts.services.state import is_alive

STATE_DIR_VARIABLE: Final = "ORCHESTRA_STATE_DIR"
# The output of a detached `up` process, in the cluster's data directory.
LOG_FILE: Final = "up.log"
# The flags with which the cluster was last started, in its data directory.
FLAGS_FILE: Final = "up-flags.json"
# The file in the data directory that is locked while a cluster runs there.
LOCK_FILE: Final = "lock"
# The name of a master or an agent. In the data directory, each has a folder NAME and a file NAME.log.
MEMBER_NAME: Final = r"[mn][0-9]+"
# The files that a master and an agent create in their folders at their first start.
_MASTER_MARKER: Final = "identity.json"
_AGENT_MARKER: Final = "agent.lock"


class ClusterRecord(NamedTuple):
    """What other processes need to know of a cluster that `orchestra up` has started."""

    # The `up` process, as `process_identity` names it.
    process: str
    data_dir: Path
    # The API address of each master, by name.
    servers: Mapping[str, str]
    # The address of each node, by name.
    agents: Mapping[str, str]
    # The value of each flag that configures the cluster and was given, by the flag's name.
    flags: Mapping[str, str]
    # Whether `up` removes the data directory at the end, unless volumes have data.
    is_temporary: bool
    # Whether it was started with `up -d`, and so has no terminal.
    is_detached: bool
    # When `up` started the processes, in seconds since the epoch.
    started_at: float

    @property
    def server(self) -> str:
        """The API addresses of all masters, separated by commas, as --server takes them."""
        return ",".join(self.servers.values())

    @property
    def is_running(self) -> bool:
        """Whether the `up` process exists."""
        return is_alive(self.process)

    def address(self, agent: str) -> str:
        return self.agents[agent]

    def listens_at(self, server: str) -> bool:
        """Whether one of the comma-separated addresses belongs to a master of this cluster."""
        addresses = server.replace(" ", "").replace("localhost:", "127.0.0.1:").split(",")
        return any(address in self.servers.values() for address in addresses)


def state_dir(environment: Mapping[str, str] = os.environ) -> Path:
    """Returns this user's directory for local clusters, by default ~/.local/share/orchestra."""
    if named := environment.get(STATE_DIR_VARIABLE):
        return Path(named).resolve()
    home = environment.get("HOME", "")
    data_home = environment.get("XDG_DATA_HOME", "")
    if not home or _belongs_to_another_user(home):
        # `sudo -E` keeps the variables of its caller, who could not delete root's files afterwards.
        home = _home_of_account() or home
        data_home = ""
    base = Path(data_home) if os.path.isabs(data_home) else Path(home, ".local", "share")
    return (base / "orchestra").resolve()


def _belongs_to_another_user(home: str) -> bool:
    """Whether root runs this process with the home directory of an ordinary user."""
    try:
        return os.geteuid() == 0 and os.stat(home).st_uid != 0
    except OSError:
        return False


def _home_of_account() -> str:
    import pwd

    try:
        return pwd.getpwuid(os.geteuid()).pw_dir
    except KeyError:
        return ""


def default_data_dir() -> Path:
    """Returns the persistent data directory of this user's default local cluster. It need not exist."""
    return Path(os.path.realpath(state_dir() / "cluster"))


def has_cluster(data_dir: Path) -> bool:
    """Whether `orchestra up` has run a cluster in this directory."""
    return os.path.isfile(data_dir / LOCK_FILE) and is_member_folder(data_dir / "m1")


def is_member_folder(path: Path) -> bool:
    """Whether a folder in a data directory belongs to a master or an agent that `orchestra up` has started.

    The name does not suffice, because users also have folders such as `m1`, and may name any data directory.
    """
    if not re.fullmatch(MEMBER_NAME, path.name):
        return False
    marker = _MASTER_MARKER if path.name.startswith("m") else _AGENT_MARKER
    return os.path.isfile(path / marker) and os.path.isfile(path.with_suffix(".log"))


def _record_path(data_dir: Path) -> Path:
    digest = hashlib.sha256(os.fsencode(os.path.realpath(data_dir))).hexdigest()
    return state_dir() / "running" / f"{digest[:16]}.json"


def save_record(record: ClusterRecord) -> None:
    """Writes a record atomically. It replaces any other one for the same data directory. Raises: OSError."""
    path = _record_path(record.data_dir)
    path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    temporary = path.with_suffix(".new")
    temporary.write_text(json.dumps({**record._asdict(), "data_dir": str(record.data_dir)}))
    temporary.replace(path)


def remove_record(data_dir: Path, process: str) -> None:
    """Removes the record of a data directory, unless a later `up` process has replaced it."""
    record = find_record(data_dir)
    if record is not None and record.process == process:
        with contextlib.suppress(FileNotFoundError):
            _record_path(data_dir).unlink()


def find_record(data_dir: Path) -> ClusterRecord | None:
    """Returns the record of the cluster in a data directory, whether it runs or was killed, or None."""
    return _read_record(_record_path(data_dir))


def list_records() -> list[ClusterRecord]:
    """Returns the records of all of this user's clusters that run or were killed, the oldest first."""
    folder = state_dir() / "running"
    try:
        names = os.listdir(folder)
    except OSError:
        # The user has never run a cluster, or has no usable home directory.
        return []
    records = (_read_record(folder / name) for name in names if name.endswith(".json"))
    return sorted(filter(None, records), key=lambda record: record.started_at)


def _read_record(path: Path) -> ClusterRecord | None:
    try:
        stored = json.loads(path.read_bytes())
        record = ClusterRecord(**{name: stored[name] for name in ClusterRecord._fields})
        return record._replace(data_dir=Path(stored["data_dir"]))
    except (OSError, ValueError, KeyError, TypeError):
        # A power failure can leave the file empty. None of the cluster's processes has survived that.
        return None
