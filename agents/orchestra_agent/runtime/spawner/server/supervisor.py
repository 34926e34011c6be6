"""Watches every process that the spawner has forked until it has ended: its output, its exit, its children.

If a container has its own PID namespace, PID 1 is either the main process or a pause process.
"""

from __future__ import annotations

import contextlib
import errno
import os
import signal
import sys
import time
from collections.abc import Callable, Iterator

from orchestra_agent.runtime.spawner.containers import stdio
from orchestra_agent.runtime.spawner.containers.forker import Forker
from orchestra_agent.runtime.spawner.containers.process import SpawnedProcess
from orchestra_agent.runtime.spawner.linux import process_tags
from orchestra_agent.runtime.spawner.linux.descriptors import close_all
from orchestra_agent.runtime.spawner.server import memory_limits, stop_signals
from orchestra_agent.runtime.spawner.server.connection import AgentLink
from orchestra_agent.runtime.spawner.server.container_outputs import ContainerOutputs
from orchestra_agent.runtime.spawner.server.poller import Poller
from orchestra_agent.runtime.spawner.state import StatePart

# This replaces `typing.TYPE_CHECKING`, because importing `typing` would cost the spawner memory.
TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import ClassVar

    from orchestra_agent.runtime.spawner.protocol import replies

# How often to check whether a killed container's processes are gone. The interval doubles up to the maximum.
RECHECK_S = 0.005
_RECHECK_MAX_S = 0.5
# How long a command may take to end after its client has disconnected.
_HANG_UP_MS = 2000
# Programs that only wait, and so need no grace period. A script often ends with one.
_IDLE_PROGRAMS = ("sleep", "tail")


