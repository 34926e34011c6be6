"""A service under Orchestra's own supervisor, which cron or OpenRC starts at boot."""

import fcntl
import shutil
import signal
from pathlib import Path

from orchestra.base.errors import OrchestraError
from orchestra.hosts.services import supervisor
from orchestra.hosts.services.definitions import cron_file, openrc_script, program_in
from orchestra.hosts.services.layout import ENVIRONMENT, Layout
from orchestra.hosts.services.log_file import last_lines
from orchestra.hosts.services.service import Service, Status, run, running
from orchestra.hosts.services.state import State, end, load_state, pid_of, send, wait_until
from orchestra.hosts.services.supervisor import Patience

# The extra time in which a supervisor can kill a child that does not stop.
_MARGIN_SECONDS = 10.0


class SupervisedService(Service):
    """A service on a machine with neither systemd nor OpenRC, which cron starts at boot.

    The supervisor runs the code of the release that started it.
    """

    def __init__(self, layout: Layout, patience: Patience | None = None) -> None:
        super().__init__(layout)
        self._patience = patience or Patience()

    @property
    def definition(self) -> Path:
        return self.layout.cron

    def install(self, program: str) -> str:
        self._define(cron_file(self.layout, program))
        role = self.layout.role
        boot = f"cron starts it at boot ({self.definition})"
        if not _has_cron():
            boot = f"nothing starts it at boot until cron is installed ({self.definition})"
        return f"no systemd or OpenRC: Orchestra's own supervisor keeps the {role} running, and {boot}"

    def uninstall(self) -> None:
        self.stop()
        for path in (self.layout.log, self.layout.old_log, self.definition):
            path.unlink(missing_ok=True)

    def start(self, seconds: float, *, anew: bool = False) -> None:
        # Of two commands at once, only one starts a supervisor.
        with self.definition.open("rb") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            state = self._state()
            exits = state.exits
            if anew or not state.supervisor or (exits and not state.child):
                # The definition is read first, so that a damaged one stops nothing.
                program = self._program()
                self.stop()
                self._launch(program, seconds)
                exits = 0
        self._wait_ready(exits, seconds)

    def _wait_ready(self, exits: int, seconds: float) -> None:
        def is_ready() -> bool:
            state = self._state()
            if not state.supervisor:
                raise OrchestraError(f"the {self.layout.role} was stopped before it was ready")
            if state.exits > exits and not state.is_ready:
                raise self._start_failed("ended before it was ready")
            return state.is_ready

        if not wait_until(is_ready, seconds):
            raise self._start_failed(f"is not ready after {seconds:g}s")

    def stop(self) -> None:
        end(self._state().supervisor, self._patience.stop + _MARGIN_SECONDS)
        # A supervisor that was killed leaves its child behind.
        end(self._state().child, self._patience.stop)
        self.layout.socket.unlink(missing_ok=True)
        self.layout.state.unlink(missing_ok=True)

    def reload(self) -> None:
        send(self._state().child, signal.SIGHUP)

    def status(self) -> Status:
        state = self._state()
        if state.is_ready:
            restarts = f"restarts: {state.exits}" if state.exits else ""
            alone = "" if state.supervisor else "but its supervisor is gone: restart it"
            return running(pid_of(state.child), state.status, restarts, alone)
        if state.child:
            return Status(0, "starting")
        return Status(0, "about to start again" if state.supervisor else "stopped")

    def logs(self, lines: int) -> str:
        return last_lines(self.layout, lines)

    def follow_command(self, lines: int) -> list[str]:
        return ["tail", "-F", "-n", str(lines) if lines >= 0 else "+1", str(self.layout.log)]

    def foreground_command(self) -> list[str]:
        """The command that runs a supervisor which does not detach."""
        return supervisor.command(self.layout, self._program(), self._patience, detach=False)

    def _launch(self, program: str, seconds: float) -> None:
        """Starts a supervisor, and returns when the state file names it."""
        run(*supervisor.command(self.layout, program, self._patience, detach=True))

    def _state(self) -> State:
        return load_state(self.layout.state)

    def _program(self) -> str:
        if program := program_in(self.definition.read_text(errors="replace")):
            return program
        raise OrchestraError(
            f"{self.definition} names no program: run `orchestra service install {self.layout.role}`"
        )


class OpenRcService(SupervisedService):
    """A service that OpenRC starts at boot.

    OpenRC's supervise-daemon runs Orchestra's supervisor, which adds readiness, a watchdog and a bounded log.
    """

    @property
    def definition(self) -> Path:
        return self.layout.init_script

    def install(self, program: str) -> str:
        self._define(openrc_script(self.layout, program), 0o755)
        run("rc-update", "add", self.layout.name, "default")
        # OpenRC compares times in whole seconds, and may miss the new script's order.
        run("rc-update", "--update")
        return f"OpenRC keeps the {self.layout.role} running and starts it at boot ({self.definition})"

    def uninstall(self) -> None:
        for link in self.layout.root.glob(f"etc/runlevels/*/{self.layout.name}"):
            run("rc-update", "del", self.layout.name, link.parent.name)
        super().uninstall()

    def stop(self) -> None:
        if self.definition.exists():
            run("rc-service", self.layout.name, "stop")
        super().stop()

    def _launch(self, program: str, seconds: float) -> None:
        run("rc-service", self.layout.name, "start")
        # A program that is too broken to start a supervisor says why only here.
        run(program, "service", "supervise", "--help")
        if not wait_until(lambda: self._state().supervisor, seconds):
            raise self._start_failed(f"has not been started by OpenRC after {seconds:g}s")


def _has_cron() -> bool:
    """Whether a cron that reads /etc/cron.d is installed. BusyBox's cron does not read it."""
    found = (shutil.which(name, path=ENVIRONMENT["PATH"]) for name in ("cron", "crond"))
    return any(path and Path(path).resolve().name != "busybox" for path in found)
