"""Pauses the containers that use a volume for a moment, so that a copy of the volume is consistent.

It uses the cgroup freezer, through each container's *freezer file*: `freezer.state` in cgroup v1, or
`cgroup.freeze` in v2. If that file is missing or not writable, the container gets SIGSTOP instead, which its
programs can notice. Its processes are then found by the container's tag.

`paused` runs this module as a separate helper process. So the containers are resumed even if the copier dies
or hangs on the network. The helper prints a line once all containers are paused, and resumes them when its
standard input is closed (exit code 0) or its time is up (exit code 1).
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

# How long each attempt waits for all processes to stop. A process cannot stop while it waits for the disk.
# After a failed attempt, the others are resumed briefly, so that they do not stay paused all that time.
_ATTEMPT_TIMEOUTS_S: Final = (0.1, 0.1, 0.5, 2.0, 5.0)


class PauseFailed(OrchestraError):
    """The containers ran during a part of the pause, or all of it."""


@contextlib.contextmanager
def paused(pids: Sequence[int], lock: Path, seconds: float) -> Iterator[None]:
    """Keeps containers stopped during a `with` block, but for no longer than `seconds`.

    `pids` has one process of each container. `lock` is the file that lets one pause at a time run on a node.
    The block always runs to its end. Raises: PauseFailed after it.
    """
    if not pids or not seconds:
        yield
        if pids:
            raise _too_short()
        return
    command = [sys.executable, "-P", "-m", __name__, str(lock), str(seconds), *map(str, pids)]
    pipe = subprocess.PIPE
    try:
        with subprocess.Popen(command, stdin=pipe, stdout=pipe, start_new_session=True) as process:
            assert process.stdout is not None
            has_paused = bool(process.stdout.readline())
            yield
    finally:
        # If the helper was killed, it has left containers frozen. The lock file lists them.
        freezer.thaw_abandoned(lock)
    if not has_paused:
        raise PauseFailed("the processes of the volume's pods do not pause")
    if process.returncode == 1:
        raise _too_short()
    if process.returncode:
        raise PauseFailed("a pod was resumed during the pause, for example to terminate")


def _too_short() -> PauseFailed:
    # The helper process starts faster without this import.
    from orchestra.objects.volumes.pauses import PAUSE_TOO_SHORT

    return PauseFailed(PAUSE_TOO_SHORT)


def is_stopped(pid: int) -> bool:
    """Returns whether all threads of a process are stopped or dead. False if the process is gone."""
    try:
        threads = [(each / "stat").read_bytes() for each in Path(f"/proc/{pid}/task").iterdir()]
    except (FileNotFoundError, ProcessLookupError):
        return False
    # The state follows the command's name in parentheses: stopped (T), traced (t), zombie (Z) or dead (X).
    return all(thread.rpartition(b")")[2].split()[0] in b"TtZX" for thread in threads)


def _parent(pid: int) -> int:
    try:
        return int(Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()[1])
    except (FileNotFoundError, ProcessLookupError):
        return 0


def _signal(pid: int, number: int) -> None:
    with contextlib.suppress(ProcessLookupError):
        os.kill(pid, number)


def stop_containers(tags: set[int], seconds: float, undo: contextlib.ExitStack) -> bool:
    """Stops all processes with one of these tags by SIGSTOP, and returns whether that succeeded in time.

    Closing `undo` resumes them, except those that were stopped before this call. A parent is stopped before
    its children and resumed after them, so that wait(2) never reports their stop to it.
    """
    deadline = time.monotonic() + seconds
    stopped: set[int] = set()
    listed: list[int] | None = None
    while True:
        previous = listed
        listed = [pid for pid, tag in process_tags.tagged_processes() if tag in tags]
        running = [pid for pid in listed if not is_stopped(pid)]
        if not running:
            # The list must be stable, because a process may have forked after it was listed.
            if listed == previous:
                return True
            continue
        # The deadline applies only after at least one process has been sent SIGSTOP.
        if stopped and time.monotonic() > deadline:
            return False
        for pid in [pid for pid in running if _parent(pid) not in running]:
            if pid not in stopped:
                stopped.add(pid)
                undo.callback(_signal, pid, signal.SIGCONT)
            _signal(pid, signal.SIGSTOP)
        listed = None
        time.sleep(0.001)


def _freeze(freezer_files: Sequence[str], seconds: float, undo: contextlib.ExitStack) -> bool:
    """Freezes containers, and returns whether that succeeded in time."""
    deadline = time.monotonic() + seconds
    undo.callback(freezer.thaw, freezer_files)
    while thawed := [freezer_file for freezer_file in freezer_files if not freezer.is_frozen(freezer_file)]:
        if time.monotonic() > deadline:
            return False
        for freezer_file in thawed:
            freezer.freeze(freezer_file)
        time.sleep(0.001)
    return True


def _main(lock: str, seconds: str, *pids: str) -> int:
    """The helper process. Returns its exit code."""
    # Terminating the helper would leave the containers paused.
    signal.signal(signal.SIGTERM, signal.SIG_IGN)
    # Only one pause runs at a time. If two paused the same container, the first to end would resume it early.
    lock_fd = os.open(lock, os.O_RDWR | os.O_CREAT | os.O_APPEND, 0o600)
    fcntl.flock(lock_fd, fcntl.LOCK_EX)
    # The lock file lists the containers that a killed helper may have left frozen.
    freezer.thaw(Path(lock).read_text().splitlines())
    freezer_file_by_pid = {int(pid): freezer.freezer_file_of(int(pid)) for pid in pids}
    all_freezer_files = list(filter(None, freezer_file_by_pid.values()))
    # A container that a user has paused stays so.
    freezer_files = [each for each in all_freezer_files if not freezer.is_frozen(each)]
    # The tags of the containers that have no writable freezer file, for which `freezer_file_of` returns "".
    tags = {tag for pid, tag in process_tags.tagged_processes() if freezer_file_by_pid.get(pid) == ""}
    # Errors are ignored, because it must be possible to copy a volume off a full disk.
    with contextlib.suppress(OSError):
        os.write(lock_fd, "".join(f"{freezer_file}\n" for freezer_file in freezer_files).encode())
    try:
        for timeout_s in _ATTEMPT_TIMEOUTS_S:
            with contextlib.ExitStack() as undo:
                if _freeze(freezer_files, timeout_s, undo) and (
                    not tags or stop_containers(tags, timeout_s, undo)
                ):
                    os.write(1, b"paused\n")
                    if not select.select([0], [], [], float(seconds))[0]:
                        return 1
                    return 0 if all(map(freezer.is_frozen, all_freezer_files)) else 2
            time.sleep(0.02)
        return 1
    finally:
        os.ftruncate(lock_fd, 0)


if __name__ == "__main__":
    sys.exit(_main(*sys.argv[1:]))
