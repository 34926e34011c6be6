"""The state file that a supervisor writes, and functions that signal and stop the processes it names.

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
    """The content of a supervisor's state file."""

    # The supervisor's process and its child, each in the form that `identity` returns.
    supervisor: str = ""
    child: str = ""
    is_ready: bool = False
    status: str = ""
    # How often a child has ended.
    exits: int = 0

    def save(self, path: Path) -> None:
        """Replaces the state file atomically. Raises: OSError."""
        fresh = path.with_suffix(".new")
        fresh.write_text(json.dumps(self._asdict()))
        fresh.replace(path)


def load_state(path: Path) -> State:
    """Reads a state file, and blanks the processes in it that have ended."""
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
    """Returns a name for a process that no later process with the same pid has, or "" if it has ended.

    It has the form PID/START/BOOT: the pid, the start time and the boot id. Source: proc(5).
    """
    try:
        fields = Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].decode().split()
    except (FileNotFoundError, ProcessLookupError):
        return ""
    # A zombie's other threads may still hold its locks and ports.
    if fields[0] in "ZX" and int(fields[17]) <= 1:
        return ""
    return f"{pid}/{fields[19]}/{Path('/proc/sys/kernel/random/boot_id').read_text().strip()}"


def pid_of(process: str) -> int:
    """Returns the pid in a process's identity, or 0 if the identity is empty."""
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
    """Waits at most `seconds` for a condition, and returns whether it holds.

    It polls, because the processes concerned are not children of this one.
    """
    ends = time.monotonic() + seconds
    while not holds():
        if time.monotonic() >= ends:
            return False
        time.sleep(_POLL_SECONDS)
    return True
