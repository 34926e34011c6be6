"""The spawner's record of a process that it has forked: a container's main process, or a command.

An interactive command (`kubectl exec`) has streams that go to the agent. For any other command (a probe or a
hook), the spawner collects the output.
"""

from __future__ import annotations

import contextlib
import json
import os
import signal
import time

from orchestra_agent.runtime.spawner import defaults
from orchestra_agent.runtime.spawner.containers.log_capture import Capture, RotatingLogFile
from orchestra_agent.runtime.spawner.control_groups import cgroups
from orchestra_agent.runtime.spawner.linux import process_tags
from orchestra_agent.runtime.spawner.state import Serializable

# This replaces `typing.TYPE_CHECKING`, because importing `typing` would cost the spawner memory.
TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import ClassVar, Self

    from orchestra_agent.runtime.spawner.config import ProcessConfig
    from orchestra_agent.runtime.spawner.protocol.replies import ContainerRecord, ErrorDetails

# Bytes that are kept of a probe's or hook's output.
_OUTPUT_MAX = 10 << 10


class SpawnedProcess(Serializable):
    """One process that the spawner has forked."""

    # A process goes through these states:
    #
    #     starting   `status_fd` is open, because the outcome of execve(2) is not known yet
    #     running    `status_fd` is -1; `failure` is None if the program has really started
    #     ending     `wait_status` is set, because it is reaped; other processes of its container may remain
    #     ended      `ended` is set, because those are gone too and the log is complete (only for a container)

    # The serialized names must never change.
    STATE_NAME = "Process"
    STATE_FIELDS: ClassVar = {
        "has_pid_namespace": "apart", "pause_pid": "pause", "client_fds": "given", "request_id": "request",
        "parent_container": "inside", "seccomp_filter": "filter", "working_directory": "directory",
    }  # fmt: skip

    def __init__(
        self, name: str, pod: str, pid: int, tag: int, status_fd: int, config: ProcessConfig
    ) -> None:
        # For a container, POD/CONTAINER/RUN. For a command, its container's id, "#" and the request's id.
        self.id = name
        # The pod's uid.
        self.pod = pod
        self.pid = pid
        # Identifies the container's processes even without cgroups.
        self.tag = tag
        # Whether the container has a PID namespace of its own.
        self.has_pid_namespace = False
        # The pid of the pause process that is PID 1 of that namespace; 0 if there is none or it is reaped.
        self.pause_pid = 0
        # Whether the main process is PID 1 of that namespace itself.
        self.is_pid_1 = False
        self.started_ns = time.time_ns()
        # A pipe from the process. A successful execve closes it, and after a failed one the process writes
        # the error to it. It is -1 once it has been read.
        self.status_fd = status_fd
        # Text from that pipe that is not yet a whole message.
        self.status_text = ""
        # The uid, the gid and the other groups, which the process sends through that pipe before execve.
        self.user: list[int] = []
        # Why the program could not be run, or None.
        self.failure: ErrorDetails | None = None
        # The id of the agent's request, for the reply.
        self.request_id = config["id"]
        # These settings are kept for the commands that are later executed in the container. `security` is a
        # dict with the user and the privileges. It lacks the keys that are newer than the container.
        self.environment = config["env"]
        self.working_directory = config["cwd"] or "/"
        self.security = config["security"]
        self.seccomp_filter = config["seccomp_filter"]
        self.oom_score = config["oom_score"]
        self.view = config["view"]
        # For a container: its log file, and the readers of its stdout and stderr.
        self.log: RotatingLogFile | None = None
        self.captures: list[Capture] = []
        # Until when the container awaits its first client, by the monotonic clock; 0 if it does not.
        self.held_until = time.monotonic() + config["hold_s"] if config["hold_s"] else 0.0
        # Writes to the container's stdin or terminal, for `attach`; -1 if it has neither.
        self.stdin_fd = -1
        # If the process creates its terminal itself, in the container's /dev/pts, it sends the terminal's
        # descriptor through this socket. It is -1 otherwise, and once the descriptor has been received.
        self.terminal_socket = -1
        # For a command, the id of its container. It is "" for a container's main process.
        self.parent_container = ""
        # For a command that is not interactive: its output so far, and the pipe that it comes from.
        self.output = bytearray()
        self.output_fd = -1
        self.interactive = False
        # Whether an interactive command has no streams, and so does not depend on the agent.
        self.detached = False
        # For an interactive command: the descriptors for its input and output that the reply will pass to the
        # agent. The list is emptied then.
        self.client_fds: list[int] = []
        # When to kill a command that still runs, in seconds on the monotonic clock; 0 for never.
        self.deadline = 0.0
        # Whether the command was killed at its deadline.
        self.timed_out = False
        # The status from waitpid(2), or None until the process is reaped.
        self.wait_status: int | None = None
        # The Unix time of the exit, in nanoseconds like `started_ns`; 0 until then.
        self.exited_ns = 0
        self.ended = False
        # Whether the spawner has sent the container its stop signal, and that signal's number.
        self.signalled = False
        self.stop_signal = 0
        # If `is_pid_1`: whether the spawner has killed the process because the kernel discarded the stop
        # signal. The kernel does that if a PID 1 has no handler for the signal.
        self.killed_for_stop = False
        # Whether the spawner has killed the whole container, for any reason.
        self.killed = False
        self.oom_killed = False

    @classmethod
    def empty(cls) -> Self:
        return cls(name="", pod="", pid=0, tag=0, status_fd=-1, config={**defaults.blank_config(), "id": 0})

    @property
    def group(self) -> str:
        """The name of the container's cgroup."""
        return cgroups.group_of(self.parent_container or self.id)

    def exit_code(self) -> tuple[int, int]:
        """Returns (exit code, signal or 0). The code of a killed process is 128 + signal, as in a shell."""
        status = self.wait_status or 0
        if os.WIFSIGNALED(status):
            number = self.stop_signal if self.killed_for_stop else os.WTERMSIG(status)
            return 128 + number, number
        return os.WEXITSTATUS(status), 0

    def describe(self) -> ContainerRecord:
        """Returns the container's state for the agent."""
        code, number = self.exit_code()
        security = defaults.completed_security(self.security)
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
            "has_view": self.view is not None,
            "of_image": bool(security and security["of_image"]),
        }

    def kill(self) -> None:
        """Kills the process and its PID namespace.

        It uses pids, because a process that was just forked may not have its cgroup and its tag yet.
        """
        if self.wait_status is None:
            for kill in (os.kill, os.killpg):
                with contextlib.suppress(ProcessLookupError, PermissionError):
                    kill(self.pid, signal.SIGKILL)
        if self.pause_pid:
            # The kernel kills everything else in the namespace first: pid_namespaces(7).
            os.kill(self.pause_pid, signal.SIGKILL)

    def read_failure(self) -> ErrorDetails | None:
        """Reads the status pipe. Returns why the program could not be run, or None if it runs.

        Raises: BlockingIOError while the outcome is not known yet.
        """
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
                    failure: ErrorDetails = json.loads(self.status_text)
                except ValueError:
                    return {"stage": "prepare", "errno": 0, "error": self.status_text}
                return failure
        return None

    def capture(self, stdin_fd: int, outputs: list[int]) -> None:
        """Takes over the container's stdin (or -1), and its stdout and stderr or its terminal."""
        assert self.log is not None
        self.stdin_fd = stdin_fd
        # With a stdin, unfinished lines are logged at once, because they may be prompts.
        self.captures = [
            Capture(fd, name, self.log, partial_lines=stdin_fd >= 0)
            for fd, name in zip(outputs, (b"stdout", b"stderr"), strict=False)
        ]

    def attach(self) -> list[int]:
        """Returns a new descriptor of the container's stdin, if it has one."""
        return [os.dup(self.stdin_fd)] if self.stdin_fd >= 0 else []

    def close_stdin(self) -> None:
        """Closes stdin. The container reads end of file once the descriptors from `attach` are closed too."""
        if self.stdin_fd >= 0:
            os.close(self.stdin_fd)
            self.stdin_fd = -1

    def read_output(self) -> bool:
        """Reads a command's output, and keeps the first 10 KiB. Returns False at end of file."""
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
            if len(chunk) >= room:
                # Return to the event loop, because the command may write as fast as this reads.
                return True

    def hang_up(self, grace_ms: int) -> None:
        """Sends SIGHUP to a command whose client has disconnected. It is killed after the grace period."""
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
        """Whether a command that timed out or got SIGHUP has left processes behind after its own exit.

        After a timeout, it also kills them.
        """
        # Signal 0 only tests whether the command's session (see setsid(2)) has any processes.
        if self.timed_out:
            return process_tags.signal_session(self.pid, self.tag, signal.SIGKILL)
        if self.interactive and self.deadline:
            return process_tags.signal_session(self.pid, self.tag, signal_number=0)
        return False
