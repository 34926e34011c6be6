"""What a supervisor says about itself in a file, and how to end the processes named there.

One release stops the supervisor of another: fields may be added, but never renamed or changed.
"""

import contextlib
import json
import os
import signal
import time
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

from orchestra.base.errors import OrchestraError

_POLL_SECONDS = 0.02
_KILL_SECONDS = 10.0


class State(NamedTuple):
    """supervisor, child: as `identity` gives them. exits: how often a child has ended."""

    supervisor: str = ""
    child: str = ""
    is_ready: bool = False
    status: str = ""
    exits: int = 0

    def save(self, path: Path) -> None:
        """Raises: OSError."""
        fresh = path.with_suffix(".new")
        fresh.write_text(json.dumps(self._asdict()))
        fresh.replace(path)


def load_state(path: Path) -> State:
    """The state, without the processes that have ended."""
    try:
        stored = json.loads(path.read_bytes())
    except (FileNotFoundError, ValueError):
        # A power cut leaves an empty file where /run is on a disk.
        return State()
    state = State(**{name: stored[name] for name in State._fields if name in stored})
    if not is_alive(state.supervisor):
        state = state._replace(supervisor="")
    return state if is_alive(state.child) else state._replace(child="", is_ready=False)


def identity(pid: int) -> str:
    """PID/START/BOOT, which no later process with this pid has; empty if it has ended. Source: proc(5)."""
    try:
        fields = Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].decode().split()
    except (FileNotFoundError, ProcessLookupError):
        return ""
    # A zombie's other threads may still hold its locks and ports.
    if fields[0] in "ZX" and int(fields[17]) <= 1:
        return ""
    return f"{pid}/{fields[19]}/{Path('/proc/sys/kernel/random/boot_id').read_text().strip()}"


def pid_of(process: str) -> int:
    """0 for no process."""
    return int(process.partition("/")[0] or 0)


def is_alive(process: str) -> bool:
    """Whether the process with this identity runs."""
    return bool(process) and identity(pid_of(process)) == process


def send(process: str, *signals: int) -> None:
    """Signals a process, unless it has ended."""
    for number in signals:
        if is_alive(process):
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid_of(process), number)


def end(process: str, seconds: float) -> None:
    """Stops a process, and kills it after `seconds`. Raises: OrchestraError."""
    for number, patience in ((signal.SIGTERM, seconds), (signal.SIGKILL, _KILL_SECONDS)):
        send(process, number, signal.SIGCONT)
        if wait_until(lambda: not is_alive(process), patience):
            return
    raise OrchestraError(f"process {pid_of(process)} outlives SIGKILL: it may wait for a disk (see dmesg)")


def wait_until(holds: Callable[[], object], seconds: float) -> bool:
    """Polls, because the processes concerned are no children of this one. Returns whether it holds."""
    ends = time.monotonic() + seconds
    while not holds():
        if time.monotonic() >= ends:
            return False
        time.sleep(_POLL_SECONDS)
    return True
