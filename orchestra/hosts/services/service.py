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
    """pid: of the master or agent if it runs and is ready, else 0. text: follows "the agent is"."""

    pid: int
    text: str


class Overdue(OrchestraError):
    """A command of the init system takes too long."""


class Service(ABC):
    """Every method blocks, and raises OrchestraError or OSError."""

    def __init__(self, layout: Layout) -> None:
        self.layout = layout

    @property
    @abstractmethod
    def definition(self) -> Path:
        """The file that exists while the service is installed."""

    @abstractmethod
    def install(self, program: str) -> str:
        """Has it run from each boot on. Returns a sentence that says how."""

    @abstractmethod
    def uninstall(self) -> None:
        """Stops it, and removes all but its configuration and data."""

    @abstractmethod
    def start(self, seconds: float, *, anew: bool = False) -> None:
        """Returns when it is ready. anew: one that runs is stopped first."""

    @abstractmethod
    def stop(self) -> None:
        """Returns when it has ended."""

    @abstractmethod
    def reload(self) -> None:
        """Sends it SIGHUP."""

    @abstractmethod
    def status(self) -> Status:
        """What it does."""

    @abstractmethod
    def logs(self, lines: int) -> str:
        """The end of its log; all of it if `lines` is negative."""

    @abstractmethod
    def follow_command(self, lines: int) -> list[str]:
        """The command that prints the end of its log, and all that follows."""

    def _define(self, text: str, mode: int = 0o644) -> None:
        """Writes the definition if it differs: whole or not at all, also in a power cut."""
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
