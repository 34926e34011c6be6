"""A service as a unit of systemd."""

from collections.abc import Mapping
from pathlib import Path

from orchestra.base.errors import OrchestraError
from orchestra.hosts.services.definitions import systemd_unit
from orchestra.hosts.services.service import Overdue, Service, Status, run, running

_PROPERTIES = "ActiveState,SubState,MainPID,StatusText,Result,NRestarts"


def status_of(unit: Mapping[str, str]) -> Status:
    """Returns the Status of a unit, from the properties that `systemctl show` prints.

    Source: org.freedesktop.systemd1(5).
    """
    state = unit["ActiveState"]
    restarts = int(unit.get("NRestarts", 0))
    if state in ("active", "reloading"):
        return running(int(unit["MainPID"]), unit["StatusText"], f"restarts: {restarts}" if restarts else "")
    if "auto-restart" in unit["SubState"]:
        return Status(0, f"about to start again: it has ended ({unit['Result']})")
    return Status(0, {"activating": "starting", "deactivating": "stopping"}.get(state, "stopped"))


class SystemdService(Service):
    """A service that systemd runs, controlled through systemctl and journalctl."""

    @property
    def definition(self) -> Path:
        return self.layout.unit

    def install(self, program: str) -> str:
        self._define(systemd_unit(self.layout, program))
        # This also has systemd read the file.
        self._ask("enable")
        return f"systemd keeps the {self.layout.role} running and starts it at boot ({self.definition})"

    def uninstall(self) -> None:
        if self.definition.exists():
            self.stop()
            self._ask("disable", "--no-reload")
            self.definition.unlink()
            run("systemctl", "daemon-reload")

    def start(self, seconds: float, *, anew: bool = False) -> None:
        try:
            run("systemctl", "restart" if anew else "start", self.definition.name, seconds=seconds)
        except Overdue:
            raise self._start_failed(f"is not ready after {seconds:g}s") from None
        except OrchestraError as error:
            # Without these words systemd has not even tried to start the unit, and its error says why.
            if "Job for" not in str(error):
                raise
            run("journalctl", "--sync", check=False)
            raise self._start_failed("ended before it was ready") from None

    def stop(self) -> None:
        if self.definition.exists():
            self._ask("stop")
            if self._show()["ActiveState"] == "failed":
                self._ask("reset-failed")

    def reload(self) -> None:
        self._ask("reload")

    def status(self) -> Status:
        return status_of(self._show())

    def logs(self, lines: int) -> str:
        return run(*self._journal(lines))

    def follow_command(self, lines: int) -> list[str]:
        return [*self._journal(lines), "--follow"]

    def _journal(self, lines: int) -> list[str]:
        count = lines if lines >= 0 else "all"
        return [
            "journalctl",
            f"--unit={self.definition.name}",
            f"--lines={count}",
            "--output=cat",
            "--no-pager",
        ]

    def _show(self) -> dict[str, str]:
        lines = self._ask("show", f"--property={_PROPERTIES}").splitlines()
        return dict(line.partition("=")[::2] for line in lines)

    def _ask(self, *words: str) -> str:
        return run("systemctl", *words, self.definition.name)
