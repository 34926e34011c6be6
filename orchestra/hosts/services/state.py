"""The state file of Orchestra's own service supervisor, and functions that signal the processes named in it.

The supervisor writes this file. `orchestra service` reads it to report the status, and to stop the supervisor
and its child.

Processes are named by an "identity" (see `process_identity`) and not by a pid, since pids are reused.

After an upgrade, `orchestra service` may read the file of a supervisor that still runs the earlier release.
So fields may be added to the file, but an existing field must keep its name, its format and its meaning.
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
# How long to wait for a process to exit after SIGKILL.
_KILL_SECONDS = 10.0
# Indexes into the fields of /proc/PID/stat that follow the command's name.
_THREAD_COUNT_FIELD = 17
_START_TIME_FIELD = 19


class SupervisorState(NamedTuple):
    """The content of a supervisor's state file."""

    # The identities of the supervisor's process and of its child. Each is "" if that process does not run.
    supervisor: str = ""
    child: str = ""
    # Whether the current child has sent READY=1 to the supervisor, which speaks systemd's sd_notify protocol.
    is_ready: bool = False
    # The STATUS text that the child has reported last, such as "serving".
    status: str = ""
    # How often a child of this supervisor has exited, or could not be started.
    exits: int = 0

    def save(self, path: Path) -> None:
        """Replaces the state file atomically. Raises: OSError."""
        temporary = path.with_suffix(".new")
        temporary.write_text(json.dumps(self._asdict()))
        temporary.replace(path)


def load_state(path: Path) -> SupervisorState:
    """Reads a state file. The identities of processes that have exited are replaced by ""."""
    try:
        stored = json.loads(path.read_bytes())
    except (FileNotFoundError, ValueError):
        # A power failure can leave the file empty, because `save` does not sync it to the disk.
        return SupervisorState()
    state = SupervisorState(**{name: stored[name] for name in SupervisorState._fields if name in stored})
    if not is_alive(state.supervisor):
        state = state._replace(supervisor="")
    return state if is_alive(state.child) else state._replace(child="", is_ready=False)


def process_identity(pid: int) -> str:
    """Returns a string that identifies a process even if its pid is reused, or "" if it has exited.

    It has the form PID/START/BOOT: the pid, the start time and the boot id. Source: proc(5).
    """
    try:
        fields = Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].decode().split()
    except (FileNotFoundError, ProcessLookupError):
        return ""
    # The state is a letter: Z for a zombie, X for a dead process.
    process_state = fields[0]
    # A zombie counts as running while it has other threads, because those may still hold its locks and ports.
    if process_state in "ZX" and int(fields[_THREAD_COUNT_FIELD]) <= 1:
        return ""
    boot_id = Path("/proc/sys/kernel/random/boot_id").read_text().strip()
    return f"{pid}/{fields[_START_TIME_FIELD]}/{boot_id}"


def pid_of(identity: str) -> int:
    """Returns the pid in a process's identity, or 0 if the identity is empty."""
    return int(identity.partition("/")[0] or 0)


def is_alive(identity: str) -> bool:
    """Whether the process with this identity runs."""
    return bool(identity) and process_identity(pid_of(identity)) == identity


def send_signals(identity: str, *signals: int) -> None:
    """Sends signals to the process with this identity, unless it has exited."""
    for number in signals:
        if is_alive(identity):
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid_of(identity), number)


def stop_process(identity: str, seconds: float) -> None:
    """Sends SIGTERM to the process with this identity, and SIGKILL if it has not exited after `seconds`.

    Raises: OrchestraError if the process survives both.
    """
    for number, timeout in ((signal.SIGTERM, seconds), (signal.SIGKILL, _KILL_SECONDS)):
        # SIGCONT lets a suspended process handle the signal.
        send_signals(identity, number, signal.SIGCONT)
        if wait_until(lambda: not is_alive(identity), timeout):
            return
    raise OrchestraError(f"process {pid_of(identity)} outlives SIGKILL: it may wait for a disk (see dmesg)")


def wait_until(condition: Callable[[], object], seconds: float) -> bool:
    """Waits at most `seconds` for a condition, and returns whether it holds.

    It polls, because the processes concerned are not children of this one.
    """
    deadline = time.monotonic() + seconds
    while not condition():
        if time.monotonic() >= deadline:
            return False
        time.sleep(_POLL_SECONDS)
    return True
