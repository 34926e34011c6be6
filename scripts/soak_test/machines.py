"""Starts, kills and reboots the masters and nodes of `./scripts/soak`.

A machine's command and process id are kept in a file, so that a run with `--attach` can restart it too.
"""

import contextlib
import json
import os
import signal
import subprocess
import threading
import time
import uuid
from collections.abc import Iterator
from pathlib import Path

from orchestra_agent.runtime.launcher import SpawnerFiles
from orchestra_agent.runtime.spawner.control_groups import cgroupfs
from orchestra_agent.runtime.spawner.control_groups.cgroups import node_group
from scripts.official.cluster import LAN, connect_node

# The address of each machine.
MASTERS = {f"m{number}": f"{LAN}.{number}" for number in (1, 2, 3)}
NODES = {f"n{number}": f"{LAN}.{10 + number}" for number in (1, 2, 3)}
# These two are never restarted, because a restart hides leaks.
STEADY_MASTER = "m1"
STEADY_NODE = "n1"
_DEATH_SECONDS = 60


class Machine:
    """A master, a node or the registry. `work` is the folder with the cluster's data."""

    def __init__(self, work: Path, name: str) -> None:
        self.name = name
        self.data_dir = work / name
        self._command_file = work / f"{name}.command"
        self._pid_file = work / f"{name}.pid"
        self._boot_id_file = work / f"{name}.boot-id"

    def install(self, log: Path, command: list[str]) -> None:
        """Saves what `power_on` runs."""
        if self.name in NODES:
            # An agent recognizes a reboot by a new boot id.
            script = 'mount --bind "$0" /proc/sys/kernel/random/boot_id && exec "$@"'
            program = command.index("agent") - 1
            command[program:program] = ["sh", "-c", script, str(self._boot_id_file)]
        elif self.name in MASTERS:
            # On a machine of its own, a master would not compete with the pods of three nodes.
            command = ["nice", "-n", "-10", *command]
        self._command_file.write_text(json.dumps([str(log), *command]))

    def pid(self) -> int | None:
        """Returns the id of the machine's first process, or None if it does not run."""
        try:
            pid = int(self._pid_file.read_text())
            words = Path(f"/proc/{pid}/cmdline").read_text()
        except (FileNotFoundError, ProcessLookupError):
            return None
        # Another process may have got the id of one that has crashed.
        return pid if str(self.data_dir) in words else None

    def power_on(self) -> None:
        """Starts the machine."""
        log, *command = json.loads(self._command_file.read_text())
        if self.name in NODES:
            self._boot_id_file.write_text(f"{uuid.uuid4()}\n")
        with open(log, "ab") as file:
            process = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=file, stderr=file, start_new_session=True
            )
        threading.Thread(target=process.wait, daemon=True).start()
        self._pid_file.write_text(str(process.pid))

    def power_off(self) -> None:
        """Kills the machine's processes. A node loses its mounts and its control groups too."""
        if pid := self.pid():
            os.killpg(pid, signal.SIGKILL)
        for group in self.control_groups():
            cgroupfs.remove(str(group), _DEATH_SECONDS)

    def reboot(self, off_seconds: float) -> None:
        """Cuts the power for a while. A node goes silent, and comes back with an empty network namespace."""
        if self.name in NODES:
            subprocess.run(["ip", "link", "delete", self.name], check=True)
        try:
            self.power_off()
            time.sleep(off_seconds)
        finally:
            if self.name in NODES:
                subprocess.run(["ip", "netns", "delete", self.name], check=True)
                connect_node(int(self.name[1:]))
            self.power_on()

    def control_groups(self) -> list[Path]:
        """Returns a node's top control group in each hierarchy."""
        files = SpawnerFiles(self.data_dir)
        if self.name not in NODES or not os.path.exists(files.tag):
            return []
        name = node_group(files.node_tag())
        parents: set[Path] = set()
        for top, own in cgroupfs.own_groups("/proc/self", every=True).values():
            # With cgroup v2, an agent may have moved this process one level down.
            parents |= {Path(top), Path(own), Path(own).parent}
        return [parent / name for parent in sorted(parents) if (parent / name).is_dir()]


@contextlib.contextmanager
def running(work: Path, log: Path, *words: object) -> Iterator[None]:
    """Runs the machine after which the log is named, during the `with` block."""
    machine = Machine(work, log.stem)
    machine.install(log, [str(word) for word in words])
    machine.power_on()
    try:
        yield
    finally:
        machine.power_off()
