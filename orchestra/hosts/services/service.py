"""Service: a master or an agent that its machine keeps running, whatever the init system."""

import os
import subprocess
from abc import ABC, abstractmethod
from pathlib import Path
from typing import NamedTuple

from orchestra.base.errors import OrchestraError
from orchestra.hosts.services.layout import ENVIRONMENT, STOP_SECONDS, Layout

_COMMAND_SECONDS = 2.0 * STOP_SECONDS + 30
_FAILURE_LINES = 15


class Status(NamedTuple):
    """The state of a service, as `orchestra service status` reports it."""

    # The process id of the master or agent if it runs and is ready, and otherwise 0.
    pid: int
    # The state in words that complete the sentence "the agent is ...".
    text: str


class Overdue(OrchestraError):
    """A command of the init system takes too long."""


class Service(ABC):
    """The interface that each init system implements to run a master or an agent.

    Every method blocks, and raises OrchestraError or OSError.
    """

    def __init__(self, layout: Layout) -> None:
        self.layout = layout

    @property
    @abstractmethod
    def definition(self) -> Path:
        """The file that exists while the service is installed."""

    @abstractmethod
    def install(self, program: str) -> str:
        """Sets the service up to start at each boot. Returns a sentence that tells the user how."""

    @abstractmethod
    def uninstall(self) -> None:
        """Stops the service, and removes everything but its configuration and data."""

    @abstractmethod
    def start(self, seconds: float, *, anew: bool = False) -> None:
        """Starts the service, and returns when it is ready. With `anew`, a running one is stopped first."""

    @abstractmethod
    def stop(self) -> None:
        """Stops the service, and returns when it has ended."""

    @abstractmethod
    def reload(self) -> None:
        """Sends SIGHUP to the master or agent."""

    @abstractmethod
    def status(self) -> Status:
        """Returns the current state of the service."""

    @abstractmethod
    def logs(self, lines: int) -> str:
        """Returns the last lines of the service's log, or all of them if `lines` is negative."""

    @abstractmethod
    def follow_command(self, lines: int) -> list[str]:
        """Returns a command that prints the end of the log and then follows it."""

    def _define(self, text: str, mode: int = 0o644) -> None:
        """Writes the definition file if its text differs. The write is atomic, even in a power cut."""
        path = self.definition
        if path.exists() and path.read_bytes() == text.encode():
            return
        path.parent.mkdir(parents=True, exist_ok=True)
        fresh = path.with_name(f".{path.name}.{os.getpid()}")
        try:
            with fresh.open("wb") as file:
                file.write(text.encode())
                file.flush()
                os.fchmod(file.fileno(), mode)
                os.fsync(file.fileno())
            fresh.replace(path)
        finally:
            fresh.unlink(missing_ok=True)

    def _start_failed(self, what: str) -> OrchestraError:
        role = self.layout.role
        lines = "".join(f"\n  {line}" for line in self.logs(_FAILURE_LINES).splitlines())
        ending = f" Its log ends:{lines}" if lines else ""
        return OrchestraError(
            f"the {role} {what}. It keeps trying until `orchestra service stop {role}`.{ending}"
        )


def running(pid: int, *remarks: str) -> Status:
    """The status of a service that is ready."""
    return Status(pid, ", ".join(filter(None, (f"running as process {pid}", *remarks))))


def run(*command: str, seconds: float = _COMMAND_SECONDS, check: bool = True) -> str:
    """Runs a command apart from the caller's terminal. Returns its output. Raises: OrchestraError."""
    try:
        done = subprocess.run(
            command,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            encoding="utf-8",
            errors="replace",
            env=ENVIRONMENT,
            timeout=seconds,
            start_new_session=True,
            check=False,
        )
    except subprocess.TimeoutExpired:
        raise Overdue(f"`{' '.join(command)}` has not ended after {seconds:g}s") from None
    except OSError as error:
        raise OrchestraError(f"{command[0]} cannot be run: {error.strerror}") from None
    if check and done.returncode:
        said = (done.stderr or done.stdout).strip() or f"exit code {done.returncode}"
        raise OrchestraError(f"`{' '.join(command)}` failed: {said}")
    return done.stdout
