"""Freezes and thaws a node's pods, and observes the daemon's process. All functions block."""

import contextlib
import fcntl
import os
import signal
import time
from collections.abc import Callable
from pathlib import Path
from typing import Final

from orchestra.base.errors import OrchestraError
from orchestra.pb.faults_v1_holders_pb2 import HeldFault
from orchestra_agent.features.chaos import waiter
from orchestra_agent.features.chaos.records import RecordFile
from orchestra_agent.features.volume_copies.copier import pause
from orchestra_agent.runtime.spawner.linux import process_tags
from orchestra_agent.volumes import freezer

# How long a process may take to stop, to die or to come back.
EFFECT_SECONDS: Final = 10.0
_POLL_SECONDS: Final = 0.01
_STOP_SIGNALS: Final = 1 << (signal.SIGTERM - 1) | 1 << (signal.SIGINT - 1)


class NoEffect(OrchestraError):
    """A fault has not taken effect. The message says why."""


def holds_within(seconds: float, condition: Callable[[], object]) -> bool:
    deadline = time.monotonic() + seconds
    while not condition():
        if time.monotonic() > deadline:
            return False
        time.sleep(_POLL_SECONDS)
    return True


def _proc_file(pid: int, name: str) -> bytes:
    """Returns b"" if the process is gone."""
    try:
        return Path(f"/proc/{pid}/{name}").read_bytes()
    except (FileNotFoundError, ProcessLookupError):
        return b""


def _status(pid: int, field: bytes) -> bytes:
    lines = _proc_file(pid, "status").splitlines()
    return next((line.split()[1] for line in lines if line.startswith(field + b":")), b"")


def is_gone(pid: int) -> bool:
    return _status(pid, b"State") in (b"", b"Z", b"X")


def is_frozen(pid: int) -> bool:
    return pause.is_stopped(pid) and not is_gone(pid)


def is_waiter(pid: int) -> bool:
    return os.fsencode(waiter.__file__) in _proc_file(pid, "cmdline").split(b"\0")


def is_asked_to_stop(pid: int) -> bool:
    """Whether SIGTERM or SIGINT waits for a stopped process."""
    return bool(int(_status(pid, b"ShdPnd") or b"0", 16) & _STOP_SIGNALS)


def _node_freezer_file(node_tag: int) -> str:
    """Returns the freezer file of the cgroup of all the node's pods, or "" if it has none or no pods.

    A volume copy freezes the containers' own cgroups. The kernel keeps the two levels apart, so neither thaws
    what the other has frozen.
    """
    for pid in process_tags.leftovers(node_tag):
        if container_file := freezer.freezer_file_of(pid):
            path = Path(container_file)
            return str(path.parents[2] / path.name)
    return ""


def exclude_volume_pauses(held: HeldFault, data_dir: Path, stack: contextlib.ExitStack) -> None:
    """Keeps volume copies from pausing pods until `stack` closes, if both would use SIGSTOP.

    Call it while the agent runs, which a copy needs to finish. Raises: NoEffect.
    """
    if _node_freezer_file(held.node_tag):
        return
    lock = os.open(data_dir / freezer.LOCK_FILE, os.O_RDWR | os.O_CREAT, 0o600)
    stack.callback(os.close, lock)

    def try_lock() -> bool:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            return False
        return True

    if not holds_within(EFFECT_SECONDS, try_lock):
        raise NoEffect("the copy of a volume has paused pods: try again when it is done")


def _signal_netds(node_tag: int, signal_number: int) -> None:
    for pid in process_tags.netds(node_tag):
        process_tags.kill(pid, node_tag, signal_number)


def freeze_pods(held: HeldFault, record: RecordFile) -> None:
    """Freezes the node's pods and its netd, after noting in the record how. Raises: NoEffect, OSError."""
    freezer_file = _node_freezer_file(held.node_tag)
    record.append(HeldFault(freezer_file=freezer_file, signals_pods=not freezer_file))
    _signal_netds(held.node_tag, signal.SIGSTOP)
    if freezer_file:

        def freeze() -> bool:
            # With cgroup v1, a process that was busy stops only at a further attempt.
            freezer.freeze(freezer_file)
            return freezer.is_frozen(freezer_file)

        has_stopped = holds_within(EFFECT_SECONDS, freeze)
    else:
        pids = set(process_tags.leftovers(held.node_tag))
        tags = {tag for pid, tag in process_tags.tagged_processes() if pid in pids}
        # `thaw_pods` needs no list of the stopped processes.
        has_stopped = pause.stop_containers(tags, EFFECT_SECONDS, contextlib.ExitStack())
    if not has_stopped:
        raise NoEffect("some processes of its pods do not stop: they may be waiting for a disk")


def thaw_pods(held: HeldFault) -> None:
    """Resumes the pods that the record says were frozen. Raises: OSError."""
    _signal_netds(held.node_tag, signal.SIGCONT)
    if held.freezer_file and os.path.exists(held.freezer_file):
        freezer.thaw([held.freezer_file])
        if os.path.exists(held.freezer_file) and freezer.is_frozen(held.freezer_file):
            raise OSError(f"{held.freezer_file} stays frozen")
    if held.signals_pods:
        # Children usually have higher pids. A parent that resumed first could see them stopped.
        for pid in sorted(process_tags.leftovers(held.node_tag), reverse=True):
            process_tags.kill(pid, held.node_tag, signal.SIGCONT)
