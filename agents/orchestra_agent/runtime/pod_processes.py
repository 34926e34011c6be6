"""Kills a pod's processes without the spawner, which may be waiting for a disk. It reads only /proc."""

import contextlib
import os
import signal
from collections.abc import Collection
from pathlib import Path
from typing import Final

_KILL_ROUNDS_MAX: Final = 10


def kill_processes(pod_uids: Collection[str], proc: Path = Path("/proc")) -> bool:
    """Sends SIGKILL to the processes in these pods' cgroups. Returns False if new ones keep appearing.

    A process that waits for a hung disk cannot exit, but never runs its own code again.
    """
    killed: set[str] = set()
    for _ in range(_KILL_ROUNDS_MAX):
        count = len(killed)
        for pid in set(filter(str.isdigit, os.listdir(proc))) - killed:
            # A process may exit at any time.
            with contextlib.suppress(ProcessLookupError, FileNotFoundError):
                groups = (proc / pid / "cgroup").read_bytes()
                if any(f"/{uid}/".encode() in groups for uid in pod_uids):
                    killed.add(pid)
                    os.kill(int(pid), signal.SIGKILL)
        if len(killed) == count:
            return True
    return False
