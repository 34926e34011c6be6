"""Implements `orchestra service` on machines with systemd."""

from collections.abc import Mapping
from pathlib import Path

from orchestra.base.errors import OrchestraError
from orchestra.hosts.services.definitions import systemd_guard_unit, systemd_unit
from orchestra.hosts.services.layout import AGENT
from orchestra.hosts.services.service import (
    CommandTimeout,
    ServiceStatus,
    SystemService,
    run_command,
    running_status,
)

_PROPERTIES = "ActiveState,SubState,MainPID,StatusText,Result,NRestarts"


def status_of(unit: Mapping[str, str]) -> ServiceStatus:
    """Returns the status of a unit, given the properties that `systemctl show` prints.

    Source: org.freedesktop.systemd1(5).
    """
    state = unit["ActiveState"]
    restarts = int(unit.get("NRestarts", 0))
    if state in ("active", "reloading"):
        restarts_remark = f"restarts: {restarts}" if restarts else ""
        return running_status(int(unit["MainPID"]), unit["StatusText"], restarts_remark)
    if "auto-restart" in unit["SubState"]:
        return ServiceStatus(0, f"about to start again: it has ended ({unit['Result']})")
    return ServiceStatus(0, {"activating": "starting", "deactivating": "stopping"}.get(state, "stopped"))


class SystemdService(SystemService):
    """A service that systemd runs, controlled through systemctl and journalctl."""

    @property
    def definition_path(self) -> Path:
        return self.layout.unit

    def install(self, program: str) -> str:
        """Writes and enables a unit that runs `program`, the path of `orchestra`. Returns a message."""
        self._write_definition(systemd_unit(self.layout, program))
        units = [self.definition_path.name]
        if self.layout.role == AGENT:
            self._write_definition(systemd_guard_unit(self.layout, program), path=self.layout.guard_unit)
            units.append(self.layout.guard_unit.name)
        # `enable` also makes systemd reload its unit files.
        run_command("systemctl", "enable", *units)
        return f"systemd keeps the {self.layout.role} running and starts it at boot ({self.definition_path})"

    def uninstall(self) -> None:
        if self.layout.guard_unit.exists():
            run_command("systemctl", "disable", "--now", self.layout.guard_unit.name)
            self.layout.guard_unit.unlink()
        if self.definition_path.exists():
            self.stop()
            self._systemctl("disable", "--no-reload")
            self.definition_path.unlink()
            run_command("systemctl", "daemon-reload")

    def start(self, seconds: float, *, restart: bool = False) -> None:
        try:
            run_command(
                "systemctl", "restart" if restart else "start", self.definition_path.name, seconds=seconds
            )
        except CommandTimeout:
            raise self._start_error(f"is not ready after {seconds:g}s") from None
        except OrchestraError as error:
            # If the unit was started and failed, systemctl prints "Job for UNIT failed". Otherwise the
            # service's log has nothing to add, so systemctl's own error is passed on.
            if "Job for" not in str(error):
                raise
            run_command("journalctl", "--sync", check=False)
            raise self._start_error("ended before it was ready") from None

    def stop(self) -> None:
        if self.definition_path.exists():
            self._systemctl("stop")
            if self._properties()["ActiveState"] == "failed":
                self._systemctl("reset-failed")

    def reload(self) -> None:
        self._systemctl("reload")

    def status(self) -> ServiceStatus:
        return status_of(self._properties())

    def logs(self, lines: int) -> str:
        return run_command(*self._journal_command(lines))

    def follow_command(self, lines: int) -> list[str]:
        return [*self._journal_command(lines), "--follow"]

    def _journal_command(self, lines: int) -> list[str]:
        count = lines if lines >= 0 else "all"
        return [
            "journalctl",
            f"--unit={self.definition_path.name}",
            f"--lines={count}",
            "--output=cat",
            "--no-pager",
        ]

    def _properties(self) -> dict[str, str]:
        lines = self._systemctl("show", f"--property={_PROPERTIES}").splitlines()
        return dict(line.partition("=")[::2] for line in lines)

    def _systemctl(self, *arguments: str) -> str:
        """Runs systemctl with these arguments on the service's unit, and returns its output."""
        return run_command("systemctl", *arguments, self.definition_path.name)
