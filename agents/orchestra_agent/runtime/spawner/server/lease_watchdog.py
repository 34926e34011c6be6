"""A child of the spawner that kills the containers of an expired lease if the spawner has not.

The spawner writes logs, so a hung disk blocks it, and perhaps the agent too. The leader would then replace a
pod that still writes to its network volume. The watchdog touches no disk. It exists only while a lease can
expire, and reads the current deadlines from a pipe, as lines of JSON.
"""

import contextlib
import json
import os
import select
import signal
import sys

from orchestra_agent.runtime.spawner.linux import process_tags, syscalls
from orchestra_agent.runtime.spawner.linux.descriptors import close_all, open_descriptors
from orchestra_agent.runtime.spawner.server.lease import remaining_s

# The spawner's head start, and the interval of checks. Together they stay below the leader's margin of 2 s.
_DELAY_S = 0.5
_CHECK_S = 1.0


class LeaseWatchdog:
    """The spawner's end of the pipe."""

    def __init__(self) -> None:
        # Both are -1 while no watchdog runs.
        self._pipe = -1
        self._pidfd = -1
        self._sent: list[tuple[int, int]] = []

    def update(self, deadlines: list[tuple[int, int]]) -> None:
        """Replaces the containers' tags, each with its time by CLOCK_BOOTTIME. It never blocks."""
        if deadlines == self._sent:
            return
        if not deadlines or not self._send(deadlines):
            self.end()
            if deadlines:
                self._start(deadlines)
        self._sent = deadlines

    def end(self) -> None:
        """Kills the watchdog. The next `update` starts another."""
        if self._pipe >= 0:
            with contextlib.suppress(ProcessLookupError):
                syscalls.pidfd_send_signal(self._pidfd, signal.SIGKILL)
            close_all([self._pipe, self._pidfd])
        self._pipe = self._pidfd = -1
        self._sent = []

    def _send(self, deadlines: list[tuple[int, int]]) -> bool:
        """Returns False if there is no watchdog, or it has died or stopped reading."""
        line = json.dumps(deadlines).encode() + b"\n"
        try:
            return self._pipe >= 0 and os.write(self._pipe, line) == len(line)
        except (BrokenPipeError, BlockingIOError):
            return False

    def _start(self, deadlines: list[tuple[int, int]]) -> None:
        unused: list[int] = []
        try:
            unused += os.pipe2(os.O_CLOEXEC | os.O_NONBLOCK)
            pid = os.fork()
            if pid == 0:
                try:
                    _watch(unused[0], deadlines)
                finally:
                    os._exit(0)
            self._pidfd = syscalls.pidfd_open(pid)
            self._pipe = unused.pop()
        except OSError as error:
            # The next renewal tries again.
            print(f"cannot start the lease's watchdog: {error}", file=sys.stderr, flush=True)
        close_all(unused)


def _watch(pipe: int, deadlines: list[tuple[int, int]]) -> None:
    signal.set_wakeup_fd(-1)
    signal.signal(signal.SIGTERM, signal.SIG_DFL)
    close_all([fd for fd in open_descriptors() if fd != pipe])
    poller = select.poll()
    poller.register(pipe, select.POLLIN)
    # A dry run loads the code that a hung disk could not supply later.
    syscalls.lock_used_pages()
    _signal_container(deadlines[0][0], 0)
    unfinished = b""
    while True:
        if poller.poll(_CHECK_S * 1000):
            if not (data := os.read(pipe, 1 << 16)):
                return
            *lines, unfinished = (unfinished + data).split(b"\n")
            if lines:
                deadlines = json.loads(lines[-1])
            continue
        for tag, until_ns in deadlines:
            if remaining_s(until_ns) < -_DELAY_S:
                _signal_container(tag, signal.SIGKILL)


def _signal_container(tag: int, signal_number: int) -> None:
    for pid in process_tags.members(tag):
        process_tags.kill(pid, tag, signal_number)
