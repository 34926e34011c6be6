"""Watches every process from its start to its end: output, exit, and whatever it leaves running."""

from __future__ import annotations

import contextlib
import errno
import os
import signal
import sys
import time
from collections.abc import Callable

from orchestra_agent.runtime.spawner import memory_limits, process_tags, stdio, stop_signals
from orchestra_agent.runtime.spawner.capture import Capture
from orchestra_agent.runtime.spawner.connection import AgentLink
from orchestra_agent.runtime.spawner.descriptors import close_all
from orchestra_agent.runtime.spawner.forker import Forker
from orchestra_agent.runtime.spawner.poller import Poller
from orchestra_agent.runtime.spawner.process import Process
from orchestra_agent.runtime.spawner.state import StatePart

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import ClassVar

# How often to look whether a killed container's processes are gone. The pause doubles up to the maximum.
RECHECK_S = 0.005
_RECHECK_MAX_S = 0.5
# How long a command may take to end after its caller has gone.
_HANG_UP_MS = 2000
# Programs that only wait. A script often ends with one.
_IDLE_PROGRAMS = ("sleep", "tail")
# How long PID 1 may run on after its handler has raised the stop signal again, in order to die of it.
_RAISED_AGAIN_S = 0.5


class Supervisor(StatePart):
    """Containers and the commands in them.

    A container has ended when its main process is reaped, every other process is gone and its output is
    written. on_start: called when a container's program runs. on_end: called with the pod when a container
    has ended.
    """

    TRANSIENT = ("_agent", "_memory", "_on_end", "_on_start", "_poller")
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
        self._on_start = on_start
        self._on_end = on_end
        # By id.
        self.processes: dict[str, Process] = {}
        self._by_pid: dict[int, Process] = {}
        # Ids of processes that are reaped but have not ended.
        self._ending: set[str] = set()
        self._check_at = 0.0
        self._recheck_s = RECHECK_S
        # By id, containers whose PID 1 runs on only because the kernel has dropped its stop signal: from when
        # on it may be killed, by the monotonic clock.
        self._unstopped: dict[str, float] = {}
        # Whether everything is being killed, so that the spawner can end.
        self.is_stopping = False
        # The memory limits that no control group holds, in bytes by the group of a pod or a container.
        self._memory_limits: dict[str, int] = {}
        # By pod: its file systems in memory, which count towards its limit.
        self.memory_volumes: dict[str, list[str]] = {}
        self._memory = memory_limits.MemoryWatch()

    @property
    def all_ended(self) -> bool:
        """Whether no container or command runs."""
        return all(process.ended for process in self.processes.values())

    def add(self, process: Process) -> None:
        """Watches a new process."""
        self.processes[process.id] = process
        self._by_pid[process.pid] = process
        if process.pause_pid:
            self._by_pid[process.pause_pid] = process
        self._watch(process)

    def resume(self) -> None:
        """Watches the processes that an older version of the code has started."""
        for process in self.processes.values():
            self._watch(process)
        self.guard_containers()

    def guard_containers(self) -> None:
        """Starts the guard if a running container needs it."""
        if any(process.is_pid_1 and not process.ended for process in self.processes.values()):
            try:
                self._forker.start_guard()
            except OSError as error:
                # An exception would end the spawner, and with it every container.
                print(f"cannot start the guard: {error}", file=sys.stderr, flush=True)

    def _watch(self, process: Process) -> None:
        if process.status_fd >= 0:
            self._poller.watch(process.status_fd, lambda: self._read_status(process))
        if process.output_fd >= 0:
            self._poller.watch(process.output_fd, lambda: self._read_output(process))
        for capture in process.captures:
            self._poller.watch(capture.fd, lambda capture=capture: self._read_log(capture))  # type: ignore[misc]

    def _read_status(self, process: Process) -> None:
        """Replies to the agent once the program runs, or could not be run."""
        try:
            process.failure = process.read_failure()
        except BlockingIOError:
            return
        self._poller.forget(process.status_fd)
        os.close(process.status_fd)
        process.status_fd = -1
        if process.terminal_socket >= 0:
            process.capture(*stdio.receive_terminal(process.terminal_socket))
            process.terminal_socket = -1
            self._watch(process)
        client_fds, process.client_fds = process.client_fds, []
        if process.failure is not None:
            # `container` is for an agent that did not send the request itself: an earlier one did.
            name = "" if process.inside else process.id
            self._agent.send({
                "id": process.request, "ok": False, "container": name, "pod": process.pod,
                "started_ns": process.started_ns, **process.failure,
            })  # fmt: skip
            close_all(client_fds)
        elif process.interactive:
            self._agent.send({"id": process.request, "ok": True, "command": process.id, "given": client_fds})
        elif not process.inside:
            self._agent.send({
                "id": process.request, "ok": True, "pid": process.pid, "started_ns": process.started_ns,
                "user": process.user,
            })  # fmt: skip
            if process.own_pids:
                self._on_start()

    def _read_log(self, capture: Capture) -> None:
        is_open = capture.read()
        if is_open or os.isatty(capture.fd):
            # A terminal may be opened again: systemd closes /dev/console after each message.
            self._poller.watch_edges(capture.fd, not is_open)
        else:
            self._poller.forget(capture.fd)

    def _read_output(self, process: Process) -> None:
        if not process.read_output():
            self._poller.forget(process.output_fd)

    # -- ends ------------------------------------------------------------------------------------

    def stop(self, process: Process, number: int) -> None:
        """Sends a container's main process its stop signal."""
        if process.is_pid_1:
            stop_signals.watch(process.pid)
        os.kill(process.pid, number)
        process.signalled = True
        process.stop_signal = number

    def _got_signal(self, process: Process, status: int) -> None:
        found = stop_signals.pass_on(process.pid, status, process.stop_signal)
        if found == stop_signals.HANDLED:
            process.has_handled_stop = True
        elif found == stop_signals.DROPPED:
            self._unstopped[process.id] = time.monotonic() + _RAISED_AGAIN_S * process.has_handled_stop

    def _end_unstopped(self) -> None:
        """Kills each PID 1 that its stop signal would have ended, once no other process needs the grace."""
        for name, due in list(self._unstopped.items()):
            process = self.processes.get(name)
            if process is None or process.killed or process.wait_status is not None:
                del self._unstopped[name]
            elif due <= time.monotonic() and not self._others_work(process):
                process.killed_for_stop = True
                self.kill(process)

    def reap(self, wake: int) -> None:
        """Reaps every child that has ended. wake: the pipe to which Python writes a byte for each signal."""
        with contextlib.suppress(BlockingIOError):
            while len(os.read(wake, 4096)) == 4096:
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
                self._got_signal(self._by_pid[pid], status)
                continue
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
        """Seconds until `check_ending` or `check_deadlines` has something to do."""
        now = time.monotonic()
        found = [process.deadline - now for process in self.processes.values() if process.deadline]
        found += self._memory.timeouts(self._memory_limits)
        if self._ending or self._unstopped:
            found.append(self._check_at - now)
        elif self.is_stopping:
            found.append(RECHECK_S)
        return found

    def check_deadlines(self) -> None:
        """Kills commands that have run for too long, and containers that use too much memory."""
        for process in self._memory.over_limit(self._memory_limits, self.memory_volumes, self._limited):
            process.oom_killed = True
            self.kill(process)
        now = time.monotonic()
        for process in list(self.processes.values()):
            if process.deadline and process.deadline <= now and not process.timed_out:
                process.time_out()

    def check_ending(self) -> None:
        """Finishes containers and commands whose processes are all gone, and kills what is left of others."""
        if not (self._ending or self._unstopped) or self._check_at > time.monotonic():
            return
        # Each check reads all of /proc, and a process that waits for a broken disk may never end.
        self._check_at = time.monotonic() + self._recheck_s
        self._recheck_s = min(self._recheck_s * 2, _RECHECK_MAX_S)
        self._end_unstopped()
        for name in list(self._ending):
            process = self.processes.get(name)
            if process is None:
                self._ending.discard(name)
                continue
            if process.status_fd >= 0:
                self._read_status(process)
            if process.inside:
                if not process.has_children_to_end():
                    self._finish_command(process)
                continue
            if self._has_grace(process):
                continue
            if process.own_pids:
                if process.pause_pid:
                    process.kill()
                    continue
            elif members := self._members(process):
                for pid in members:
                    process_tags.kill(pid, process.tag)
                continue
            self._finish_container(process)

    def _members(self, process: Process) -> list[int]:
        """The living processes of a container: in its control group, or outside of it with its tag."""
        return self._forker.cgroups.processes(process.group) or process_tags.members(process.tag)

    def _has_grace(self, process: Process) -> bool:
        """Whether a container's other processes may run on after its main process has ended.

        A container ends with its main process, unless that was killed by the stop signal: then the others
        have the rest of the grace period. A shell that is PID 1 does not die of SIGTERM, so its server has
        all of that time. After a pause process the shell dies, and its server must fare no worse.
        """
        status = process.wait_status
        if process.killed or process.stop_signal in (0, signal.SIGKILL) or status is None:
            return False
        if not os.WIFSIGNALED(status) or os.WTERMSIG(status) != process.stop_signal:
            return False
        return self._others_work(process)

    def _others_work(self, process: Process) -> bool:
        """Whether a container has a process beside its main one that does more than wait."""
        # Commands that were started from outside, such as a terminal, do not count.
        commands = {command.pid for command in self.processes.values() if command.inside == process.id}
        # A script that has a handler may sleep in it on purpose.
        idle = () if process.has_handled_stop else _IDLE_PROGRAMS
        return any(
            pid != process.pid
            and process_tags.session_of(pid) not in commands
            and process_tags.program_of(pid) not in idle
            for pid in self._members(process)
        )

    def _finish_container(self, process: Process) -> None:
        self._ending.discard(process.id)
        if process.stop_signal:
            # Other processes may have run on for a while.
            process.exited_ns = time.time_ns()
        for capture in process.captures:
            self._poller.forget(capture.fd)
            capture.drain()
            capture.close()
        process.captures.clear()
        process.close_stdin()
        if process.log is not None:
            process.log.close()
        process.ended = True
        process.oom_killed |= self._forker.cgroups.finish(process.group)
        self.limit_memory(process.group, 0)
        if process.failure is None:
            self._agent.send({"event": "exit", **process.describe()})
        else:
            self.processes.pop(process.id, None)
        if self.is_stopping:
            self.processes.pop(process.id, None)
        self._on_end(process.pod)

    def _finish_command(self, process: Process) -> None:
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
            self._agent.send({"event": "command", "command": process.id, "code": code})
            return
        self._agent.send({
            "id": process.request, "ok": True, "code": code, "timed_out": process.timed_out,
            "output": process.output.decode(errors="replace"),
        })  # fmt: skip

    # -- memory limits without a memory controller -----------------------------------------------

    def limit_memory(self, group: str, limit: int) -> None:
        """Holds a pod or a container to so many bytes, if no control group does. 0: no limit."""
        # Evictions hold the limit of the node's own group.
        if group and limit and "memory" in self._forker.cgroups.missing_controllers:
            self._memory_limits[group] = limit
            self._memory.measure_soon()
        else:
            self._memory_limits.pop(group, None)

    def check_memory(self, group: str, limit: int) -> None:
        """Refuses a new limit for which `limit_memory` would kill at once. Raises: OSError, EBUSY."""
        if limit and "memory" in self._forker.cgroups.missing_controllers:
            inside = memory_limits.processes_in(group, self._limited(group))
            if memory_limits.used_by(inside.values(), limit) > limit:
                raise OSError(errno.EBUSY, "more memory is in use")

    def _limited(self, *more: str) -> dict[Process, list[int]]:
        """The processes of each running container that has such a limit, or is in a group of `more`."""
        groups = {*self._memory_limits, *more}
        cgroups = self._forker.cgroups
        running = (each for each in self.processes.values() if not (each.inside or each.ended or each.killed))
        limited = [each for each in running if each.pod in groups or each.group in groups]
        if cgroups.version:
            return {each: cgroups.processes(each.group) for each in limited}
        tagged: dict[int, list[int]] = {}
        for pid, mark in process_tags.tagged():
            tagged.setdefault(mark, []).append(pid)
        return {each: tagged.get(process_tags.mark_of(each.tag), []) for each in limited}

    # -- kills -----------------------------------------------------------------------------------

    def kill(self, process: Process) -> None:
        """Kills all processes of a container, or a command. `check_ending` kills those that were missed."""
        process.killed = True
        process.kill()
        if not process.inside:
            self._forker.cgroups.thaw(process.group)
        self._check_at = 0.0
        self._recheck_s = RECHECK_S
        if process.own_pids:
            return
        if process.inside or not self._forker.cgroups.kill(process.group):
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

    def hang_up(self, process: Process) -> None:
        """Ends a command whose caller has gone."""
        process.hang_up(_HANG_UP_MS)

    def hang_up_all(self) -> None:
        """Ends every command whose streams the agent had: it has gone."""
        for process in self.processes.values():
            if process.interactive:
                self.hang_up(process)
