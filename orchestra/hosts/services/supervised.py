"""Implements `orchestra service` on machines without systemd.

There, Orchestra's own supervisor process runs the master or agent as its child, and cron or OpenRC starts
that supervisor at boot. The classes here run in the command line's process. They learn about the supervisor
and its child from the supervisor's state file, and control both with signals. The "definition file" is the
cron file or the init script.
"""

import fcntl
import shutil
import signal
from pathlib import Path

from orchestra.base.errors import OrchestraError
from orchestra.hosts.services import supervisor
from orchestra.hosts.services.definitions import cron_file, openrc_guard_script, openrc_script, program_in
from orchestra.hosts.services.layout import AGENT, SERVICE_ENVIRONMENT, ServiceLayout
from orchestra.hosts.services.log_file import last_lines
from orchestra.hosts.services.service import ServiceStatus, SystemService, run_command, running_status
from orchestra.hosts.services.state import (
    SupervisorState,
    load_state,
    pid_of,
    send_signals,
    stop_process,
    wait_until,
)
from orchestra.hosts.services.supervisor import ChildTimeouts

# The supervisor gets this much longer to stop than its child, so that it has time to kill the child.
_STOP_MARGIN_SECONDS = 10.0


class SupervisedService(SystemService):
    """A service that Orchestra's supervisor runs. Cron starts it at boot, except in `OpenRcService`.

    Upgrading Orchestra does not affect a running supervisor: it runs the old code until it is restarted.
    """

    def __init__(self, layout: ServiceLayout, timeouts: ChildTimeouts | None = None) -> None:
        super().__init__(layout)
        self._timeouts = timeouts or ChildTimeouts()

    @property
    def definition_path(self) -> Path:
        return self.layout.cron

    def install(self, program: str) -> str:
        self._write_definition(cron_file(self.layout, program))
        role = self.layout.role
        boot = f"cron starts it at boot ({self.definition_path})"
        if not _has_cron():
            boot = f"nothing starts it at boot until cron is installed ({self.definition_path})"
        return f"no systemd or OpenRC: Orchestra's own supervisor keeps the {role} running, and {boot}"

    def uninstall(self) -> None:
        self.stop()
        for path in (self.layout.log, self.layout.old_log, self.definition_path):
            path.unlink(missing_ok=True)

    def start(self, seconds: float, *, restart: bool = False) -> None:
        # The lock keeps two concurrent commands from each starting a supervisor.
        with self.definition_path.open("rb") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            state = self._state()
            exits = state.exits
            is_in_backoff = exits > 0 and not state.child
            if restart or not state.supervisor or is_in_backoff:
                # Read the definition file first, so that the service is not stopped if that file is damaged.
                program = self._program()
                self.stop()
                self._start_supervisor(program, seconds)
                exits = 0
        self._wait_ready(exits, seconds)

    def _wait_ready(self, exits_before: int, seconds: float) -> None:
        """Waits until the child is ready, and fails if the state's `exits` first rises above
        `exits_before`.
        """

        def is_ready() -> bool:
            state = self._state()
            if not state.supervisor:
                raise OrchestraError(f"the {self.layout.role} was stopped before it was ready")
            if state.exits > exits_before and not state.is_ready:
                raise self._start_error("ended before it was ready")
            return state.is_ready

        if not wait_until(is_ready, seconds):
            raise self._start_error(f"is not ready after {seconds:g}s")

    def stop(self) -> None:
        stop_process(self._state().supervisor, self._timeouts.stop + _STOP_MARGIN_SECONDS)
        # If the supervisor was killed, its child may still be running.
        stop_process(self._state().child, self._timeouts.stop)
        self.layout.socket.unlink(missing_ok=True)
        self.layout.state.unlink(missing_ok=True)

    def reload(self) -> None:
        send_signals(self._state().child, signal.SIGHUP)

    def status(self) -> ServiceStatus:
        state = self._state()
        if state.is_ready:
            restarts_remark = f"restarts: {state.exits}" if state.exits else ""
            orphan_remark = "" if state.supervisor else "but its supervisor is gone: restart it"
            return running_status(pid_of(state.child), state.status, restarts_remark, orphan_remark)
        # A ServiceStatus has the child's pid only once the child is ready.
        if state.child:
            return ServiceStatus(pid=0, text="starting")
        return ServiceStatus(pid=0, text="about to start again" if state.supervisor else "stopped")

    def logs(self, lines: int) -> str:
        return last_lines(self.layout, lines)

    def follow_command(self, lines: int) -> list[str]:
        return ["tail", "-F", "-n", str(lines) if lines >= 0 else "+1", str(self.layout.log)]

    def foreground_command(self) -> list[str]:
        """Returns the command that runs a supervisor in the foreground, as OpenRC needs it."""
        return supervisor.supervisor_command(self.layout, self._program(), self._timeouts, detach=False)

    def _start_supervisor(self, program: str, seconds: float) -> None:
        """Starts a supervisor, and returns when it has written its state file."""
        run_command(*supervisor.supervisor_command(self.layout, program, self._timeouts, detach=True))

    def _state(self) -> SupervisorState:
        return load_state(self.layout.state)

    def _program(self) -> str:
        """Returns the path of the `orchestra` executable that the definition file names."""
        if program := program_in(self.definition_path.read_text(errors="replace")):
            return program
        raise OrchestraError(
            f"{self.definition_path} names no program: run `orchestra service install {self.layout.role}`"
        )


