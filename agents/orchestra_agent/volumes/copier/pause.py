"""Pauses all processes of some containers for a moment, so that their files do not change.

The freezer does that. Only a container without one gets SIGSTOP, which a program can notice.

A separate process pauses them and lets them go on. So they go on even if the copier dies, or hangs on the
network.
"""

import contextlib
import fcntl
import os
import select
import signal
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final

from orchestra.base.errors import OrchestraError
from orchestra_agent.runtime.spawner.linux import process_tags
from orchestra_agent.volumes import freezer

# The longest pause.
PAUSE_S_MAX: Final = 15.0
# How long each attempt waits for all processes to stop. A process cannot stop while it waits for the disk.
_TRIES_S: Final = (0.1, 0.1, 0.5, 2.0, 5.0)


@contextlib.contextmanager
def paused(pids: Sequence[int], lock: Path, seconds: float = PAUSE_S_MAX) -> Iterator[None]:
    """Keeps containers stopped during a `with` block, but for no longer than `seconds`.

    `pids` has one process of each container. `lock` is the node's lock file, by which pauses take turns.
    Raises: OrchestraError if the containers were not stopped all the time.
    """
    if not pids:
        yield
        return
    words = [sys.executable, "-P", "-m", __name__, str(lock), str(seconds), *map(str, pids)]
    pipe = subprocess.PIPE
    try:
        with subprocess.Popen(words, stdin=pipe, stdout=pipe, start_new_session=True) as process:
            assert process.stdout is not None
            if not process.stdout.readline():
                raise OrchestraError("the processes of the volume's pods do not pause")
            yield
    finally:
        freezer.thaw_abandoned(lock)
    if process.returncode:
        raise OrchestraError(f"the last difference takes longer than the {seconds:g} s that pods may pause")


def _is_still(pid: int) -> bool:
    try:
        threads = [(each / "stat").read_bytes() for each in Path(f"/proc/{pid}/task").iterdir()]
    except (FileNotFoundError, ProcessLookupError):
        return False
    return all(thread.rpartition(b")")[2].split()[0] in b"TtZX" for thread in threads)


def _parent(pid: int) -> int:
    try:
        return int(Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()[1])
    except (FileNotFoundError, ProcessLookupError):
        return 0


def _signal(pid: int, number: int) -> None:
    with contextlib.suppress(ProcessLookupError):
        os.kill(pid, number)


def _stop(marks: set[int], seconds: float, undo: contextlib.ExitStack) -> bool:
    """Stops all processes that have one of these marks, and returns whether that succeeded in time.

    `undo` continues only the processes that were stopped here. One that was stopped before stays so.
    A parent stops before its children and goes on after them, so that wait(2) never tells it of their stop.
    """
    until = time.monotonic() + seconds
    stopped: set[int] = set()
    listed: list[int] | None = None
    while True:
        before, listed = listed, [pid for pid, mark in process_tags.tagged_processes() if mark in marks]
        running = [pid for pid in listed if not _is_still(pid)]
        if not running:
            # The list must be stable, because a process may have forked between being listed and being
            # stopped.
            if listed == before:
                return True
            continue
        if stopped and time.monotonic() > until:
            return False
        for pid in [pid for pid in running if _parent(pid) not in running]:
            if pid not in stopped:
                stopped.add(pid)
                undo.callback(_signal, pid, signal.SIGCONT)
            _signal(pid, signal.SIGSTOP)
        listed = None
        time.sleep(0.001)


def _freeze(switches: Sequence[str], seconds: float, undo: contextlib.ExitStack) -> bool:
    """Freezes containers, and returns whether that succeeded in time."""
    until = time.monotonic() + seconds
    undo.callback(freezer.thaw, switches)
    while thawed := [switch for switch in switches if not freezer.is_frozen(switch)]:
        if time.monotonic() > until:
            return False
        for switch in thawed:
            freezer.freeze(switch)
        time.sleep(0.001)
    return True


def _main(lock: str, seconds: str, *pids: str) -> int:
    signal.signal(signal.SIGTERM, signal.SIG_IGN)
    # Pauses take turns, because of two pauses of one pod the first to end would let it continue.
    note = os.open(lock, os.O_RDWR | os.O_CREAT | os.O_APPEND, 0o600)
    fcntl.flock(note, fcntl.LOCK_EX)
    freezer.thaw(Path(lock).read_text().splitlines())
    switch_of = {int(pid): freezer.switch_of(int(pid)) for pid in pids}
    switches = list(filter(None, switch_of.values()))
    marks = {mark for pid, mark in process_tags.tagged_processes() if switch_of.get(pid) == ""}
    # A volume on a full disk must be copied too.
    with contextlib.suppress(OSError):
        os.write(note, "".join(f"{switch}\n" for switch in switches).encode())
    try:
        for patience in _TRIES_S:
            with contextlib.ExitStack() as undo:
                if _freeze(switches, patience, undo) and (not marks or _stop(marks, patience, undo)):
                    os.write(1, b"paused\n")
                    return 0 if select.select([0], [], [], float(seconds))[0] else 1
            time.sleep(0.02)
        return 1
    finally:
        os.ftruncate(note, 0)


if __name__ == "__main__":
    sys.exit(_main(*sys.argv[1:]))
