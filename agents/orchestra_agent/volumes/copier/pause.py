"""Stops all processes of some containers for a moment with SIGSTOP, so that their files do not change.

A separate process stops and continues them. So they continue even if the copier dies, or hangs on the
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
from orchestra_agent.runtime.spawner import process_tags

# The longest pause. It is below the 20 s after which a liveness probe with default settings can have failed
# three times.
PAUSE_S_MAX: Final = 15.0
# How long each attempt waits for all processes to stop. A process cannot stop while it waits for the disk, or
# for a stopped child of vfork(2).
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
    with subprocess.Popen(words, stdin=pipe, stdout=pipe, start_new_session=True) as process:
        assert process.stdout is not None
        if not process.stdout.readline():
            raise OrchestraError("the processes of the volume's pods do not pause")
        yield
    if process.returncode:
        raise OrchestraError(f"the last difference takes longer than the {seconds:g} s that pods may pause")


def _is_still(pid: int) -> bool:
    try:
        threads = [(each / "stat").read_bytes() for each in Path(f"/proc/{pid}/task").iterdir()]
    except (FileNotFoundError, ProcessLookupError):
        return False
    return all(thread.rpartition(b")")[2].split()[0] in b"TtZX" for thread in threads)


def _signal(pid: int, number: int) -> None:
    with contextlib.suppress(ProcessLookupError):
        os.kill(pid, number)


def _stop(marks: set[int], seconds: float, undo: contextlib.ExitStack) -> bool:
    """Stops all processes that have one of these marks, and returns whether that succeeded in time.

    `undo` continues only the processes that were stopped here. One that was stopped before stays so.
    """
    until = time.monotonic() + seconds
    stopped: set[int] = set()
    listed: list[int] | None = None
    while True:
        before, listed = listed, [pid for pid, mark in process_tags.tagged() if mark in marks]
        running = [pid for pid in listed if not _is_still(pid)]
        if not running:
            # The list must be stable, because a process may have forked between being listed and being
            # stopped.
            if listed == before:
                return True
            continue
        if stopped and time.monotonic() > until:
            return False
        for pid in running:
            if pid not in stopped:
                stopped.add(pid)
                undo.callback(_signal, pid, signal.SIGCONT)
            _signal(pid, signal.SIGSTOP)
        listed = None
        time.sleep(0.001)


def _main(lock: str, seconds: str, *pids: str) -> int:
    signal.signal(signal.SIGTERM, signal.SIG_IGN)
    # Pauses take turns, because of two pauses of one pod the first to end would let it continue.
    fcntl.flock(os.open(lock, os.O_RDWR | os.O_CREAT, 0o600), fcntl.LOCK_EX)
    marks = {mark for pid, mark in process_tags.tagged() if str(pid) in pids}
    for patience in _TRIES_S:
        with contextlib.ExitStack() as undo:
            if _stop(marks, patience, undo):
                os.write(1, b"paused\n")
                return 0 if select.select([0], [], [], float(seconds))[0] else 1
        time.sleep(0.02)
    return 1


if __name__ == "__main__":
    sys.exit(_main(*sys.argv[1:]))