class OpenRcService(SupervisedService):
    """A service that OpenRC starts at boot.

    OpenRC's supervise-daemon runs Orchestra's supervisor, which runs the child. Orchestra's supervisor is
    still needed to track the child's readiness, to restart it if it hangs, and to limit the size of its log.
    """

    @property
    def definition_path(self) -> Path:
        return self.layout.init_script

    def install(self, program: str) -> str:
        self._write_definition(openrc_script(self.layout, program), 0o755)
        run_command("rc-update", "add", self.layout.name, "default")
        if self.layout.role == AGENT:
            self._write_definition(openrc_guard_script(self.layout, program), 0o755, self.layout.guard_script)
            run_command("rc-update", "add", self.layout.guard_script.name, "boot")
        # Force a rebuild of OpenRC's dependency cache. OpenRC compares modification times in whole seconds,
        # and may otherwise miss the new script.
        run_command("rc-update", "--update")
        return f"OpenRC keeps the {self.layout.role} running and starts it at boot ({self.definition_path})"

    def uninstall(self) -> None:
        for name in (self.layout.name, self.layout.guard_script.name):
            for link in self.layout.root.glob(f"etc/runlevels/*/{name}"):
                run_command("rc-update", "del", name, link.parent.name)
        self.layout.guard_script.unlink(missing_ok=True)
        super().uninstall()

    def stop(self) -> None:
        if self.definition_path.exists():
            run_command("rc-service", self.layout.name, "stop")
        super().stop()

    def _start_supervisor(self, program: str, seconds: float) -> None:
        run_command("rc-service", self.layout.name, "start")
        # If `program` cannot run at all, for example because an import fails, OpenRC shows no error. This
        # harmless command then fails in the same way, and `run_command` raises an error that the user sees.
        run_command(program, "service", "supervise", "--help")
        if not wait_until(lambda: self._state().supervisor, seconds):
            raise self._start_error(f"has not been started by OpenRC after {seconds:g}s")


def _has_cron() -> bool:
    """Whether a cron that reads /etc/cron.d is installed. BusyBox's cron does not read it."""
    found = (shutil.which(name, path=SERVICE_ENVIRONMENT["PATH"]) for name in ("cron", "crond"))
    return any(path and Path(path).resolve().name != "busybox" for path in found)
