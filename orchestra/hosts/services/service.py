"""The interface through which `orchestra service` manages Orchestra's daemons under any init system.

A service is "ready" once the daemon has said so through sd_notify.
"""

import os
import subprocess
from abc import ABC, abstractmethod
from pathlib import Path
from typing import NamedTuple

from orchestra.base.errors import OrchestraError
from orchestra.hosts.services.layout import SERVICE_ENVIRONMENT, STOP_SECONDS, ServiceLayout

# The time limit of a command such as `systemctl stop`. It may wait for STOP_SECONDS twice: after SIGTERM, and
# after SIGKILL.
_COMMAND_SECONDS = 2.0 * STOP_SECONDS + 30
# How many lines of the log an error quotes when the service fails to start.
_FAILURE_LOG_LINES = 15


class ServiceStatus(NamedTuple):
    """The state of a service, as `orchestra service status` reports it."""

    # The process id of the master or agent if it runs and is ready, and otherwise 0.
    pid: int
    # The state in words that complete the sentence "the agent is ...".
    text: str


class CommandTimeout(OrchestraError):
    """A command of the init system has not finished within its time limit."""


class SystemService(ABC):
    """The interface that each init system implements to run a master or an agent.

    Every method blocks, and raises OrchestraError or OSError.
    """

    def __init__(self, layout: ServiceLayout) -> None:
        self.layout = layout

    @property
    @abstractmethod
    def definition_path(self) -> Path:
        """The unit, init script or cron file of the service. It exists while the service is installed."""

    @abstractmethod
    def install(self, program: str) -> str:
        """Sets the service up to run `program`, the path of `orchestra`, at each boot, but not now.

        Returns a sentence for the user that names the init system and the file that was written.
        """

    @abstractmethod
    def uninstall(self) -> None:
        """Stops the service, and removes everything but its configuration and data."""

    @abstractmethod
    def start(self, seconds: float, *, restart: bool = False) -> None:
        """Starts the service, and waits at most `seconds` until it is ready.

        With `restart`, a running service is stopped first.
        """

    @abstractmethod
    def stop(self) -> None:
        """Stops the service, and returns when its process has exited."""

    @abstractmethod
    def reload(self) -> None:
        """Sends SIGHUP to the master or agent, which then reads its configuration file again."""

    @abstractmethod
    def status(self) -> ServiceStatus:
        """Returns the current state of the service."""

    @abstractmethod
    def logs(self, lines: int) -> str:
        """Returns the last lines of the service's log, or all of them if `lines` is negative."""

    @abstractmethod
    def follow_command(self, lines: int) -> list[str]:
        """Returns a command that prints the end of the log and then follows it."""

    def _write_definition(self, text: str, mode: int = 0o644, path: Path | None = None) -> None:
        """Writes the definition file, or `path`, if its text differs. That is atomic, even in a power cut."""
        path = path or self.definition_path
        if path.exists() and path.read_bytes() == text.encode():
            return
        path.parent.mkdir(parents=True, exist_ok=True)
        temporary = path.with_name(f".{path.name}.{os.getpid()}")
        try:
            with temporary.open("wb") as file:
                file.write(text.encode())
                file.flush()
                os.fchmod(file.fileno(), mode)
                os.fsync(file.fileno())
            temporary.replace(path)
        finally:
            temporary.unlink(missing_ok=True)

    def _start_error(self, problem: str) -> OrchestraError:
        """Returns an error that quotes the service's last log lines. `problem` continues "the agent ..."."""
        role = self.layout.role
        lines = "".join(f"\n  {line}" for line in self.logs(_FAILURE_LOG_LINES).splitlines())
        ending = f" Its log ends:{lines}" if lines else ""
        return OrchestraError(
            f"the {role} {problem}. It keeps trying until `orchestra service stop {role}`.{ending}"
        )


def running_status(pid: int, *remarks: str) -> ServiceStatus:
    """Returns the status of a service that is ready. Non-empty `remarks` are appended to its text."""
    return ServiceStatus(pid, ", ".join(filter(None, (f"running as process {pid}", *remarks))))


def run_command(*command: str, seconds: float = _COMMAND_SECONDS, check: bool = True) -> str:
    """Runs a command detached from the caller's terminal, and returns its standard output.

    Its environment is SERVICE_ENVIRONMENT, as for the service itself. It inherits nothing from the caller's.

    Raises: CommandTimeout after `seconds`; OrchestraError if it cannot start or, with `check`, if it fails.
    """
    try:
        result = subprocess.run(
            command,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            encoding="utf-8",
            errors="replace",
            env=SERVICE_ENVIRONMENT,
            timeout=seconds,
            start_new_session=True,
            check=False,
        )
    except subprocess.TimeoutExpired:
        raise CommandTimeout(f"`{' '.join(command)}` has not ended after {seconds:g}s") from None
    except OSError as error:
        raise OrchestraError(f"{command[0]} cannot be run: {error.strerror}") from None
    if check and result.returncode:
        reason = (result.stderr or result.stdout).strip() or f"exit code {result.returncode}"
        raise OrchestraError(f"`{' '.join(command)}` failed: {reason}")
    return result.stdout
