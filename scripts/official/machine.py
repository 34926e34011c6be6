"""Runs a node's agent as if on a machine of its own: `python -m scripts.official.machine NAME DISK COMMAND...`

`cluster.py` starts it in the node's network namespace. The node gets its own host name, process 1, /tmp, /var/lib,
/var/log, /mnt and /run/cdi, whose files are kept in the folder DISK. Some specs enter the mount namespace of the node's
process 1 and mount things there, which must not be process 1 of the real machine.
"""

import os
import signal
import socket
import sys
from collections.abc import Callable, Sequence
from pathlib import Path

from orchestra_agent.runtime.spawner.linux import syscalls
from scripts.installer.programs import ROOT

_OWN_FOLDERS = (Path("/tmp"), Path("/var/lib"), Path("/var/log"), Path("/mnt"), Path("/run/cdi"))


def _supervise(run_child: Callable[[], int]) -> int:
    """Forks a child, passes SIGTERM on to it, and reaps processes until it has ended. Returns its status."""
    child = os.fork()
    if child == 0:
        signal.signal(signal.SIGTERM, signal.SIG_DFL)
        sys.exit(run_child())
    signal.signal(signal.SIGTERM, lambda *_: os.kill(child, signal.SIGTERM))
    while True:
        ended, status = os.wait()
        if ended == child:
            return os.waitstatus_to_exitcode(status)


def _mount_own_folders(disk: Path) -> None:
    # The agent needs these even if they are inside one of the folders that are replaced.
    needed = (ROOT, disk.parent)
    # This file descriptor still leads to the disk after its path has been covered.
    disk.mkdir(exist_ok=True)
    opened = Path(f"/proc/self/fd/{os.open(disk, os.O_PATH)}")
    for folder in _OWN_FOLDERS:
        folder.mkdir(exist_ok=True)
        own = opened / folder.name
        own.mkdir(exist_ok=True)
        own.chmod(folder.stat().st_mode)
        for path in needed:
            if path.is_relative_to(folder):
                place = own / path.relative_to(folder)
                place.mkdir(parents=True, exist_ok=True)
                syscalls.mount(str(path), str(place), flags=syscalls.MS_BIND)
        syscalls.mount(str(own), str(folder), flags=syscalls.MS_BIND | syscalls.MS_REC)


def _run_as_init(name: str, disk: Path, command: Sequence[str]) -> int:
    # When process 1 ends, the kernel kills every process of the node.
    syscalls.set_parent_death_signal(signal.SIGKILL)
    syscalls.unshare(syscalls.CLONE_NEWNS | syscalls.CLONE_NEWUTS | syscalls.CLONE_NEWIPC)
    syscalls.mount("", "/", flags=syscalls.MS_PRIVATE | syscalls.MS_REC)
    syscalls.mount("proc", "/proc", "proc")
    _mount_own_folders(disk)
    # As under systemd, so that volumes can propagate mounts.
    syscalls.mount("", "/", flags=syscalls.MS_SHARED | syscalls.MS_REC)
    socket.sethostname(name)
    return _supervise(lambda: os.execvp(command[0], list(command)))


def main() -> int:
    """Returns the command's exit status."""
    name, disk, *command = sys.argv[1:]
    syscalls.unshare(syscalls.CLONE_NEWPID)
    return _supervise(lambda: _run_as_init(name, Path(disk), command))


if __name__ == "__main__":
    sys.exit(main())