class ProcessSupervisor(StatePart):
    """Supervises containers and the commands in them, and reports their starts and exits to the agent.

    A container has ended when its main process is reaped, every other process is gone and its output is
    written.
    """

    TRANSIENT = ("_agent", "_memory", "_on_end", "_on_start", "_poller", "outputs")
    STATE_FIELDS: ClassVar = {"processes": "_processes", "is_stopping": "_stopping"}

    def __init__(
        self,
        poller: Poller,
        agent: AgentLink,
        forker: Forker,
        on_start: Callable[[], None],
        on_end: Callable[[str], None],
    ) -> None:
        self._poller = poller
        self._agent = agent
        self._forker = forker
        self.outputs = ContainerOutputs(poller)
        # Called when a container with its own PID namespace has started, so that the spawner soon forks a
        # process in advance for the next container.
        self._on_start = on_start
        # Called with the pod's uid when a container has ended.
        self._on_end = on_end
        # By id. An ended container stays until the agent has recorded its exit, or has torn down its pod.
        self.processes: dict[str, SpawnedProcess] = {}
        # By the pid of each main process, command and pause process that is not reaped yet.
        self._by_pid: dict[int, SpawnedProcess] = {}
        # The ids of the processes that are reaped but have not ended.
        self._ending: set[str] = set()
        # When `check_ending` next does its work, by the monotonic clock, and the interval after that.
        self._check_at = 0.0
        self._recheck_s = RECHECK_S
        # When the grace period of each signalled PID 1 ends, by the monotonic clock. The key is the id.
        self._grace_ends: dict[str, float] = {}
        # Whether everything is being killed, so that the spawner can exit.
        self.is_stopping = False
        # Memory limits in bytes that this class enforces, because the node has no cgroup memory controller.
        # The key is a pod's uid or a container's `group`.
        self._memory_limits: dict[str, int] = {}
        # By pod uid, the mount points of the pod's file systems in memory, which count towards its limit.
        self.memory_volumes: dict[str, list[str]] = {}
        self._memory = memory_limits.MemoryWatch()

    @property
    def all_ended(self) -> bool:
        """Whether no container or command runs."""
        return all(process.ended for process in self.processes.values())

    def add(self, process: SpawnedProcess) -> None:
        """Watches a new process."""
        self.processes[process.id] = process
        self._by_pid[process.pid] = process
        if process.pause_pid:
            self._by_pid[process.pause_pid] = process
        self._watch(process)

    def resume(self) -> None:
        """Watches the processes that were started before an upgrade of the spawner."""
        for process in self.processes.values():
            self._watch(process)
        self.guard_containers()

    def guard_containers(self) -> None:
        """Starts the guard process if a running container's main process is PID 1."""
        if any(process.is_pid_1 and not process.ended for process in self.processes.values()):
            try:
                self._forker.start_guard()
            except OSError as error:
                # An exception would end the spawner, and with it every container.
                print(f"cannot start the guard: {error}", file=sys.stderr, flush=True)

    def _watch(self, process: SpawnedProcess) -> None:
        if process.status_fd >= 0:
            self._poller.watch(process.status_fd, lambda: self._read_status(process))
        if process.output_fd >= 0:
            self._poller.watch(process.output_fd, lambda: self._read_output(process))
        self.outputs.watch(process)

    def _read_status(self, process: SpawnedProcess) -> None:
        """Replies to the agent once the program runs, or could not be run.

        `status_fd` is a pipe from the process. A successful exec closes it, and a failure is written to it.
        """
        try:
            process.failure = process.read_failure()
        except BlockingIOError:
            return
        self._poller.forget(process.status_fd)
        os.close(process.status_fd)
        process.status_fd = -1
        if process.terminal_socket >= 0:
            # The process has created its own terminal, and sent the descriptor through this socket.
            stdin_fd, output_fds = stdio.receive_terminal(process.terminal_socket)
            process.capture(stdin_fd, output_fds)
            process.terminal_socket = -1
            self._watch(process)
        client_fds, process.client_fds = process.client_fds, []
        if process.failure is not None:
            self.release(process)
            error: replies.ProcessErrorReply = {
                "ok": False, "container": "" if process.parent_container else process.id, "pod": process.pod,
                "started_ns": process.started_ns, "stage": process.failure["stage"],
                "errno": process.failure["errno"], "error": process.failure["error"],
            }  # fmt: skip
            self._agent.send_reply(process.request_id, error)
            close_all(client_fds)
        elif process.interactive:
            running: replies.ExecuteStreamingReply = {"ok": True, "command": process.id, "given": client_fds}
            self._agent.send_reply(process.request_id, running)
        elif not process.parent_container:
            started: replies.StartReply = {
                "ok": True, "pid": process.pid, "started_ns": process.started_ns, "user": process.user,
            }  # fmt: skip
            self._agent.send_reply(process.request_id, started)
            if process.has_pid_namespace:
                self._on_start()

    def _read_output(self, process: SpawnedProcess) -> None:
        if not process.read_output():
            self._poller.forget(process.output_fd)

    def release(self, process: SpawnedProcess) -> None:
        """Ends a container's wait for its first client. If it has exited meanwhile, it now ends."""
        if process.held_until:
            process.held_until = 0.0
            self.outputs.watch(process)
            self._check_at = 0.0
            self._recheck_s = RECHECK_S

    # -- stopping and exits ----------------------------------------------------------------------

    def stop(self, process: SpawnedProcess, number: int, grace_s: float) -> None:
        """Sends a container's main process its stop signal. The agent kills it after `grace_s`."""
        if not process.parent_container:
            # A pause for a volume's copy may outlast the grace period.
            self._forker.cgroups.thaw(process.group)
        if process.is_pid_1:
            self._grace_ends[process.id] = time.monotonic() + grace_s
            self._check_at = 0.0
            self._recheck_s = RECHECK_S
        os.kill(process.pid, number)
        process.signalled = True
        process.stop_signal = number

    def _kill_idle_containers(self) -> None:
        """Kills each container that has dropped its stop signal, once it has no use for its grace period."""
        for process_id, ends in list(self._grace_ends.items()):
            process = self.processes.get(process_id)
            if process is None or process.killed or process.wait_status is not None:
                del self._grace_ends[process_id]
            elif self._is_idle(process, ends - time.monotonic()):
                # The exit code then names the stop signal instead of SIGKILL.
                process.killed_for_stop = True
                self.kill(process)

    def _is_idle(self, process: SpawnedProcess, grace_s: float) -> bool:
        return stop_signals.is_idle(process.pid, process.stop_signal, lambda: self._members(process), grace_s)

    def reap(self, wake_fd: int) -> None:
        """Reaps every child that has exited. `wake_fd` is the pipe of signal.set_wakeup_fd."""
        with contextlib.suppress(BlockingIOError):
            while len(os.read(wake_fd, 4096)) == 4096:
                pass
        while True:
            try:
                pid, status = os.waitpid(-1, os.WNOHANG)
            except ChildProcessError:
                return
            if pid == 0:
                return
            self._check_at = 0.0
            self._recheck_s = RECHECK_S
            if os.WIFSTOPPED(status):
                stop_signals.stop_tracing(pid, status)
                continue
            # The child may be one of the forker's own helper processes, such as the guard.
            self._forker.reaped(pid)
            process = self._by_pid.pop(pid, None)
            if process is not None and process.pause_pid == pid:
                # PID 1 of a namespace ends last, after everything else in it.
                process.pause_pid = 0
            elif process is not None:
                process.wait_status = status
                process.exited_ns = time.time_ns()
                self._ending.add(process.id)

    def timeouts(self) -> list[float]:
        """Returns the seconds until each time at which `check_ending` or `check_deadlines` has work."""
        now = time.monotonic()
        timeouts = [process.deadline - now for process in self.processes.values() if process.deadline]
        timeouts += [process.held_until - now for process in self.processes.values() if process.held_until]
        timeouts += self._memory.timeouts(self._memory_limits)
        timeouts += self.outputs.timeouts()
        if self._ending or self._grace_ends:
            timeouts.append(self._check_at - now)
        elif self.is_stopping:
            timeouts.append(RECHECK_S)
        return timeouts

    def check_deadlines(self) -> None:
        """Kills commands that have run for too long, and containers that use too much memory."""
        for process in self._memory.over_limit(
            self._memory_limits, self.memory_volumes, self._limited_containers
        ):
            process.oom_killed = True
            self.kill(process)
        now = time.monotonic()
        for process in list(self.processes.values()):
            if process.deadline and process.deadline <= now and not process.timed_out:
                process.time_out()
            if process.held_until <= now:
                self.release(process)
        self.outputs.drop_surplus()

    def check_ending(self) -> None:
        """Finishes containers and commands whose processes are all gone, and kills what is left of others."""
        if not (self._ending or self._grace_ends) or self._check_at > time.monotonic():
            return
        # Back off, because each check reads all of /proc, and a process stuck on a broken disk may never end.
        self._check_at = time.monotonic() + self._recheck_s
        self._recheck_s = min(self._recheck_s * 2, _RECHECK_MAX_S)
        self._kill_idle_containers()
        for process_id in list(self._ending):
            process = self.processes.get(process_id)
            if process is None:
                self._ending.discard(process_id)
                continue
            if process.status_fd >= 0:
                self._read_status(process)
            if process.parent_container:
                # If the command has timed out or lost its client, wait for the rest of its Unix session too.
                if not process.has_children_to_end():
                    self._finish_command(process)
                continue
            if self._is_in_grace_period(process):
                continue
            if process.has_pid_namespace:
                if process.pause_pid:
                    process.kill()
                    continue
            elif members := self._members(process):
                for pid in members:
                    process_tags.kill(pid, process.tag)
                continue
            if not process.held_until:
                self._finish_container(process)

    def pids_of(self, pod: str) -> Iterator[int]:
        """Yields the processes of a pod's containers."""
        for process in self.processes.values():
            if process.pod == pod and not process.ended and not process.parent_container:
                yield from self._members(process)

    def _members(self, process: SpawnedProcess) -> list[int]:
        """Returns a container's pids: those in its cgroup, or else those that `process_tags` finds."""
        return self._forker.cgroups.processes(process.group) or process_tags.members(process.tag)

    def _is_in_grace_period(self, process: SpawnedProcess) -> bool:
        """Whether a container's other processes may keep running after its main process has exited.

        If the stop signal has killed the main process, they get the rest of the grace period. For example, a
        shell script has started a server. With other container runtimes the shell is PID 1 and so survives
        SIGTERM, and the server runs on. If a pause process is PID 1 instead, the shell dies at once. The
        server should get the same time in both cases.
        """
        status = process.wait_status
        if process.killed or process.stop_signal in (0, signal.SIGKILL) or status is None:
            return False
        if not os.WIFSIGNALED(status) or os.WTERMSIG(status) != process.stop_signal:
            return False
        return self._has_other_active_processes(process)

    def _has_other_active_processes(self, process: SpawnedProcess) -> bool:
        """Whether a container has a process other than its main one that does more than wait."""
        # Commands, such as a user's shell from `kubectl exec`, do not count.
        commands = {
            command.pid for command in self.processes.values() if command.parent_container == process.id
        }
        return any(
            pid != process.pid
            and process_tags.session_of(pid) not in commands
            and process_tags.program_of(pid) not in _IDLE_PROGRAMS
            for pid in self._members(process)
        )

    def _finish_container(self, process: SpawnedProcess) -> None:
        self._ending.discard(process.id)
        if process.stop_signal:
            # Other processes may have kept running after the main one.
            process.exited_ns = time.time_ns()
        self.outputs.finish(process)
        process.close_stdin()
        if process.log is not None:
            process.log.close()
        process.ended = True
        process.oom_killed |= self._forker.cgroups.finish(process.group)
        self.limit_memory(process.group, 0)
        if process.failure is None:
            self._agent.send_event({"event": "exit", **process.describe()})
        else:
            self.processes.pop(process.id, None)
        if self.is_stopping:
            self.processes.pop(process.id, None)
        self._on_end(process.pod)

    def _finish_command(self, process: SpawnedProcess) -> None:
        self._ending.discard(process.id)
        self.processes.pop(process.id, None)
        if process.output_fd >= 0:
            process.read_output()
            self._poller.forget(process.output_fd)
            os.close(process.output_fd)
        if process.failure is not None:
            return
        code, _ = process.exit_code()
        if process.interactive:
            self._agent.send_event({"event": "command", "command": process.id, "code": code})
            return
        reply: replies.ExecuteSyncReply = {
            "ok": True, "code": code, "timed_out": process.timed_out,
            "output": process.output.decode(errors="replace"),
        }  # fmt: skip
        self._agent.send_reply(process.request_id, reply)

    # -- memory limits without a memory controller -----------------------------------------------

    def limit_memory(self, group: str, limit: int) -> None:
        """Limits a pod or a container to this many bytes, if no cgroup does. 0 removes the limit."""
        # The `group` "" means the whole node. The agent enforces that limit, by evicting pods.
        if group and limit and "memory" in self._forker.cgroups.missing_controllers:
            self._memory_limits[group] = limit
            self._memory.measure_soon()
        else:
            self._memory_limits.pop(group, None)

    def check_memory(self, group: str, limit: int) -> None:
        """Raises OSError (EBUSY) if no cgroup enforces limits and `group` already uses more than `limit`."""
        if limit and "memory" in self._forker.cgroups.missing_controllers:
            in_group = memory_limits.processes_in(group, self._limited_containers(group))
            if memory_limits.used_by(in_group.values(), limit) > limit:
                raise OSError(errno.EBUSY, "more memory is in use")

    def _limited_containers(self, *more_groups: str) -> dict[SpawnedProcess, list[int]]:
        """Returns the pids of each running container that is under a memory limit.

        Those are the containers whose pod uid or `group` is in `_memory_limits` or in `more_groups`.
        """
        groups = {*self._memory_limits, *more_groups}
        cgroups = self._forker.cgroups
        running = (
            each
            for each in self.processes.values()
            if not (each.parent_container or each.ended or each.killed)
        )
        limited = [each for each in running if each.pod in groups or each.group in groups]
        if cgroups.version:  # It is 0 on a node without cgroups.
            return {each: cgroups.processes(each.group) for each in limited}
        # Scan all processes only once. The scan yields a hash of each tag, which `hash_of` computes too.
        pids_by_tag_hash: dict[int, list[int]] = {}
        for pid, tag_hash in process_tags.tagged_processes():
            pids_by_tag_hash.setdefault(tag_hash, []).append(pid)
        return {each: pids_by_tag_hash.get(process_tags.hash_of(each.tag), []) for each in limited}

    # -- kills -----------------------------------------------------------------------------------

    def kill(self, process: SpawnedProcess) -> None:
        """Kills all processes of a container. `check_ending` kills any that were missed.

        If `process` is a command, this kills the other processes of the container that it runs in too.
        """
        process.killed = True
        process.kill()
        self.release(process)
        if not process.parent_container:
            # The container's cgroup may be frozen, and under cgroup v1 a frozen process does not die.
            self._forker.cgroups.thaw(process.group)
        self._check_at = 0.0
        self._recheck_s = RECHECK_S
        if process.has_pid_namespace:
            return
        if process.parent_container or not self._forker.cgroups.kill(process.group):
            for pid in self._members(process):
                process_tags.kill(pid, process.tag)

    def stop_all(self) -> None:
        """Kills everything, and forgets what has ended."""
        self.is_stopping = True
        for process in list(self.processes.values()):
            if process.ended:
                self.processes.pop(process.id)
            else:
                self.kill(process)

    def hang_up(self, process: SpawnedProcess) -> None:
        """Ends a command whose client has disconnected."""
        process.hang_up(_HANG_UP_MS)

    def hang_up_all(self) -> None:
        """Ends all interactive commands and subscriptions, because the agent has disconnected."""
        self.outputs.unsubscribe_all()
        for process in self.processes.values():
            if process.interactive and not process.detached:
                self.hang_up(process)
