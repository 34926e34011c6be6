"""One process that the spawner started: a container's main process, or a command in a container."""

from __future__ import annotations

import contextlib
import json
import os
import signal
import time

from orchestra_agent.runtime.spawner import cgroups, process_tags
from orchestra_agent.runtime.spawner.capture import Capture, LogFile
from orchestra_agent.runtime.spawner.state import Serializable

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any, ClassVar, Self

# Bytes that are kept of a probe's or hook's output.
_OUTPUT_MAX = 10 << 10


class Process(Serializable):
    """What the spawner knows about one process that it has started."""

    STATE_FIELDS: ClassVar = {"own_pids": "apart", "pause_pid": "pause", "client_fds": "given"}

    def __init__(
        self, name: str, pod: str, pid: int, tag: int, status_fd: int, request: dict[str, Any]
    ) -> None:
        # POD/CONTAINER/RUN for a container. A command has its container's id and the request's number.
        self.id = name
        self.pod = pod
        self.pid = pid
        self.tag = tag
        # Whether the container has a PID namespace of its own; that one's pause process, 0 once it has ended.
        self.own_pids = False
        self.pause_pid = 0
        # Whether the main process is PID 1 of that namespace, which then has no pause process.
        self.is_pid_1 = False
        self.started_ns = time.time_ns()
        # A pipe that exec closes, or that carries the error; -1 once it is read.
        self.status_fd = status_fd
        # What was read from it, and is not yet a whole message.
        self.status_text = ""
        # The uid, the gid and the other groups, which the process sends through that pipe before exec.
        self.user: list[int] = []
        self.failure: dict[str, Any] | None = None
        self.request: int = request["id"]
        # Commands in the container get the same environment, directory and privileges.
        self.environment: dict[str, str] = request["env"]
        self.directory: str = request.get("cwd") or "/"
        self.security: dict[str, Any] | None = request.get("security")
        self.filter: bytes = request.get("filter", b"")
        self.oom_score: int = request.get("oom_score", 0)
        # For a container. stdin_fd writes to its stdin or terminal, for `attach`; -1 without one.
        self.log: LogFile | None = None
        self.captures: list[Capture] = []
        self.stdin_fd = -1
        # A socket through which the process sends a terminal that it makes itself; -1 once that is read.
        self.terminal_socket = -1
        # For a command: the container's id, and the output that the spawner keeps.
        self.inside = ""
        self.output = bytearray()
        self.output_fd = -1
        # For a command whose streams go to the agent: their other ends, until they are sent.
        self.interactive = False
        self.client_fds: list[int] = []
        # When a command is killed, by the monotonic clock; 0 for never.
        self.deadline = 0.0
        self.timed_out = False
        # Set when the main process is reaped; `ended` when all others are gone and the log is written.
        self.wait_status: int | None = None
        self.exited_ns = 0
        self.ended = False
        # Whether the agent has sent a signal, and which; killed: the whole container was killed.
        self.signalled = False
        self.stop_signal = 0
        # For PID 1: whether a handler has got the stop signal, and whether the spawner has killed the process
        # because the kernel dropped that signal.
        self.has_handled_stop = self.killed_for_stop = False
        self.killed = False
        self.oom_killed = False

    @classmethod
    def empty(cls) -> Self:
        return cls("", "", 0, 0, -1, {"id": 0, "env": {}})

    @property
    def group(self) -> str:
        """The container's control group."""
        return cgroups.group_of(self.inside or self.id)

    def exit_code(self) -> tuple[int, int]:
        """(exit code, signal). The code is 128 + signal for a killed process, as a shell has it."""
        status = self.wait_status or 0
        if os.WIFSIGNALED(status):
            number = self.stop_signal if self.killed_for_stop else os.WTERMSIG(status)
            return 128 + number, number
        return os.WEXITSTATUS(status), 0

    def describe(self) -> dict[str, Any]:
        """The container as the agent gets it."""
        code, number = self.exit_code()
        return {
            "container": self.id,
            "pod": self.pod,
            "pid": self.pid,
            "started_ns": self.started_ns,
            "user": self.user,
            "signalled": self.signalled,
            "ended": self.ended,
            "code": code,
            "signal": number,
            "exited_ns": self.exited_ns,
            "oom_killed": self.oom_killed,
        }

    def kill(self) -> None:
        """Kills the main process and its PID namespace. By pid, for it may not have its group or tag yet."""
        if self.wait_status is None:
            for kill in (os.kill, os.killpg):
                with contextlib.suppress(ProcessLookupError, PermissionError):
                    kill(self.pid, signal.SIGKILL)
        if self.pause_pid:
            # The kernel kills everything else in the namespace first: pid_namespaces(7).
            os.kill(self.pause_pid, signal.SIGKILL)

    def read_failure(self) -> dict[str, Any] | None:
        """Why the program could not be run, None if it runs. Raises: BlockingIOError while that is open."""
        while data := os.read(self.status_fd, 4096):
            self.status_text += data.decode(errors="replace")
            if self.status_text.startswith("user "):
                line, newline, rest = self.status_text.partition("\n")
                if not newline:
                    continue
                self.user = [int(word) for word in line.split()[1:]]
                self.status_text = rest
            if self.status_text:
                try:
                    failure: dict[str, Any] = json.loads(self.status_text)
                except ValueError:
                    return {"stage": "prepare", "errno": 0, "error": self.status_text}
                return failure
        return None

    def capture(self, stdin_fd: int, outputs: list[int]) -> None:
        """Takes the container's streams: a descriptor to write to it or -1, and its stdout and stderr."""
        assert self.log is not None
        self.stdin_fd = stdin_fd
        self.captures = [
            Capture(fd, name, self.log, partial_lines=stdin_fd >= 0)
            for fd, name in zip(outputs, (b"stdout", b"stderr"), strict=False)
        ]

    def attach(self) -> list[int]:
        """A new descriptor to write to the container, if it takes input. Starts to log partial lines."""
        for capture in self.captures:
            capture.write_partial_lines()
        return [os.dup(self.stdin_fd)] if self.stdin_fd >= 0 else []

    def close_stdin(self) -> None:
        """The container reads the end of its stdin, once attached agents have closed theirs too."""
        if self.stdin_fd >= 0:
            os.close(self.stdin_fd)
            self.stdin_fd = -1

    def read_output(self) -> bool:
        """Reads a command's output, and keeps the first 10 KiB. False at its end."""
        while True:
            try:
                chunk = os.read(self.output_fd, 1 << 16)
            except BlockingIOError:
                return True
            if not chunk:
                return False
            room = _OUTPUT_MAX - len(self.output)
            if room > 0:
                self.output += chunk[:room]

    def hang_up(self, grace_ms: int) -> None:
        """Sends SIGHUP to a command whose caller has gone. It is killed after the grace period."""
        if self.wait_status is None and not self.deadline:
            self.deadline = time.monotonic() + grace_ms / 1000
            process_tags.signal_session(self.pid, self.tag, signal.SIGHUP)

    def time_out(self) -> None:
        """Kills a command whose deadline has passed."""
        self.timed_out = True
        self.deadline = 0.0
        self.kill()
        process_tags.signal_session(self.pid, self.tag, signal.SIGKILL)

    def has_children_to_end(self) -> bool:
        """Whether processes remain of a command that was told to end, its main process having ended."""
        if self.timed_out:
            return process_tags.signal_session(self.pid, self.tag, signal.SIGKILL)
        if self.interactive and self.deadline:
            return process_tags.signal_session(self.pid, self.tag, 0)
        return False
